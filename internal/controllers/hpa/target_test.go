package hpa

import (
	"testing"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

const widgets = `
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: &names {plural: widgets, singular: widget, kind: Widget, listKind: WidgetList}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: &schema {type: object, x-kubernetes-preserve-unknown-fields: true}}}
  - name: v2
    served: true
    storage: false
    schema: {openAPIV3Schema: *schema}
    subresources: {scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}
status: {acceptedNames: *names, conditions: [{type: Established, status: "True", reason: Test, message: test}]}
`

// TestScaleOfAnotherVersion checks that a custom resource can be scaled if only a version other than the storage
// version has a scale subresource.
func TestScaleOfAnotherVersion(t *testing.T) {
	all := catalog.New(kinds.Table())
	codec := api.NewCodec(all, 1<<20)
	st := store.NewLocal(codec)
	customresource.Follow(st, all, webhook.New(nil))
	admin := testcluster.New(t, apiserver.Config{Store: st, Codec: codec}).As(testcluster.Admin)
	crd := &apiextensionsv1.CustomResourceDefinition{}
	if err := yaml.Unmarshal([]byte(widgets), crd); err != nil {
		t.Fatal(err)
	}
	status := crd.Status
	made, err := admin.Create(t.Context(), crd)
	if err != nil {
		t.Fatal(err)
	}
	crd = made.DeepCopyObject().(*apiextensionsv1.CustomResourceDefinition)
	crd.Status = status
	if _, err := admin.UpdateStatus(t.Context(), crd); err != nil {
		t.Fatal(err)
	}
	if err := all.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	w := &api.Dynamic{Content: map[string]any{"spec": map[string]any{"size": int64(2)}}}
	w.APIVersion, w.Kind, w.Namespace, w.Name = "example.com/v1", "Widget", "default", "web"
	if _, err := admin.Create(t.Context(), w); err != nil {
		t.Fatal(err)
	}
	h := hpaOf(t, "")
	h.Spec.ScaleTargetRef.APIVersion, h.Spec.ScaleTargetRef.Kind = "example.com/v1", "Widget"
	for _, want := range []int32{2, 3} {
		snap, err := st.Snapshot(t.Context(), store.At{})
		if err != nil {
			t.Fatal(err)
		}
		got, err := targetOf(t.Context(), snap, h)
		if err != nil || got.spec.Replicas != want {
			t.Fatalf("%+v, %v, want %d replicas", got, err, want)
		}
		if err := admin.Rescale(t.Context(), got.object, 3); err != nil {
			t.Fatal(err)
		}
	}
}
