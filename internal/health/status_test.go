package health

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/health/alerts"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/report"
)

// summary is the part of a status that depends on the caller.
type summary struct {
	Problems   []string
	Pods       string
	Nodes      int32
	Members    int
	Namespaces []string
}

func summarize(resp *wherryv1.GetStatusResponse) summary {
	s := summary{
		Pods:       fmt.Sprintf("%d of %d", resp.GetPods().GetReady(), resp.GetPods().GetTotal()),
		Nodes:      resp.GetNodes().GetTotal(),
		Members:    len(resp.GetMembers()),
		Namespaces: resp.GetNamespaces(),
	}
	for _, p := range resp.GetProblems() {
		s.Problems = append(s.Problems, report.Name(p.GetObject()))
	}
	return s
}

func TestStatusShowsWhatTheUserMayRead(t *testing.T) {
	bad := []string{"pod shop/bad"}
	tests := []struct {
		name      string
		user      string
		namespace string
		want      summary
		wantErr   error
	}{
		{
			name: "an administrator",
			user: "admin",
			want: summary{Problems: bad, Pods: "2 of 3", Nodes: 1, Members: 1, Namespaces: []string{""}},
		},
		{
			name:      "an administrator in one namespace",
			user:      "admin",
			namespace: "blog",
			want:      summary{Pods: "1 of 1", Nodes: 1, Members: 1, Namespaces: []string{"blog"}},
		},
		{
			name: "the tenant with the problem",
			user: "shop",
			want: summary{Problems: bad, Pods: "1 of 2", Namespaces: []string{"shop"}},
		},
		{name: "another tenant", user: "blog", want: summary{Pods: "1 of 1", Namespaces: []string{"blog"}}},
		{name: "a user who may get one pod", user: "getter", want: summary{Problems: bad, Pods: "0 of 0"}},
		{name: "a foreign namespace", user: "blog", namespace: "shop", wantErr: apierr.ErrForbidden},
		{name: "a missing namespace", user: "admin", namespace: "typo", wantErr: apierr.ErrNotFound},
		{name: "a tenant cannot probe for namespaces", user: "blog", namespace: "typo", wantErr: apierr.ErrForbidden},
		{name: "no credentials", wantErr: apierr.ErrUnauthorized},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *cluster) {
				c.user = tt.user
				resp, err := c.GetStatus(c.t.Context(), &wherryv1.GetStatusRequest{Namespace: tt.namespace})
				if !errors.Is(err, tt.wantErr) {
					c.t.Fatalf("GetStatus(%q) as %q: error %v, want %v", tt.namespace, tt.user, err, tt.wantErr)
				}
				if diff := cmp.Diff(tt.want, summarize(resp)); err == nil && diff != "" {
					c.t.Errorf("GetStatus(%q) as %q (-want +got):\n%s", tt.namespace, tt.user, diff)
				}
			})
		})
	}
}

func TestStatusIsLimitedButCountsAll(t *testing.T) {
	inCluster(t, func(c *cluster) {
		for i := range maxProblems {
			c.put("pods", unreadyPod("blog", fmt.Sprint("p", i)))
		}
		silenced := unreadyPod("blog", "silenced")
		silenced.Annotations = map[string]string{problems.Silence: "true"}
		c.put("pods", silenced)

		resp := c.status()

		if got := len(resp.GetProblems()); got != maxProblems {
			c.t.Errorf("the response has %d problems, want %d", got, maxProblems)
		}
		if got := resp.GetProblemCount(); got != maxProblems+1 {
			c.t.Errorf("ProblemCount = %d, want %d", got, maxProblems+1)
		}
	})
}

func TestStatusWithoutLeader(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.state.cutOff = true
		began := time.Now()

		resp := c.status()

		if took := time.Since(began).Round(time.Second); took != leaderTimeout {
			c.t.Errorf("the call took %v, want %v", took, leaderTimeout)
		}
		if resp.GetHasLeader() || resp.GetMembers()[0].GetLeader() {
			c.t.Errorf("the response names a leader: %v", resp)
		}
		if diff := cmp.Diff([]string{"cluster"}, summarize(resp).Problems); diff != "" {
			c.t.Errorf("problems (-want +got):\n%s", diff)
		}
	})
}

