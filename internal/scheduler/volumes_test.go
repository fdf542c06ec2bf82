package scheduler

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
)

func object[T any](t *testing.T, text string) *T {
	t.Helper()
	obj := new(T)
	if err := yaml.UnmarshalStrict([]byte(text), obj); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return obj
}

// storageView returns two nodes, of which the second has more room for local volumes, and some claims.
func storageView(t *testing.T, pods ...*corev1.Pod) *View {
	v := viewOf([]*corev1.Node{
		node(t, "a", `{metadata: {annotations: {local.wherry.dev/capacity: "1000"}, labels: {kubernetes.io/hostname: a}}}`),
		node(t, "b", `{metadata: {annotations: {local.wherry.dev/capacity: "5000"}, labels: {kubernetes.io/hostname: b}}}`),
	}, pods...)
	for name, text := range map[string]string{
		"local": `provisioner: local.wherry.dev, volumeBindingMode: WaitForFirstConsumer`,
		"fixed": `provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer`,
		"now":   `provisioner: x, volumeBindingMode: Immediate`,
	} {
		v.classes[api.Key{Resource: classesResource, Name: name}] = object[storagev1.StorageClass](t, `{`+text+`}`)
	}
	const bound = `annotations: {pv.kubernetes.io/bind-completed: "yes"}`
	for name, text := range map[string]string{
		"small":       `spec: {storageClassName: local, resources: {requests: {storage: 600}}}`,
		"small2":      `spec: {storageClassName: local, resources: {requests: {storage: 600}}}`,
		"big":         `spec: {storageClassName: local, resources: {requests: {storage: 3000}}}`,
		"huge":        `spec: {storageClassName: local, resources: {requests: {storage: 9000}}}`,
		"shared":      `spec: {storageClassName: local, accessModes: [ReadWriteMany], resources: {requests: {storage: 1}}}`,
		"fixed":       `spec: {storageClassName: fixed, accessModes: [ReadWriteOnce], resources: {requests: {storage: 50}}}`,
		"immediate":   `spec: {storageClassName: now, resources: {requests: {storage: 50}}}`,
		"on-a":        `metadata: {` + bound + `}, spec: {volumeName: on-a}`,
		"alone":       `metadata: {` + bound + `}, spec: {volumeName: alone, accessModes: [ReadWriteOncePod]}`,
		"forged":      `metadata: {` + bound + `}, spec: {volumeName: on-a}`,
		"lost":        `metadata: {` + bound + `}, spec: {volumeName: none}`,
		"deleted":     `metadata: {deletionTimestamp: "2030-01-01T00:00:00Z"}`,
		"new-foreign": `spec: {storageClassName: local}`,
	} {
		c := object[corev1.PersistentVolumeClaim](t, `{`+text+`}`)
		c.Namespace, c.Name, c.UID = "default", name, types.UID(name)
		v.claims[keyOf(c)] = c
	}
	for name, text := range map[string]string{
		"on-a": `spec: {capacity: {storage: 300}, csi: {driver: local.wherry.dev, volumeHandle: x}, claimRef: {uid: on-a}, nodeAffinity: {required:
			{nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [a]}]}]}}}`,
		"alone": `spec: {claimRef: {uid: alone}, nodeAffinity: {required:
			{nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [a]}]}]}}}`,
		"disk-b": `spec: {capacity: {storage: 100}, storageClassName: fixed, accessModes: [ReadWriteOnce], local: {path: /x}, nodeAffinity: {required:
			{nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [b]}]}]}}}, status: {phase: Available}`,
	} {
		text = `{metadata: {name: ` + name + `}, ` + strings.ReplaceAll(text, "\t", " ") + `}`
		v.volumes[volumeKey(name)] = object[corev1.PersistentVolume](t, text)
	}
	return v
}

