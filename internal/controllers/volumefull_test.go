package controllers_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// growingClaim is the claim data on the node n1, which has 10Gi for volumes.
type growingClaim struct{ *cluster }

func newGrowingClaim(c *cluster, annotation string) growingClaim {
	g := growingClaim{c}
	c.withRoom()
	if _, err := g.apply(annotation); err != nil {
		c.t.Fatal(err)
	}
	c.user("app", "data")
	c.phase("pods", "app", "Running")
	c.phase(pvcs, "data", "Bound")
	pass(time.Second)
	return g
}

// apply applies the claim's manifest, with 4Gi, on the server side.
func (g growingClaim) apply(annotation string) (warnings []string, _ error) {
	target := api.Target{Version: "v1", Resource: pvcs, Namespace: "default", Name: "data"}
	result, err := g.api.Patch(g.t.Context(), testcluster.Admin, target, types.ApplyPatchType, fmt.Appendf(nil, `{apiVersion: v1,
kind: PersistentVolumeClaim, metadata: {name: data, annotations: {wherry.dev/grow: %q}},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 4Gi}}}}`, annotation), api.WriteOptions{FieldManager: "tool"})
	if err != nil {
		return nil, err
	}
	return result.Warnings, nil
}

func (g growingClaim) current() *corev1.PersistentVolumeClaim {
	return must(get[*corev1.PersistentVolumeClaim](g.cluster, pvcs, "default", "data"))
}

// reportStatus changes the claim's status as its node.
func (g growingClaim) reportStatus(edit func(*corev1.PersistentVolumeClaim)) error {
	claim := g.current().DeepCopy()
	edit(claim)
	_, err := g.api.As(api.User{Name: authz.NodePrefix + "n1", Groups: []string{authz.Nodes}}).UpdateStatus(g.t.Context(), claim)
	pass(time.Second)
	return err
}

func addNearlyFull(c *corev1.PersistentVolumeClaim) {
	c.Status.Conditions = append(c.Status.Conditions,
		corev1.PersistentVolumeClaimCondition{Type: claims.NearlyFull, Status: corev1.ConditionTrue})
}

// fill reports the claim as nearly full, and then the size that it requests. It returns that size.
func (g growingClaim) fill() string {
	g.t.Helper()
	if err := g.reportStatus(addNearlyFull); err != nil {
		g.t.Fatal(err)
	}
	pass(time.Minute) // the claim takes one step, however slow the node is
	if claims.Resizing(g.current()) {
		err := g.reportStatus(func(c *corev1.PersistentVolumeClaim) {
			c.Status.Capacity = c.Spec.Resources.Requests
			c.Status.Conditions = slices.DeleteFunc(c.Status.Conditions, claims.IsNearlyFull)
		})
		if err != nil {
			g.t.Fatal(err)
		}
	}
	return g.current().Status.Capacity.Storage().String()
}

