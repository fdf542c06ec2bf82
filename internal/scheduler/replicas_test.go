package scheduler

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// replicaView is storageView with replicated claims. The claim on-a has a replica on b.
func replicaView(t *testing.T) *View {
	v := storageView(t)
	v.classes[api.Key{Resource: classesResource, Name: "local"}].Parameters = map[string]string{claims.ReplicasParameter: "2"}
	for _, n := range v.order {
		n.node.Annotations[claims.ReplicaSupport] = claims.ReplicasSupported
		n.node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	}
	replicate(v, true)
	return v
}

func replicate(v *View, inSync bool) {
	r := claims.NewReplication("a", "b", 1)
	r.InSync = inSync
	v.volumes[volumeKey("on-a")] = claims.WithReplication(v.volumes[volumeKey("on-a")], r)
}

func TestPodsWithReplicatedClaims(t *testing.T) {
	uses := func(more string, names ...string) string {
		var all []string
		for _, name := range names {
			all = append(all, `{name: `+name+`, persistentVolumeClaim: {claimName: `+name+`}}`)
		}
		return `{spec: {` + more + `volumes: [` + strings.Join(all, ", ") + `]}}`
	}
	const onB = "nodeSelector: {kubernetes.io/hostname: b}, "
	onlyB := func(v *View) {
		v.classes[api.Key{Resource: classesResource, Name: "local"}].AllowedTopologies = object[storagev1.StorageClass](t,
			`allowedTopologies: [{matchLabelExpressions: [{key: kubernetes.io/hostname, values: [b]}]}]`).AllowedTopologies
	}
	for _, tt := range []struct {
		name, pod string
		edit      func(*View)
		// want is "on NODE", "nominated NODE", or a part of the message.
		want string
	}{
		{name: "room on both nodes", pod: uses("", "small"), want: "on "},
		{name: "room on one node", pod: uses("", "big"), want: "1 " + reasonNoSecondary},
		{name: "room for only one of two claims", pod: uses("", "small", "small2"), want: "1 " + reasonNoSecondary},
		{name: "a selector for one node", pod: uses(onB, "small"), want: "1 " + reasonNoSecondary},
		{name: "a topology of one node", pod: uses("", "small"), edit: onlyB, want: "1 " + reasonNoSecondary},
		{name: "a node without the modules", pod: uses("", "small"), want: "1 " + reasonNoReplicas + ", 1 " + reasonNoSecondary,
			edit: func(v *View) { v.nodes["a"].node.Annotations[claims.ReplicaSupport] = "no" }},
		{name: "the primary", pod: uses("", "on-a"), want: "on a"},
		{name: "only the secondary fits", pod: uses(onB, "on-a"), want: "nominated b"},
		{name: "the secondary is stale", pod: uses(onB, "on-a"), edit: func(v *View) { replicate(v, false) }, want: reasonVolumeNode},
		{name: "a local claim cannot follow", pod: uses(onB, "on-a", "alone"), want: reasonVolumeNode},
		{name: "another pod uses the primary", pod: uses(onB, "on-a"), want: reasonVolumeNode,
			edit: func(v *View) { v.place(placedOf(pod(t, "user", uses("nodeName: a, ", "on-a")))) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v := replicaView(t)
			if tt.edit != nil {
				tt.edit(v)
			}
			d := Decide(t.Context(), v, pod(t, "new", tt.pod))
			got := d.Message
			if d.Node != "" {
				got = "on " + d.Node
			} else if d.Nominated != "" {
				got = "nominated " + d.Nominated
			}
			if !strings.Contains(got, tt.want) || tt.want == "on " && d.Node == "" {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
