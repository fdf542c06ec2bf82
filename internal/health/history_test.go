package health

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

func cores(values ...float32) *wherryv1.GetUsageResponse {
	return &wherryv1.GetUsageResponse{Histories: []*wherryv1.UsageHistory{{Cores: values}}}
}

func TestHistoryOfWorkloadSumsItsNodes(t *testing.T) {
	nan := float32(math.NaN())
	tests := []struct {
		name   string
		n1, n2 *wherryv1.GetUsageResponse
		want   []float32
	}{
		{"both end now", cores(1), cores(10, 20, 30), []float32{10, 20, 31}},
		{"the shorter comes second", cores(10, 20, 30), cores(1), []float32{10, 20, 31}},
		{"a gap remains only where all nodes have it", cores(-1, -1, 1), cores(-1, 2, -1), []float32{-1, 2, 1}},
		{"impossible values are left out", cores(1, 1), cores(nan, 1e30), []float32{1, 1}},
		{"an empty answer", cores(1), &wherryv1.GetUsageResponse{}, []float32{1}},
		{"more than a day", cores(make([]float32, 2*maxValues)...), nil, make([]float32, maxValues)},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *cluster) {
				c.nodes.answers = map[string]*wherryv1.GetUsageResponse{"n1": tt.n1, "n2": tt.n2}
				of := &wherryv1.Subject{Kind: "Deployment", Namespace: "shop", Name: "web"}

				resp, err := c.GetUsage(c.t.Context(), &wherryv1.GetUsageRequest{Subject: of})
				if err != nil {
					c.t.Fatal(err)
				}

				if diff := cmp.Diff(tt.want, resp.GetHistories()[0].GetCores()); diff != "" {
					c.t.Errorf("the sum of %v and %v (-want +got):\n%s", tt.n1, tt.n2, diff)
				}
			})
		})
	}
}

func TestHistorySubjects(t *testing.T) {
	node := &wherryv1.Subject{Kind: "Node", Name: "n2"}
	pod := &wherryv1.Subject{Kind: "Pod", Namespace: "shop", Name: "bad"}
	secret := &wherryv1.Subject{Kind: "Secret", Namespace: "shop", Name: "s"}
	tests := []struct {
		name    string
		user    string
		of      *wherryv1.Subject
		want    []float32
		wantErr error
	}{
		{name: "a node is asked alone", user: "admin", of: node, want: []float32{2}},
		{name: "a pod", user: "shop", of: pod, want: []float32{3}},
		{name: "a foreign pod", user: "blog", of: pod, wantErr: apierr.ErrForbidden},
		{name: "a node for a tenant", user: "shop", of: node, wantErr: apierr.ErrForbidden},
		{name: "no workload", user: "admin", of: secret, wantErr: apierr.ErrBadRequest},
		{name: "no namespace", user: "admin", of: &wherryv1.Subject{Kind: "Pod"}, wantErr: apierr.ErrBadRequest},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *cluster) {
				c.nodes.answers = map[string]*wherryv1.GetUsageResponse{"n1": cores(1), "n2": cores(2)}
				c.user = tt.user

				resp, err := c.GetUsage(c.t.Context(), &wherryv1.GetUsageRequest{Subject: tt.of})

				if !errors.Is(err, tt.wantErr) {
					c.t.Fatalf("GetHistory(%v) as %q: error %v, want %v", tt.of, tt.user, err, tt.wantErr)
				}
				if err == nil && !slices.Equal(resp.GetHistories()[0].GetCores(), tt.want) {
					c.t.Errorf("GetHistory(%v) = %v, want the cores %v", tt.of, resp, tt.want)
				}
			})
		})
	}
}

func TestOverview(t *testing.T) {
	usage := func(percent int32) *wherryv1.GetUsageResponse {
		claim := &wherryv1.ClaimUsage{Namespace: "shop", Name: "data", Percent: percent}
		return &wherryv1.GetUsageResponse{Claims: []*wherryv1.ClaimUsage{claim}}
	}
	tests := []struct {
		name string
		user string
		want []string
	}{
		{"an administrator", "admin", []string{"node n1", "node n2", "claim data 40 %"}},
		{"the claim's tenant", "shop", []string{"claim data 40 %"}},
		{"another tenant", "blog", nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *cluster) {
				meta := metav1.ObjectMeta{Namespace: "shop", Name: "data"}
				c.put("persistentvolumeclaims", &corev1.PersistentVolumeClaim{ObjectMeta: meta})
				pod := readyPod("shop", "db")
				pod.Spec.Volumes = []corev1.Volume{{Name: "data"}}
				pod.Spec.Volumes[0].PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}
				c.put("pods", pod)
				// No pod on n2 uses the claim, so its report must not count.
				c.nodes.answers = map[string]*wherryv1.GetUsageResponse{"n1": usage(40), "n2": usage(99)}
				c.user = tt.user

				resp, err := c.GetUsage(c.t.Context(), &wherryv1.GetUsageRequest{})
				if err != nil {
					c.t.Fatal(err)
				}

				var got []string
				for _, h := range resp.GetHistories() {
					got = append(got, "node "+h.GetName())
				}
				for _, u := range resp.GetClaims() {
					got = append(got, fmt.Sprintf("claim %s %d %%", u.GetName(), u.GetPercent()))
				}
				if diff := cmp.Diff(tt.want, got); diff != "" {
					c.t.Errorf("the overview of %q (-want +got):\n%s", tt.user, diff)
				}
			})
		})
	}
}
