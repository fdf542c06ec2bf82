package admission_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

func TestDeletedNamespaceWarnsOfItsSnapshots(t *testing.T) {
	custom := func(kind string, namespaced bool) *api.Kind {
		return &api.Kind{
			Group:      snapshots.Group,
			Version:    "v1",
			Kind:       kind,
			Resource:   strings.ToLower(kind) + "s",
			Namespaced: namespaced,
			New:        func() api.Object { return &api.Dynamic{} },
		}
	}
	table := kinds()
	namespaces, _ := table.ByKey("namespaces")
	snapshotKind := custom("VolumeSnapshot", true)
	contentKind := custom("VolumeSnapshotContent", false)
	const (
		head  = "apiVersion: " + snapshots.APIVersion
		taken = "{snapshotHandle: n1/a}"
	)
	for _, tt := range []struct {
		name, namespace, policy, owner, status string
		warns                                  bool
	}{
		{name: "data are removed", namespace: "live", policy: "Delete", owner: "live", status: taken, warns: true},
		{name: "data are retained", namespace: "live", policy: "Retain", owner: "live", status: taken},
		{name: "never taken", namespace: "live", policy: "Delete", owner: "live", status: "{}"},
		{name: "content of another namespace", namespace: "live", policy: "Delete", owner: "other", status: taken},
		{name: "snapshot of another namespace", namespace: "other", policy: "Delete", owner: "other", status: taken},
	} {
		t.Run(tt.name, func(t *testing.T) {
			live := read(t, namespaces, liveNS)
			snapshot := read(t, snapshotKind, fmt.Sprintf(`{%s, kind: VolumeSnapshot, metadata: {name: first, namespace: %s},
spec: {source: {volumeSnapshotContentName: data}}}`, head, tt.namespace))
			content := read(t, contentKind, fmt.Sprintf(`{%s, kind: VolumeSnapshotContent, metadata: {name: data},
spec: {deletionPolicy: %s, volumeSnapshotRef: {namespace: %s, name: first}}, status: %s}`, head, tt.policy, tt.owner, tt.status))
			r := &admission.Request{
				Kind:      namespaces,
				Operation: admission.Delete,
				Old:       live,
				Snapshot:  holding(t, table, []*api.Kind{namespaces, snapshotKind, contentKind}, live, snapshot, content),
			}
			_, err := admission.BuiltIn().Admit(t.Context(), r)
			warns := strings.Contains(strings.Join(r.Warnings, " "), `snapshot "first" cannot be undone`)
			if err != nil || warns != tt.warns {
				t.Errorf("got the warnings %q and the error %v; want a warning: %v", r.Warnings, err, tt.warns)
			}
		})
	}
}
