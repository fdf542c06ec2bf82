package policystatus

import (
	"reflect"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apiserver/pkg/cel/openapi/resolver"
	"k8s.io/kube-openapi/pkg/validation/spec"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/kubeapi/openapi"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// TestInvalidSchema checks that a kind whose schema cannot be resolved is reported once, and does not prevent
// warnings about other kinds.
func TestInvalidSchema(t *testing.T) {
	codec := api.NewCodec(kinds.Table(), 1<<20)
	st := store.NewLocal(codec)
	admin := testcluster.New(t, apiserver.Config{Store: st, Codec: codec}).As(testcluster.Admin)
	p := &admissionv1.ValidatingAdmissionPolicy{}
	const text = `{metadata: {name: p}, spec: {validations: [{expression: object.unknown == 1}],
		matchConstraints: {resourceRules: [{operations: ["*"], apiGroups: [""], apiVersions: [v1], resources: [pods, secrets]}]}}}`
	if err := yaml.Unmarshal([]byte(text), p); err != nil {
		t.Fatal(err)
	}
	if _, err := admin.Create(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	c := New(admin, codec.Kinds(), func(string) ([]byte, error) {
		return []byte(`{"components": {"schemas": {
			"pod": {"type": "object", "x-kubernetes-group-version-kind": [{"group": "", "version": "v1", "kind": "Pod"}],
				"properties": {"spec": {"$ref": "#/components/schemas/missing"}}},
			"secret": {"type": "object", "x-kubernetes-group-version-kind": [{"group": "", "version": "v1", "kind": "Secret"}],
				"properties": {"data": {"type": "string"}}}}}}`), nil
	})
	for _, want := range []string{"Kind=Pod", ""} {
		snap, err := st.Snapshot(t.Context(), store.At{})
		if err != nil {
			t.Fatal(err)
		}
		_, err = c.Reconcile(t.Context(), snap, reconcile.Key{Name: "p"})
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	snap, err := st.Snapshot(t.Context(), store.At{})
	if err != nil {
		t.Fatal(err)
	}
	p, err = store.Get[*admissionv1.ValidatingAdmissionPolicy](snap, api.Key{Resource: policies, Name: "p"})
	if err != nil {
		t.Fatal(err)
	}
	if s := p.Status; s.ObservedGeneration != p.Generation || len(s.TypeChecking.ExpressionWarnings) != 1 ||
		!strings.HasPrefix(s.TypeChecking.ExpressionWarnings[0].Warning, "/v1, Kind=Secret: ERROR") {
		t.Errorf("%+v", s)
	}
}

// TestResolveMatchesKubernetes uses the documents of pod templates, and of JSONSchemaProps, which refers to itself.
func TestResolveMatchesKubernetes(t *testing.T) {
	documents, err := openapi.New(kinds.Table())
	if err != nil {
		t.Fatal(err)
	}
	s := &schemas{document: documents.V3, read: map[string]map[string]*spec.Schema{}}
	for _, path := range []string{"apis/batch/v1", "apis/apiextensions.k8s.io/v1"} {
		all, err := s.of(path)
		if err != nil {
			t.Fatal(err)
		}
		for name, root := range all {
			got, err := resolve(all, *root, []string{name})
			want, _ := resolver.PopulateRefs(func(ref string) (*spec.Schema, bool) {
				return all[strings.TrimPrefix(ref, refs)], true
			}, refs+name)
			if err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%s differs; error: %v", name, err)
			}
		}
	}
}
