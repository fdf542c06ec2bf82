package health

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster/restoreplan"
)

func (c *cluster) loseClaim(name string) {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name}}
	claim.Status.Phase = corev1.ClaimLost
	c.put(claimsResource, claim)
}

func TestRestoreIsOfferedOnlyIfAccepted(t *testing.T) {
	const lost = "its PersistentVolume was deleted"
	refusal := errors.New("n1 says\n`reboot`")
	tests := []struct {
		name, user     string
		verdict        error
		cause, command string
	}{
		{"accepted", "admin", nil, lost, "wherry -n shop restore pvc/data"},
		{"refused", "admin", refusal, lost + ". A restore is refused: n1 says `reboot`", "wherry -n shop history"},
		{"a tenant", "shop", refusal, lost, "wherry -n shop history"},
	}
	for _, tt := range tests {
		inCluster(t, func(c *cluster) {
			c.user = tt.user
			c.loseClaim("data")
			c.CheckRestore = func(context.Context, api.User, restoreplan.Request) error { return tt.verdict }
			request := &wherryv1.ExplainObjectRequest{Resource: claimsResource, Namespace: "shop", Name: "data"}
			why, err := c.ExplainObject(c.t.Context(), request)
			if err != nil {
				c.t.Fatal(err)
			}
			for _, p := range append(why.GetChains()[0].GetSteps(), c.problem("ClaimLost")) {
				if p.GetCause() != tt.cause || p.GetRemedy().GetCommand() != tt.command || strings.Contains(p.GetAdvice(), "reboot") {
					c.t.Errorf("%s: got %v, want the cause %q and the command %q", tt.name, p, tt.cause, tt.command)
				}
			}
		})
	}
}

func TestChecksOfRestoresAreLimited(t *testing.T) {
	tests := []struct {
		name   string
		claims int
		each   time.Duration
		want   int
	}{
		{"no such remedy", 0, 0, 0},
		{"many claims", 30, 0, 20},
		{"a slow planner", 30, 2 * time.Second, 3},
	}
	for _, tt := range tests {
		inCluster(t, func(c *cluster) {
			for i := range tt.claims {
				c.loseClaim(fmt.Sprint("data-", i))
			}
			var asked, offered int
			c.CheckRestore = func(context.Context, api.User, restoreplan.Request) error {
				asked++
				time.Sleep(tt.each)
				return nil
			}
			for _, p := range c.status().GetProblems() {
				offered += strings.Count(p.GetRemedy().GetCommand(), " restore ")
			}
			if asked != tt.want || offered != tt.want {
				c.t.Errorf("%s: %d restores were checked and %d offered, want %d", tt.name, asked, offered, tt.want)
			}
		})
	}
}

func TestOmittedPathsFollowTheRights(t *testing.T) {
	inCluster(t, func(c *cluster) {
		p := readyPod("shop", "tv")
		p.Spec.Containers = []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "v"}}}}
		p.Spec.Volumes = []corev1.Volume{{Name: "v"}}
		p.Spec.Volumes[0].HostPath = &corev1.HostPathVolumeSource{Path: "/mnt"}
		c.put("pods", p)
		for user, want := range map[string]int{"admin": 1, "shop": 1, "blog": 0, "getter": 0} {
			c.user = user
			if got := c.status().GetOmittedPaths(); len(got) != want {
				c.t.Errorf("%s gets the paths %v, want %d", user, got, want)
			}
		}
	})
}
