package kubeapi_test

import (
	"bufio"
	"net/http"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/kubeapi"
	"github.com/wherry-project/wherry/internal/kubeapi/openapi"
)

// widgets is a definition with all features that do not need other servers.
const widgets = `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget, shortNames: [wg]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}, scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}
    additionalPrinterColumns: [{name: Size, type: integer, jsonPath: .spec.size}]
    selectableFields: &fields [{jsonPath: .spec.size}]
    schema: {openAPIV3Schema: &schema {type: object, description: A Widget is a test., properties: {
      status: {type: object, properties: {size: {type: integer}}},
      spec: {type: object, x-kubernetes-validations: [{rule: "self.size <= 9", message: too big}], properties: {
        size: {type: integer, minimum: 1, default: 2},
        parts: {type: array, maxItems: 9, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [name], items: {
          type: object, required: [name], properties: {name: {type: string}, color: {type: string}}}}}}}}}
  - {name: v1beta1, served: true, storage: false, deprecated: true, selectableFields: *fields, schema: {openAPIV3Schema: *schema}}
  - {name: v1alpha1, served: false, storage: false, selectableFields: *fields, schema: {openAPIV3Schema: *schema}}
`

// accepted is a patch of its status, as the controller writes it.
const accepted = `{"status":{"acceptedNames":{"plural":"widgets","singular":"widget","kind":"Widget","listKind":"WidgetList",
	"shortNames":["wg"]},"conditions":[{"type":"Established","status":"True","reason":"Test","message":"test"}]}}`

