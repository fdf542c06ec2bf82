package apiserver_test

import (
	"fmt"
	"slices"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// protectedMeta lists the subresources whose writes do not change metadata, as in
// Kubernetes: either all of it, or only the owners or the labels.
var protectedMeta = map[string]string{
	"deployments.apps/status":  "labels",
	"pods/status":              "owners",
	"pods/ephemeralcontainers": "all",
	"pods/resize":              "all",
	"flowschemas.flowcontrol.apiserver.k8s.io/status":                 "all",
	"prioritylevelconfigurations.flowcontrol.apiserver.k8s.io/status": "all",
	"servicecidrs.networking.k8s.io/status":                           "all",
	"resourceclaims.resource.k8s.io/status":                           "all",
	"validatingadmissionpolicies.admissionregistration.k8s.io/status": "all",
	"volumeattachments.storage.k8s.io/status":                         "all",
	"apiservices.apiregistration.k8s.io/status":                       "all",
	"podcertificaterequests.certificates.k8s.io/status":               "all",
	"devicetaintrules.resource.k8s.io/status":                         "all",
	"storageversionmigrations.storagemigration.k8s.io/status":         "all",
}

// TestSubresourcesChangeMetadata writes labels, annotations, finalizers and
// owners through every subresource that has the body of its parent.
func TestSubresourcesChangeMetadata(t *testing.T) {
	c := local(t)
	for _, d := range manifests(t, c) {
		k := d.kind(t, c)
		at := d.target(k, "")
		at.Name = ""
		c.must(c.api.Create(t.Context(), admin, at, d.object(t, k), api.WriteOptions{}))
	}
	for _, k := range c.codec.Kinds().Stored() {
		for _, sub := range k.Subresources {
			if k.Body(sub) != k.GVK() || !slices.Contains(sub.Verbs, "update") {
				continue
			}
			name := k.KeyResource() + "/" + sub.Name
			seen := false
			for r := range c.snapshot().Scan(k.KeyResource(), "", api.Key{}) {
				writeMeta(t, c, c.at(k.KeyResource(), r.Namespace, r.Name, sub.Name), slices.Contains(sub.Verbs, "patch"),
					protectedMeta[name])
				seen = true
				break
			}
			if !seen {
				t.Errorf("no object with %s", name)
			}
		}
	}
}

// writeMeta updates and patches the metadata of an object through a subresource.
func writeMeta(t *testing.T, c *cluster, at api.Target, patched bool, protected string) {
	t.Helper()
	name := at.Resource + "/" + at.Subresource
	object := at
	object.Subresource = ""
	was := c.must(c.api.Get(t.Context(), admin, object, api.GetOptions{}))
	obj := was.DeepCopyObject().(api.Object)
	mark := "example.com/" + at.Subresource
	add := func(m map[string]string) map[string]string {
		out := map[string]string{mark: "yes"}
		for key, value := range m {
			out[key] = value
		}
		return out
	}
	obj.SetLabels(add(obj.GetLabels()))
	obj.SetAnnotations(add(obj.GetAnnotations()))
	obj.SetFinalizers(append(slices.Clone(obj.GetFinalizers()), mark))
	obj.SetOwnerReferences(append(slices.Clone(obj.GetOwnerReferences()),
		metav1.OwnerReference{APIVersion: "v1", Kind: "Node", Name: at.Subresource, UID: types.UID(at.Subresource)}))
	v, err := c.api.Update(t.Context(), admin, at, obj, api.WriteOptions{})
	if err != nil {
		t.Errorf("%s: %v", name, err)
		return
	}
	got := c.object(v)
	expected := func(part string) api.Object {
		if protected == "all" || protected == part {
			return was
		}
		return obj
	}
	meta := expected("all")
	is := fmt.Sprint(got.GetLabels(), got.GetAnnotations(), got.GetFinalizers(), got.GetOwnerReferences())
	want := fmt.Sprint(expected("labels").GetLabels(), meta.GetAnnotations(), meta.GetFinalizers(),
		expected("owners").GetOwnerReferences())
	if is != want {
		t.Errorf("%s: after an update the metadata is\n%s, want\n%s", name, is, want)
	}
	if !patched {
		return
	}
	v, err = c.api.Patch(t.Context(), admin, at, types.MergePatchType, []byte(`{"metadata":{"labels":{"patched":"`+at.Subresource+`"}}}`),
		api.WriteOptions{})
	if err != nil {
		t.Errorf("%s: patch: %v", name, err)
	} else if is := c.object(v).GetLabels()["patched"] == at.Subresource; is != (expected("labels") == obj) {
		t.Errorf("%s: a patch changed the labels: %t", name, is)
	}
}

// TestStatusWriteReleases removes the last finalizer of a deleted object in a
// write of its status, as controllers do.
func TestStatusWriteReleases(t *testing.T) {
	c := local(t)
	c.must(c.create("deployments.apps", "demo",
		`{metadata: {name: web, finalizers: [example.com/last]}, spec: {selector: {matchLabels: {app: web}}, template: {metadata: `+
			`{labels: {app: web}}, spec: {containers: [{name: a, image: a:1}]}}}}`))
	if _, err := c.delete("deployments.apps", "demo", "web", policy(metav1.DeletePropagationBackground)); err != nil {
		t.Fatal(err)
	}
	old, err := c.get("deployments.apps", "demo", "web")
	if err != nil {
		t.Fatal(err)
	}
	obj := old.DeepCopyObject().(api.Object)
	obj.SetFinalizers(nil)
	c.must(c.update("deployments.apps", obj, "status"))
	_, err = c.get("deployments.apps", "demo", "web")
	wants(t, err, apierr.ErrNotFound, "")
}
