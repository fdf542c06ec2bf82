package apiserver_test

import (
	"errors"
	"fmt"
	"reflect"
	"sort"
	"strconv"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// growingOwners returns managed fields that become about 50 KB longer when they are encoded again.
func growingOwners() []metav1.ManagedFieldsEntry {
	var values, fields []string
	for i := range 300 {
		values = append(values, fmt.Sprintf(`"v:%de17":{}`, i+1))
	}
	for i := range 12 {
		fields = append(fields, fmt.Sprintf(`"f:x%d":{%s}`, i, strings.Join(values, ",")))
	}
	return []metav1.ManagedFieldsEntry{{
		Manager: "m", Operation: metav1.ManagedFieldsOperationUpdate, APIVersion: "v1", FieldsType: "FieldsV1",
		FieldsV1: metav1.NewFieldsV1("{" + strings.Join(fields, ",") + "}"),
	}}
}

// TestUserLeavesRoomForTheEndOfAPod has a tenant who fills a running pod, so that the pod keeps its address in the API after
// the address has passed to a pod of another namespace.
func TestUserLeavesRoomForTheEndOfAPod(t *testing.T) {
	for _, tt := range []struct {
		name string
		edit func(*corev1.Pod)
	}{
		{"annotation", func(*corev1.Pod) {}},
		{"managed fields that grow", func(p *corev1.Pod) { p.ManagedFields = growingOwners() }},
		{"owners whose UIDs the index repeats", func(p *corev1.Pod) {
			for i := range 10 {
				uid := types.UID(strings.Repeat(strconv.Itoa(i), 4000))
				p.OwnerReferences = append(p.OwnerReferences, metav1.OwnerReference{APIVersion: "v1", Kind: "Pod", Name: "o", UID: uid})
			}
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c, ctx := local(t), t.Context()
			n1 := c.api.As(node("n1"))
			_, err := n1.RegisterNode(ctx, wanted("n1", nil))
			wants(t, err, nil, "")
			c.boundPod(`{metadata: {name: p}, spec: {containers: [{name: a, image: a, args: [`+strings.Repeat("x", 1400000)+`]}]}}`, "n1")
			key := api.Key{Resource: "pods", Namespace: "demo", Name: "p"}
			stored := func() *corev1.Pod { return c.snapshot().Lookup(key).(*corev1.Pod) }
			report := func(status corev1.PodStatus) {
				t.Helper()
				status.QOSClass = corev1.PodQOSBestEffort
				wants(t, n1.ReportPod(ctx, "demo", "p", string(stored().UID), &status), nil, "")
			}
			report(corev1.PodStatus{Phase: corev1.PodRunning, PodIP: "10.244.0.6"})
			update := func(p *corev1.Pod) error { // this field manager leaves the managed fields as they are
				_, err := c.api.Update(ctx, admin, c.at("pods", "demo", "p", ""), p, api.WriteOptions{FieldManager: claims.RestoreManager})
				return err
			}
			edited := stored().DeepCopy()
			tt.edit(edited)
			wants(t, update(edited), nil, "")
			fits := func(padding int) bool {
				p := stored().DeepCopy()
				p.Annotations = map[string]string{"padding": strings.Repeat("x", padding)}
				err := update(p)
				if !errors.Is(err, apierr.ErrTooLarge) {
					wants(t, err, nil, "")
				}
				return err == nil
			}
			excessive := sort.Search(200000, func(padding int) bool { return !fits(padding) })
			if excessive == 0 || !fits(excessive-1) {
				t.Fatal("the pod has no room for padding")
			}
			if got, want := stored().ManagedFields, edited.ManagedFields; len(want) > 0 && !reflect.DeepEqual(got, want) {
				t.Fatal("the pod has lost the managed fields of this case")
			}
			record, _ := c.snapshot().Get(key)
			if room := (store.Limits{}).WithDefaults().CommandBytes - store.EncodedLen(record); room < 16<<10 {
				t.Errorf("the user left %d bytes, want at least 16 KiB", room)
			}

			wants(t, c.api.As(admin).Disrupt(ctx, stored(), "PreemptionByScheduler", "test"), nil, "")
			report(corev1.PodStatus{Phase: corev1.PodSucceeded, PodIP: "10.244.0.6"})
			if phase := stored().Status.Phase; phase != corev1.PodSucceeded {
				t.Errorf("phase after the last report: %s, want Succeeded", phase)
			}
			// The pod now exceeds the limit for users, which must not keep them from making it smaller.
			if !fits(excessive - 2) {
				t.Error("a write that makes the pod smaller was refused")
			}
		})
	}
}

// TestRangeWaitsForPodsOfADeletedNode checks that Services and network policies cannot mistake the pods of a new node for those of
// a deleted node.
func TestRangeWaitsForPodsOfADeletedNode(t *testing.T) {
	c, ctx := local(t), t.Context()
	rangeOf := func(name string) string {
		t.Helper()
		obj, err := c.api.As(node(name)).RegisterNode(ctx, wanted(name, nil))
		wants(t, err, nil, "")
		return obj.(*corev1.Node).Spec.PodCIDR
	}
	remove := func(resource, namespace, name string) {
		t.Helper()
		_, err := c.delete(resource, namespace, name, metav1.DeleteOptions{GracePeriodSeconds: new(int64(0))})
		wants(t, err, nil, "")
	}
	first := rangeOf("n1")
	c.boundPod(`{metadata: {name: p}, spec: {containers: [{name: a, image: a}]}}`, "n1")
	pod := c.snapshot().Lookup(api.Key{Resource: "pods", Namespace: "demo", Name: "p"})
	status := &corev1.PodStatus{Phase: corev1.PodRunning, QOSClass: corev1.PodQOSBestEffort, PodIP: "10.244.0.6"}
	wants(t, c.api.As(node("n1")).ReportPod(ctx, "demo", "p", string(pod.GetUID()), status), nil, "")

	remove("nodes", "", "n1")
	if got := rangeOf("n2"); got == first {
		t.Errorf("n2 got %s, in which a pod of n1 still has an address", got)
	}
	_, err := c.api.As(admin).Create(ctx, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "own"}, Spec: corev1.NodeSpec{PodCIDR: first}})
	if !errors.Is(err, apierr.ErrInvalid) {
		t.Errorf("a Node that asks for %s: got %v, want it refused", first, err)
	}
	if got := rangeOf("n1"); got != first {
		t.Errorf("n1 registered again with %s, want the lowest range %s, which its own pod does not block", got, first)
	}

	remove("nodes", "", "n1")
	elsewhere := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}, Spec: corev1.NodeSpec{PodCIDR: "10.244.9.0/24"}}
	_, err = c.api.As(admin).Create(ctx, elsewhere)
	wants(t, err, nil, "")
	if got := rangeOf("n3"); got == first {
		t.Errorf("n3 got %s after n1 had returned with another range", got)
	}
	remove("pods", "demo", "p")
	if got := rangeOf("n4"); got != first {
		t.Errorf("n4 got %s, want the free range %s", got, first)
	}
}
