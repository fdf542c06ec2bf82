package scheduler

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/api"
)

// TestVolumeLimits checks that a node gets only as many volumes of a CSI driver as the driver allows.
func TestVolumeLimits(t *testing.T) {
	const uses = `{spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: CLAIM}}]}}`
	text := func(claim string) string { return strings.ReplaceAll(uses, "CLAIM", claim) }
	user := pod(t, "user", text("mounted"))
	user.Spec.NodeName = "a"
	v := storageView(t, user)
	v.classes[api.Key{Resource: classesResource, Name: "remote"}] = object[storagev1.StorageClass](t,
		`{metadata: {name: remote}, provisioner: csi.test, volumeBindingMode: WaitForFirstConsumer}`)
	for name, text := range map[string]string{
		"mounted": `{metadata: {uid: m, annotations: {pv.kubernetes.io/bind-completed: "yes"}}, spec: {volumeName: remote}}`,
		"wanted":  `{spec: {storageClassName: remote}}`,
	} {
		c := object[corev1.PersistentVolumeClaim](t, text)
		c.Namespace, c.Name = "default", name
		v.claims[keyOf(c)] = c
	}
	v.volumes[volumeKey("remote")] = object[corev1.PersistentVolume](t,
		`{spec: {claimRef: {uid: m}, csi: {driver: csi.test, volumeHandle: h}}}`)
	limit := func(node, count string) {
		v.limits[api.Key{Resource: limitsResource, Name: node}] = object[storagev1.CSINode](t,
			`{spec: {drivers: [{name: other.test, allocatable: {count: 0}}, {name: csi.test, allocatable: {count: `+count+`}}]}}`)
	}
	limit("a", "1")
	if d := Decide(t.Context(), v, pod(t, "new", text("wanted"))); d.Node != "b" {
		t.Errorf("another volume: %+v, want node b", d)
	}
	limit("b", "0")
	const none = "0/2 nodes are available: 2 node(s) exceed max volume count."
	if d := Decide(t.Context(), v, pod(t, "new", text("wanted"))); !strings.HasPrefix(d.Message, none) {
		t.Errorf("another volume, and no node has room: %+v", d)
	}
	if d := Decide(t.Context(), v, pod(t, "new", text("mounted"))); d.Node != "a" {
		t.Errorf("the same volume: %+v, want node a", d)
	}
	clear(v.limits)
	v.drivers[api.Key{Resource: driversResource, Name: "csi.test"}] = object[storagev1.CSIDriver](t,
		`{spec: {preventPodSchedulingIfMissing: true}}`)
	if d := Decide(t.Context(), v, pod(t, "new", text("wanted"))); !strings.Contains(d.Message, "2 csi.test"+reasonDriver) {
		t.Errorf("no node has the driver: %+v", d)
	}
	limit("a", "2")
	if d := Decide(t.Context(), v, pod(t, "new", text("wanted"))); d.Node != "a" {
		t.Errorf("one node has the driver: %+v, want node a", d)
	}
}