func TestFullClaimGrowsWithinLimits(t *testing.T) {
	for _, tt := range []struct {
		name, annotation, quota string
		sizes                   []string
		reason, message         string
		remove                  func(growingClaim)
	}{
		{name: "annotation", annotation: "7Gi", sizes: []string{"6Gi", "7Gi"}, reason: claims.GrowthLimitReached,
			message: "limits it to 7Gi", remove: func(g growingClaim) { must(g.apply("8Gi")) }},
		{name: "quota", annotation: "true", quota: "5Gi", sizes: []string{"5Gi"}, reason: claims.GrowthRefused, message: "exceeded quota",
			remove: func(g growingClaim) {
				change(g.cluster, "resourcequotas", "default", "q", func(q *corev1.ResourceQuota) {
					q.Spec.Hard[corev1.ResourceRequestsStorage] = qty("9Gi")
				})
			}},
		{name: "node", annotation: "true", sizes: []string{"6Gi", "9Gi", "9792Mi", "10098Mi"}, reason: claims.GrowthNoRoom,
			message: "node n1 has only 142Mi", remove: func(g growingClaim) {
				change(g.cluster, "nodes", "", "n1", func(n *corev1.Node) { n.Annotations[claims.LocalCapacity] = fmt.Sprint(20 << 30) })
			}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inFakeTime(t, func(t *testing.T, c *cluster) {
				if tt.quota != "" {
					c.make(&corev1.ResourceQuota{}, `{metadata: {name: q, namespace: default},
spec: {hard: {requests.storage: `+tt.quota+`}}}`)
				}
				g := newGrowingClaim(c, tt.annotation)
				for _, want := range append(tt.sizes, tt.sizes[len(tt.sizes)-1]) {
					if got := g.fill(); got != want {
						t.Fatalf("the claim has %s, want %s", got, want)
					}
				}
				got := claims.NearlyFullOf(g.current())
				if got == nil || got.Reason != tt.reason || !strings.Contains(got.Message, tt.message) {
					t.Errorf("the condition is %+v, want %s with %q", got, tt.reason, tt.message)
				}
				c.event("data", "VolumeGrowing", "The volume is nearly full, so its request is raised from 4Gi to "+tt.sizes[0])
				c.event("data", "VolumeCannotGrow", "The volume is nearly full, but ")
				tt.remove(g)
				pass(31 * time.Second)
				if got := g.current(); !claims.Resizing(got) || claims.NearlyFullOf(got).Reason != "" {
					t.Errorf("without the obstacle, the claim has %v and %+v", got.Spec.Resources.Requests, got.Status)
				}
			})
		})
	}
}

func TestApplyKeepsGrownSize(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		g := newGrowingClaim(c, "true")
		g.fill()
		warnings, err := g.apply("true")
		if err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], "stays at 6Gi") {
			t.Errorf("a second apply gives %q, %v; want a warning", warnings, err)
		}
		if got := g.current().Spec.Resources.Requests.Storage().String(); got != "6Gi" {
			t.Errorf("after a second apply, the request is %s", got)
		}
		if _, err := g.apply("false"); err == nil || !strings.Contains(err.Error(), "less than status.capacity") {
			t.Errorf("a smaller size without the annotation gives %v", err)
		}
	})
}

func TestOnlyAnnotatedClaimsAreNearlyFull(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		g := newGrowingClaim(c, "4Gi")
		for name, edit := range map[string]func(*corev1.PersistentVolumeClaim){
			"twice":          func(c *corev1.PersistentVolumeClaim) { addNearlyFull(c); addNearlyFull(c) },
			"with a reason":  func(c *corev1.PersistentVolumeClaim) { addNearlyFull(c); claims.NearlyFullOf(c).Reason = "X" },
			"with a message": func(c *corev1.PersistentVolumeClaim) { addNearlyFull(c); claims.NearlyFullOf(c).Message = "x" },
		} {
			if err := g.reportStatus(edit); err == nil {
				t.Errorf("the node has added the condition %s", name)
			}
		}
		g.fill()
		must(g.apply("false"))
		pass(time.Second)
		if got := claims.NearlyFullOf(g.current()); got != nil {
			t.Errorf("without the annotation, the claim still has %+v", got)
		}
		if err := g.reportStatus(addNearlyFull); err == nil {
			t.Error("the node has added the condition to a claim without the annotation")
		}
	})
}

func TestGrowOfAnotherClassWarns(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.claim("data", "storageClassName: nas")
		target := api.Target{Version: "v1", Resource: pvcs, Namespace: "default", Name: "data"}
		result := must(c.api.Patch(t.Context(), testcluster.Admin, target, types.MergePatchType,
			[]byte(`{"metadata": {"annotations": {"wherry.dev/grow": "true"}}}`), api.WriteOptions{}))
		if len(result.Warnings) != 1 || !strings.Contains(result.Warnings[0], "has no effect") {
			t.Errorf("got the warnings %q", result.Warnings)
		}
	})
}
