package admission_test

import (
	"testing"

	allkinds "github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
)

func TestReplicationVoters(t *testing.T) {
	const claim, set = "persistentvolumeclaims", "statefulsets.apps"
	table := allkinds.Table()
	snap := with(t, table, [2]string{"storageclasses.storage.k8s.io", `{provisioner: local.wherry.dev, parameters: {replicas: "2"},
		metadata: {name: two, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}`})
	for _, tt := range []struct {
		name, operation, resource, text string
		voters, warnings                int
	}{
		{"two voters", admission.Create, claim, "{spec: {storageClassName: two}}", 2, 1},
		{"three voters", admission.Create, claim, "{spec: {storageClassName: two}}", 3, 0},
		{"another class", admission.Create, claim, "{spec: {storageClassName: local}}", 1, 0},
		{"an update", admission.Update, claim, "{spec: {storageClassName: two}}", 1, 0},
		{"templates of the default class", admission.Create, set, "{spec: {volumeClaimTemplates: [{}, {}]}}", 1, 1},
	} {
		k, _ := table.ByKey(tt.resource)
		r := &admission.Request{Kind: k, Operation: tt.operation, Object: read(t, k, tt.text), Snapshot: snap}
		_, err := admission.ReplicationVoters(func() int { return tt.voters }).Admit(r)
		if err != nil || len(r.Warnings) != tt.warnings {
			t.Errorf("%s: got %q, %v; want %d warnings", tt.name, r.Warnings, err, tt.warnings)
		}
	}
}
