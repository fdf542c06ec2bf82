package admission_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/basickinds"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
)

func TestStateSurvivesAReplacement(t *testing.T) {
	const (
		head     = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: live, "
		manifest = head + "annotations: {team: a}}}"
		edited   = head + "annotations: {wherry.dev/config-hash: b}}}"
		live     = head + `annotations: {team: a, wherry.dev/rolled-back: a b, wherry.dev/config-hash: b}, finalizers: [wherry.dev/revert]},
spec: {template: {metadata: {annotations: {wherry.dev/config-hash: b}}}}}`
		namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: live, annotations: {"
		fence     = `wherry.dev/restoring-directories: "[]"}}}`
	)
	table := api.NewKinds(basickinds.All()...)
	for _, tt := range []struct {
		name, resource, old, sent, want string
		patch, inProcess                bool
	}{
		{name: "manifest", resource: "deployments.apps", old: live, sent: manifest, want: live},
		{name: "patch", resource: "deployments.apps", old: live, sent: manifest, patch: true, want: manifest},
		{name: "controller", resource: "deployments.apps", old: live, sent: manifest, inProcess: true, want: manifest},
		{name: "read and changed", resource: "deployments.apps", old: live, sent: edited, want: edited},
		{name: "settings go", resource: "namespaces", old: namespace + "wherry.dev/silence: a, " + fence, sent: namespace + "}}}",
			want: namespace + fence},
	} {
		t.Run(tt.name, func(t *testing.T) {
			kind, _ := table.ByKey(tt.resource)
			r := &admission.Request{
				User:      api.User{InProcess: tt.inProcess},
				Kind:      kind,
				Operation: admission.Update,
				Patch:     tt.patch,
				Old:       read(t, kind, tt.old),
				Object:    read(t, kind, tt.sent),
				Snapshot:  holding(t, table, nil),
			}
			if _, err := admission.BuiltIn().Admit(t.Context(), r); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(read(t, kind, tt.want), r.Object); diff != "" {
				t.Errorf("the admitted object differs (-want +got):\n%s", diff)
			}
		})
	}
}