// TestKindComesAndGoes serves custom resources from the moment at which their
// definition is established until it is removed.
func TestKindComesAndGoes(t *testing.T) {
	var docs *openapi.Documents
	c := start(t, options{config: func(cfg *kubeapi.Config) {
		var err error
		if docs, err = openapi.New(cfg.API.Codec().Catalog()); err != nil {
			t.Fatal(err)
		}
		cfg.OpenAPI = docs
	}})
	const path = "/apis/example.com/v1/namespaces/demo/widgets"
	aggregated := "Accept: application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
	before := c.do(t, "GET", "/apis", "", aggregated)
	absent := func(when string) {
		t.Helper()
		if a := c.do(t, "GET", path, ""); a.StatusCode != http.StatusNotFound {
			t.Errorf("%s: list %d %s", when, a.StatusCode, a.text)
		}
		for _, doc := range []string{"/apis", "/openapi/v2", "/openapi/v3"} {
			if a := c.do(t, "GET", doc, "", aggregated+", application/json"); a.StatusCode != http.StatusOK ||
				strings.Contains(a.text, "apis/example.com") || strings.Contains(a.text, "\"example.com\"") {
				t.Errorf("%s: %s is %d and contains the group", when, doc, a.StatusCode)
			}
		}
	}
	absent("at first")
	definitions, yaml := "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "Content-Type: application/yaml"
	if a := c.do(t, "POST", definitions, widgets, yaml); a.StatusCode != http.StatusCreated ||
		!strings.Contains(a.text, `"storedVersions":["v1"]`) {
		t.Fatalf("%d %s", a.StatusCode, a.text)
	}
	absent("before the names are accepted")
	if a := c.do(t, "PATCH", definitions+"/widgets.example.com/status", accepted, merge); a.StatusCode != http.StatusOK {
		t.Fatal(a.text)
	}
	after := c.do(t, "GET", "/apis", "", aggregated)
	if before.Header.Get("Etag") == after.Header.Get("Etag") {
		t.Error("the ETag of discovery has not changed")
	}

	table, proto := "Accept: application/json;as=Table;v=v1;g=meta.k8s.io", "Accept: application/vnd.kubernetes.protobuf"
	apply := "Content-Type: application/apply-patch+yaml"
	part := func(name, color string) string {
		return "apiVersion: example.com/v1\nkind: Widget\nspec: {parts: [{name: " + name + ", color: " + color + "}]}"
	}
	for _, step := range []struct {
		method, path, body string
		headers            []string
		code               int
		contains           []string
	}{
		{"GET", "/apis/example.com/v1", "", nil, 200, []string{`"name":"widgets"`, `"shortNames":["wg"]`}},
		{"GET", "/apis", "", []string{aggregated}, 200, []string{`"resource":"widgets"`}},
		{"GET", "/openapi/v2", "", nil, 200, []string{`"com.example.v1.Widget"`, "A Widget is a test."}},
		{"GET", "/openapi/v3", "", nil, 200, []string{`apis/example.com/v1`}},
		{"GET", "/openapi/v3/apis/example.com/v1", "", nil, 200, []string{`"com.example.v1.Widget"`, `"minimum":1`}},
		{"POST", path, `{"metadata":{"name":"a"},"spec":{},"status":{"size":7},"more":1}`, nil, 201,
			[]string{`"apiVersion":"example.com/v1"`, `"kind":"Widget"`, `"spec":{"size":2}}`, `"uid"`, `"generation":1`}},
		{"POST", path, `{"metadata":{"name":"c"},"spec":{"size":0}}`, nil, 422,
			[]string{`spec.size: Invalid value: 0: spec.size in body should be greater than or equal to 1`}},
		{"POST", path, `{"metadata":{"name":"c"},"spec":{"size":10}}`, nil, 422, []string{`spec: Invalid value: too big`}},
		{"GET", "/apis/example.com/v1beta1/namespaces/demo/widgets/a", "", nil, 200, []string{`"apiVersion":"example.com/v1beta1"`}},
		{"GET", "/apis/example.com/v1alpha1/namespaces/demo/widgets/a", "", nil, 404, []string{"404 page not found"}},
		{"PATCH", path + "/a/status", `{"spec":{"size":9},"status":{"size":3}}`, []string{merge}, 200,
			[]string{`"spec":{"size":2},"status":{"size":3}`, `"generation":1`}},
		{"PATCH", path + "/a/scale", `{"spec":{"replicas":3}}`, []string{merge}, 200,
			[]string{`"spec":{"replicas":3},"status":{"replicas":3}`}},
		{"PUT", path + "/a", `{"metadata":{"name":"a"},"spec":{"size":3}}`, nil, 422, []string{"metadata.resourceVersion"}},
		{"POST", path + "?fieldValidation=Strict", `{"metadata":{"name":"b"},"other":1}`, nil, 400, []string{`unknown field \"other\"`}},
		{"POST", path, "k8s\x00", []string{"Content-Type: application/vnd.kubernetes.protobuf"}, 415,
			[]string{"accepted media types include: application/json, application/yaml"}},
		{"POST", path, `{"apiVersion":"example.com/v2","metadata":{"name":"b"}}`, nil, 400,
			[]string{"does not match the expected API version"}},
		{"PATCH", path + "/a", `{"spec":{"size":4}}`, []string{merge}, 200, []string{`"size":4`}},
		{"PATCH", path + "/a", `{}`, []string{"Content-Type: application/strategic-merge-patch+json"}, 415,
			[]string{"accepted media types"}},
		{"PATCH", path + "/a?fieldManager=one", part("x", "red"), []string{apply}, 200, []string{`"size":4`, `"name":"x"`}},
		{"PATCH", path + "/a?fieldManager=two", part("b", "blue"), []string{apply}, 200, []string{`"name":"x"`, `"name":"b"`}},
		{"PATCH", path + "/a?fieldManager=two", part("x", "blue"), []string{apply}, 409, []string{`.spec.parts[name=\"x\"].color`}},
		{"PATCH", path + "/a?fieldManager=two", "apiVersion: example.com/v1\nkind: Widget\nspec: {none: 1}", []string{apply}, 500,
			[]string{`.spec.none: field not declared in schema`}},
		{"GET", path + "/a", "", []string{table}, 200, []string{`"name":"Size"`, `"cells":["a",4]`}},
		{"GET", path + "/a", "", []string{proto}, 406, []string{"application/json, application/yaml"}},
		{"GET", path + "/a", "", []string{proto + ", application/json"}, 200, []string{`"size":4`}},
		{"GET", path + "/a", "", []string{proto + ";as=PartialObjectMetadata;v=v1;g=meta.k8s.io"}, 200, []string{"k8s\x00"}},
		{"GET", path, "", []string{"Accept: application/yaml"}, 200, []string{"kind: WidgetList", "size: 4"}},
		{"GET", path + "?fieldSelector=spec.size%3D3", "", nil, 200, []string{`"items":[]`}},
		{"GET", path + "?fieldSelector=metadata.name%3Da", "", nil, 200, []string{`"size":4`}},
	} {
		a := c.do(t, step.method, step.path, step.body, step.headers...)
		for _, want := range step.contains {
			if a.StatusCode != step.code || !strings.Contains(a.text, want) {
				t.Errorf("%s %s: %d, want %d and %q in\n%.1500s", step.method, step.path, a.StatusCode, step.code, want, a.text)
			}
		}
	}

	// kubectl apply chooses the type of its patches by this document.
	if a := c.do(t, "GET", "/openapi/v3/apis/example.com/v1", ""); strings.Contains(a.text, "application/strategic-merge-patch+json") {
		t.Error("OpenAPI offers strategic merge patches of custom resources")
	}

	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, c.url+path+"?watch=1", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := c.http(t, c.admin).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	if !lines.Scan() || !strings.Contains(lines.Text(), `"ADDED"`) || !strings.Contains(lines.Text(), `"size":4`) {
		t.Errorf("first event: %s, %v", lines.Text(), lines.Err())
	}
	if a := c.do(t, "DELETE", path+"/a", ""); a.StatusCode != http.StatusOK {
		t.Errorf("delete: %s", a.text)
	}
	for _, step := range []struct{ method, path, body string }{
		{"DELETE", definitions + "/widgets.example.com", ""},
		{"PATCH", definitions + "/widgets.example.com", `{"metadata":{"finalizers":null}}`},
	} {
		if a := c.do(t, step.method, step.path, step.body, merge); a.StatusCode != http.StatusOK {
			t.Fatalf("%s %s: %d %s, want 200", step.method, step.path, a.StatusCode, a.text)
		}
		if a := c.do(t, "POST", path, `{"metadata":{"name":"late"},"spec":{}}`); a.StatusCode < 400 {
			t.Errorf("created after %s: %s", step.method, a.text)
		}
	}
	for _, want := range []string{`"DELETED"`, `example.com/v1, Kind=Widget is no longer served`} {
		if !lines.Scan() || !strings.Contains(lines.Text(), want) {
			t.Errorf("event %s, %v, want %s", lines.Text(), lines.Err(), want)
		}
	}
	if lines.Scan() {
		t.Errorf("the watch did not end: %s", lines.Text())
	}
	absent("at last")
}