func TestPodsWithClaims(t *testing.T) {
	const none = "0/2 nodes are available: "
	uses := func(claims ...string) string {
		var all []string
		for _, c := range claims {
			all = append(all, `{name: `+c+`, persistentVolumeClaim: {claimName: `+c+`}}`)
		}
		return `{spec: {priority: 10, volumes: [` + strings.Join(all, ", ") + `]}}`
	}
	user := func(priority string) *corev1.Pod {
		return pod(t, "user", `{spec: {priority: `+priority+`, nodeName: a,
  volumes: [{name: v, persistentVolumeClaim: {claimName: alone}}]}}`)
	}
	for name, tt := range map[string]struct {
		pods []*corev1.Pod
		text string
		want string // a node, or the beginning of a message
	}{
		"no such claim":           {nil, uses("x"), none + `persistentvolumeclaim "x" not found.`},
		"deleted claim":           {nil, uses("deleted"), none + `persistentvolumeclaim "deleted" is being deleted.`},
		"lost volume":             {nil, uses("lost"), none + `persistentvolumeclaim "lost" bound to non-existent persistentvolume`},
		"another claim's volume":  {nil, uses("forged"), none + `persistentvolumeclaim "forged" bound to non-existent`},
		"bound at once":           {nil, uses("immediate"), none + "pod has unbound immediate PersistentVolumeClaims."},
		"where the volume is":     {nil, uses("on-a"), "a"},
		"where a volume fits":     {nil, uses("fixed"), "b"},
		"where there is room":     {nil, uses("big"), "b"},
		"room for both":           {nil, uses("small", "small2"), "b"},
		"no room":                 {nil, uses("huge"), none + "2 node(s) did not have enough free storage."},
		"no room at its volume":   {nil, uses("on-a", "big"), none + "1 node(s) did not have enough free storage, 1 node(s) didn't match"},
		"access mode":             {nil, uses("shared"), none + "2 node(s) didn't find available persistent volumes to bind."},
		"one pod only":            {[]*corev1.Pod{user("10")}, uses("alone"), none + "2 node has pod using PersistentVolumeClaim"},
		"one pod only, preempted": {[]*corev1.Pod{user("1")}, uses("alone"), "nominated a"},
		"ephemeral, not yet there": {nil, `{spec: {volumes: [{name: data, ephemeral: {}}]}}`,
			none + `waiting for ephemeral volume controller to create the persistentvolumeclaim "new-data".`},
		"ephemeral, another's": {nil, `{spec: {volumes: [{name: foreign, ephemeral: {}}]}}`,
			none + "PVC default/new-foreign was not created for pod default/new (pod is not owner)."},
	} {
		t.Run(name, func(t *testing.T) {
			d := Decide(t.Context(), storageView(t, tt.pods...), pod(t, "new", tt.text))
			got := d.Node + d.Message
			if d.Nominated != "" {
				got = "nominated " + d.Nominated
			}
			if !strings.HasPrefix(got, tt.want) || d.Node != "" && d.Node != tt.want {
				t.Errorf("%+v, want %s", d, tt.want)
			}
		})
	}
}

// TestPromisedStorage checks that a volume counts against the node's capacity
// as soon as the decision is made.
func TestPromisedStorage(t *testing.T) {
	v := storageView(t)
	const wants = `{spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: big}}]}}`
	v.selected[api.Key{Resource: claimsResource, Namespace: "default", Name: "small"}] = "b"
	if d := Decide(t.Context(), v, pod(t, "new", wants)); d.Node != "b" {
		t.Errorf("beside a small volume: %+v", d)
	}
	v.selected[api.Key{Resource: claimsResource, Namespace: "default", Name: "small2"}] = "b"
	v.claims[api.Key{Resource: claimsResource, Namespace: "default", Name: "huge"}].Annotations =
		map[string]string{"volume.kubernetes.io/selected-node": "b"}
	if d := Decide(t.Context(), v, pod(t, "new", wants)); d.Node != "b" {
		t.Errorf("beside a claim whose node a user has selected: %+v", d)
	}
	if d := Decide(t.Context(), v, pod(t, "new", strings.Replace(wants, "big", "huge", 1))); d.Node != "" {
		t.Errorf("with a claim that is too large for the node that a user has selected: %+v", d)
	}
	v.selected[api.Key{Resource: claimsResource, Namespace: "default", Name: "huge"}] = "b"
	if d := Decide(t.Context(), v, pod(t, "new", wants)); d.Node != "" ||
		!strings.Contains(d.Message, "2 node(s) did not have enough free storage") {
		t.Errorf("beside a huge volume: %+v", d)
	}
}

// A new volume of a CSI driver goes to the node for which the driver reports the most capacity.
func TestCapacityOfADriver(t *testing.T) {
	for want, capacities := range map[string]map[string]int{
		"a": {"a": 900, "b": 200},
		"b": {"a": 200, "b": 900},
		"":  {"a": 50, "b": 99},
	} {
		v := storageView(t)
		v.classes[api.Key{Resource: classesResource, Name: "csi"}] = object[storagev1.StorageClass](t,
			`{metadata: {name: csi}, provisioner: x, volumeBindingMode: WaitForFirstConsumer}`)
		v.drivers[api.Key{Resource: driversResource, Name: "x"}] = object[storagev1.CSIDriver](t, `{spec: {storageCapacity: true}}`)
		for node, bytes := range capacities {
			v.capacities[api.Key{Name: node}] = object[storagev1.CSIStorageCapacity](t,
				fmt.Sprintf(`{storageClassName: csi, capacity: %d, nodeTopology: {matchLabels: {kubernetes.io/hostname: %s}}}`, bytes,
					node))
		}
		c := object[corev1.PersistentVolumeClaim](t,
			`{metadata: {name: data, namespace: default}, spec: {storageClassName: csi, resources: {requests: {storage: 100}}}}`)
		v.claims[keyOf(c)] = c
		if d := Decide(t.Context(), v,
			pod(t, "new", `{spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}}`)); d.Node != want {
			t.Errorf("with the capacities %v: %+v, want the node %q", capacities, d, want)
		}
	}
}
