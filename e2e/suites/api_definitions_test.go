package suites

import (
	"encoding/json"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"sigs.k8s.io/yaml"
)

// TestLikeUpstream sends the same definitions and custom resources to Wherry and to Kubernetes'
// apiextensions-apiserver, and compares the responses: objects, managed fields, warnings and errors.
func TestLikeUpstream(t *testing.T) {
	p := withUpstream(t)
	t.Run("invalid definitions", p.invalidDefinitions)
	t.Run("life of an object", p.lifeOfAnObject)
	for _, project := range []string{"argo-cd", "cert-manager", "cloudnative-pg", "gateway-api", "prometheus-operator"} {
		t.Run(project, func(t *testing.T) { p.project(t, project) })
	}
}

// project installs all definitions of a project, and creates objects that are generated from their schemas.
func (p serverPair) project(t *testing.T, name string) {
	files, err := filepath.Glob(operatorFile(t, "definitions", name, "*.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	var requests []request
	for _, file := range files {
		manifest, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		var crd apiextensionsv1.CustomResourceDefinition
		if err := yaml.Unmarshal(manifest, &crd); err != nil {
			t.Fatal(err)
		}
		p.define(t, crd.Name, string(manifest))
		for _, v := range crd.Spec.Versions {
			if v.Served {
				requests = append(requests, samples(t, crd.Spec, v)...)
			}
		}
	}
	codes := map[int]int{}
	for _, r := range requests {
		codes[p.compare(t, r)]++
	}
	t.Logf("%d definitions; objects by status code: %v", len(files), codes)
	if codes[http.StatusCreated] == 0 || codes[http.StatusUnprocessableEntity] == 0 {
		t.Error("want both valid and invalid objects")
	}
}

// samples returns requests for objects of one version, with more and more optional fields. They are the same in
// every run.
func samples(t *testing.T, crd apiextensionsv1.CustomResourceDefinitionSpec, v apiextensionsv1.CustomResourceDefinitionVersion) []request {
	path := "/apis/" + crd.Group + "/" + v.Name + "/"
	if crd.Scope == apiextensionsv1.NamespaceScoped {
		path += "namespaces/default/"
	}
	var out []request
	for i := range 20 {
		g := generator{rand.New(rand.NewPCG(uint64(i), 0)), float64(i) / 80}
		body, err := json.Marshal(map[string]any{
			"apiVersion": crd.Group + "/" + v.Name, "kind": crd.Names.Kind, "metadata": map[string]any{"name": "a"},
			"spec": g.value(v.Schema.OpenAPIV3Schema.Properties["spec"]), "status": g.value(v.Schema.OpenAPIV3Schema.Properties["status"]),
		})
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, request{"POST", path + crd.Names.Plural + "?dryRun=All", "json", string(body)})
	}
	return out
}

// generator makes values that mostly follow a schema, with some nulls, wrong types and unknown fields.
type generator struct {
	*rand.Rand
	optional float64 // the probability of an optional field
}

func (g generator) value(s apiextensionsv1.JSONSchemaProps) any {
	switch {
	case g.IntN(40) == 0:
		return []any{nil, nil, -1.5, ""}[g.IntN(4)]
	case len(s.Enum) > 0:
		return s.Enum[g.IntN(len(s.Enum))]
	case s.Type == "string":
		return "text"
	case s.Type == "boolean":
		return g.IntN(2) == 0
	case s.Type == "array":
		return []any{g.value(*s.Items.Schema)}
	case s.Type != "object":
		return 1 + g.IntN(9)
	}
	obj := map[string]any{}
	for _, name := range slices.Sorted(maps.Keys(s.Properties)) {
		if slices.Contains(s.Required, name) || g.Float64() < g.optional {
			obj[name] = g.value(s.Properties[name])
		}
	}
	if g.IntN(5) == 0 {
		obj["unknown"] = "text"
	}
	return obj
}

const gadgets = `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gadgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: gadgets, kind: Gadget}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}, scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}
    additionalPrinterColumns: [{name: Size, type: integer, jsonPath: .spec.size}, {name: Parts, type: string, jsonPath: .spec.parts}]
    selectableFields: [{jsonPath: .spec.color}]
    schema: {openAPIV3Schema: {type: object, properties: {
      status: {type: object, properties: {size: {type: integer}, phase: {type: string, default: New}}},
      spec: {type: object, properties: {
        size: {type: integer, maximum: 9, default: 2},
        color: {type: string, maxLength: 20},
        id: {type: string, x-kubernetes-validations: [{rule: self == oldSelf, reason: FieldValueForbidden}]},
        inner: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true},
        parts: {type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [name], items: {
          type: object, required: [name], properties: {name: {type: string}, count: {type: integer, default: 1}}}}}}}}}
`

func (p serverPair) invalidDefinitions(t *testing.T) {
	for _, change := range [][2]string{
		{"name: gadgets.", "name: other."}, {"example.com", "example.k8s.io"},
		{"Namespaced", "Global"}, {"kind: Gadget", "kind: 9g"}, {"storage: true", "storage: false"}, {"name: v1", "name: V_1"},
		{"specReplicasPath: .spec", "specReplicasPath: .status"}, {".spec.color", ".spec.parts"}, {"default: 2", "default: 10"},
		{"color: {type: string,", "color: {"}, {"maxLength: 20", `pattern: "("`},
		{"self == oldSelf", "self > 1"}, {"self == oldSelf", "self.contains(self)"}, {"keys: [name]", "keys: [other]"},
		{"  scope:", "  conversion: {strategy: Webhook}\n  scope:"}, {"  scope:", "  preserveUnknownFields: true\n  scope:"},
	} {
		r := request{"POST", definitionsPath + "?dryRun=All", "yaml", strings.ReplaceAll(gadgets, change[0], change[1])}
		if code := p.compare(t, r); code != http.StatusUnprocessableEntity {
			t.Errorf("with %q: status %d", change[1], code)
		}
	}
}

func (p serverPair) lifeOfAnObject(t *testing.T) {
	p.define(t, "gadgets.example.com", gadgets)
	const (
		all, merge, apply = "/apis/example.com/v1/namespaces/default/gadgets", "merge-patch+json", "apply-patch+yaml"
		gadget            = "apiVersion: example.com/v1\nkind: Gadget\nmetadata: {name: a}\n"
	)
	for _, r := range []request{
		{"POST", all, "yaml", gadget + "spec: {size: 10, parts: [{name: p}, {name: p}], inner: {kind: Pod}}"},
		{"POST", all, "yaml", strings.Replace(gadget, "name: a", "name: A, labels: {a b: c}", 1)},
		{"POST", all + "?fieldValidation=Strict", "yaml", gadget + "spec: {other: 1}"},
		{"POST", all, "yaml", gadget + "spec: {color: purple, id: one, inner: {apiVersion: v1, kind: Pod, metadata: {x: 1}}}\nstatus: {}"},
		{"POST", all, "yaml", gadget},
		{"PUT", all + "/a", "yaml", gadget},
		{"GET", all + "?fieldSelector=spec.id%3Done", "json", ""},
		{"GET", all + "/a", "json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io", ""},
		{"PATCH", all + "/a", merge, `{"spec": {"id": "two"}}`},
		{"PATCH", all + "/a", merge, `{"spec": {"size": null, "other": 1}, "metadata": {"finalizers": ["plain"]}}`},
		{"PATCH", all + "/a/status", merge, `{"spec": {"size": 5}, "status": {"size": 1}, "metadata": {"labels": {"a": "b"}}}`},
		{"PATCH", all + "/a/status", merge, `{"status": {"size": "big"}}`},
		{"PATCH", all + "/a/scale?fieldManager=scaler", merge, `{"spec": {"replicas": 3}}`},
		{"PATCH", all + "/a/scale", merge, `{"spec": {"replicas": 10}}`},
		{"PATCH", all + "/a?fieldManager=one", apply, gadget + "spec: {parts: [{name: p, count: 2}]}"},
		{"PATCH", all + "/a?fieldManager=two", apply, gadget + "spec: {parts: [{name: p, count: 3}]}"},
		{"PATCH", all + "/a?fieldManager=two", apply, gadget + "spec: {parts: [{name: q}]}\nstatus: {size: 7}"},
		{"PATCH", all + "/a?fieldManager=one&force=true", apply, gadget + "spec: {size: 4}"},
		{"PATCH", all + "/a/status?fieldManager=one", apply, gadget + "spec: {size: 5}\nstatus: {size: 1}"},
		{"GET", all + "?includeObject=None&fieldSelector=spec.color%3Dpurple", "json;as=Table;v=v1;g=meta.k8s.io", ""},
	} {
		p.compare(t, r)
	}

	// With a stricter schema, the color is invalid but may stay.
	p.await(t, request{"PATCH", definitionsPath + "/gadgets.example.com", "json-patch+json", `[{"op": "replace", "value": 3,
		"path": "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/color/maxLength"},
		{"op": "add", "value": [{"rule": "self != 'purple'", "message": "not purple"}],
		"path": "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/color/x-kubernetes-validations"}]`}, "maxLength:3")
	p.await(t, request{"PATCH", all + "/a?dryRun=All", merge, `{"spec": {"color": "orange"}}`}, "Too long")
	p.compare(t, request{"PATCH", all + "/a", merge, `{"spec": {"size": 6}}`})

	// Remove the rule: Kubernetes would also add its warning to an error, which Wherry does not.
	p.await(t, request{"PATCH", definitionsPath + "/gadgets.example.com", "json-patch+json", `[{"op": "replace",
		"path": "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/color", "value": {"type": "string", "maxLength": 2}}]`},
		"maxLength:2")
	p.await(t, request{"PATCH", all + "/a?dryRun=All", merge, `{"spec": {"color": "red"}}`}, "Too long")
	for _, r := range []request{
		{"DELETE", all + "/a", "json", ""},
		{"PATCH", all + "/a", merge, `{"metadata": {"finalizers": ["plain", "example.com/late"]}}`},
		{"PATCH", all + "/a", merge, `{"metadata": {"finalizers": null}}`},
		{"GET", all + "/a", "json", ""},
	} {
		p.compare(t, r)
	}
}