func TestExplain(t *testing.T) {
	pod := func(name string) *wherryv1.ExplainObjectRequest {
		return &wherryv1.ExplainObjectRequest{Resource: "pods", Namespace: "shop", Name: name}
	}
	clusterScoped := func(resource, name string) *wherryv1.ExplainObjectRequest {
		return &wherryv1.ExplainObjectRequest{Resource: resource, Name: name}
	}
	tests := []struct {
		name           string
		user           string
		request        *wherryv1.ExplainObjectRequest
		wantChains     int
		wantUnexamined bool
		wantErr        error
	}{
		{name: "a pod in trouble", user: "shop", request: pod("bad"), wantChains: 1},
		{name: "the right to get suffices", user: "getter", request: pod("bad"), wantChains: 1},
		{name: "a healthy pod", user: "shop", request: pod("good")},
		{name: "a missing pod", user: "shop", request: pod("gone"), wantErr: apierr.ErrNotFound},
		{name: "a foreign pod", user: "blog", request: pod("bad"), wantErr: apierr.ErrForbidden},
		{name: "a missing foreign pod", user: "blog", request: pod("gone"), wantErr: apierr.ErrForbidden},
		{name: "no credentials", request: pod("bad"), wantErr: apierr.ErrUnauthorized},
		{name: "a kind without a rule", user: "admin", request: clusterScoped("namespaces", "shop"), wantUnexamined: true},
		{name: "the cluster", user: "admin", request: clusterScoped("members", "")},
		{name: "a member", user: "admin", request: clusterScoped("members", "c1")},
		{name: "a missing member", user: "admin", request: clusterScoped("members", "c9"), wantErr: apierr.ErrNotFound},
		{
			name:    "an internal record",
			user:    "admin",
			request: clusterScoped(alerts.Key.Resource, alerts.Key.Name),
			wantErr: apierr.ErrBadRequest,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *cluster) {
				c.putRecord(alerts.Key, alerts.State{})
				c.user = tt.user
				resp, err := c.ExplainObject(c.t.Context(), tt.request)
				if !errors.Is(err, tt.wantErr) || len(resp.GetChains()) != tt.wantChains {
					c.t.Errorf("Explain(%v) as %q = %v, %v, want %d chains, %v",
						tt.request, tt.user, resp, err, tt.wantChains, tt.wantErr)
				}
				if got := resp.GetUnexamined(); got != tt.wantUnexamined {
					c.t.Errorf("Explain(%v) says unexamined: %v, want %v", tt.request, got, tt.wantUnexamined)
				}
			})
		})
	}
}

func TestOnlyAdministratorsTestAlerts(t *testing.T) {
	tests := []struct {
		name    string
		user    string
		wantErr error
	}{
		{"an administrator", "admin", nil},
		{"a user who may only list the receivers", metav1.NamespaceSystem, apierr.ErrForbidden},
		{"no credentials", "", apierr.ErrUnauthorized},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *cluster) {
				c.user = tt.user
				_, err := c.TestAlerts(c.t.Context(), &wherryv1.TestAlertsRequest{})
				if !errors.Is(err, tt.wantErr) {
					c.t.Errorf("TestAlerts as %q: error %v, want %v", tt.user, err, tt.wantErr)
				}
			})
		})
	}
}

func TestWarningsReachStatusAndWhy(t *testing.T) {
	inCluster(t, func(c *cluster) {
		pod := unreadyPod("shop", "limited")
		pod.Annotations = map[string]string{"kubernetes.io/egress-bandwidth": "1M", "k8up.io/backup": "false"}
		c.put("pods", pod)
		for user, want := range map[string][]string{"admin": {"pod shop/limited"}, "shop": {"pod shop/limited"}, "blog": nil} {
			c.user = user
			var got []string
			for _, note := range c.status().GetNotes() {
				got = append(got, report.Affected(note))
			}
			if diff := cmp.Diff(want, got); diff != "" {
				c.t.Errorf("the notes for %s (-want +got):\n%s", user, diff)
			}
		}
		c.user = "shop"
		resp, err := c.ExplainObject(c.t.Context(), &wherryv1.ExplainObjectRequest{Resource: "pods", Namespace: "shop", Name: "limited"})
		for key := range pod.Annotations {
			if err != nil || !strings.Contains(resp.String(), key) {
				c.t.Errorf("ExplainObject = %v, %v; want a Warning about %s", resp, err, key)
			}
		}
	})
}
