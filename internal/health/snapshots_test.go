package health_test

import (
	"time"

	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// creatingSnapshotObjects returns a step that creates objects of the snapshots' API group.
func creatingSnapshotObjects(manifests ...string) func(*testCluster) {
	return func(c *testCluster) {
		for _, manifest := range manifests {
			obj := &api.Dynamic{}
			check(yaml.Unmarshal([]byte("{apiVersion: "+snapshots.APIVersion+", "+manifest+"}"), obj))
			must(c.admin.Create(c.Context(), obj))
			pass(time.Second)
		}
	}
}

func snapshotScenarios() []scenario {
	const snapshot = "kind: VolumeSnapshot, metadata: {name: monday, namespace: default}, "
	define := applying(settings(`volume-snapshots: "true"`))
	return []scenario{
		{
			name:    "the claim of a snapshot does not exist",
			want:    "volumesnapshot default/monday: SnapshotFailed",
			says:    `claim "typo" does not exist`,
			prepare: define,
			cause:   creatingSnapshotObjects(snapshot + "spec: {source: {persistentVolumeClaimName: typo}}"),
		},
		{
			name:    "the node of a snapshot has left",
			want:    "volumesnapshot default/monday: SnapshotLost",
			says:    "node n9, which has left",
			prepare: define,
			cause: creatingSnapshotObjects(
				`kind: VolumeSnapshotContent, metadata: {name: monday}, spec: {driver: local.wherry.dev, deletionPolicy: Delete,
source: {snapshotHandle: n9/snapshot-1}, volumeSnapshotRef: {namespace: default, name: monday}}`,
				snapshot+"spec: {source: {volumeSnapshotContentName: monday}}"),
		},
		{
			name:  "a node has snapshots from a later state of the cluster",
			want:  "node n1: SnapshotOrphaned",
			cause: applying(`{kind: Node, metadata: {name: n1, annotations: {local.wherry.dev/snapshots: "2"}}}`),
		},
	}
}
