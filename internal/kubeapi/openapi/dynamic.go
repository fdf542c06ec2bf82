package openapi

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
)

// kindModel returns the name of a kind's schema in OpenAPI. For a custom resource,
// it begins with the group in reverse order: com.example.v1.Widget.
func kindModel(k *api.Kind) string {
	if k.Schema == nil {
		return modelName(k.New())
	}
	parts := strings.Split(k.Group, ".")
	slices.Reverse(parts)
	return strings.Join(append(parts, k.Version, k.Kind), ".")
}

// dynamic adds the schema of a kind without a Go type.
func (s *shaper) dynamic(k *api.Kind, model string) {
	n := maps.Clone(k.Schema())
	if s.v2 && n[extPreserve] == true { // any property would make kubectl refuse the other fields
		s.out[model] = node{"type": "object", extGVK: gvkNodes(s.gvks[model])}
		return
	}
	if s.v2 {
		n = schemaV2(n)
	}
	properties, _ := n["properties"].(node)
	properties = maps.Clone(properties)
	if properties == nil {
		properties = node{}
	}
	types := metav1.TypeMeta{}.SwaggerDoc()
	meta := reflect.TypeFor[metav1.ObjectMeta]()
	s.model(meta)
	properties["apiVersion"] = node{"type": "string", "description": types["apiVersion"]}
	properties["kind"] = node{"type": "string", "description": types["kind"]}
	properties["metadata"] = s.described(node{"$ref": s.ref(metaName(meta))}, "Standard object's metadata.")
	n["properties"] = properties
	n["type"] = "object"
	n[extGVK] = gvkNodes(s.gvks[model])
	s.out[model] = n
}

// schemaV2 removes the parts of a schema that OpenAPI v2 or its clients cannot handle, as Kubernetes
// does. The affected values accept any type.
func schemaV2(n node) node {
	out := maps.Clone(n)
	for _, name := range []string{"anyOf", "oneOf", "allOf", "not", "nullable"} {
		delete(out, name)
	}
	if n["nullable"] == true || n[extPreserve] == true {
		delete(out, "properties")
		delete(out, "items")
	}
	_, items := out["items"]
	openObject := n["type"] == "object" && n[extPreserve] == true
	openArray := n["type"] == "array" && !items
	if n["nullable"] == true || openObject || openArray {
		delete(out, "type")
	}
	if properties, ok := out["properties"].(node); ok {
		fields := node{}
		required, _ := out["required"].([]any)
		for field, p := range properties {
			fields[field] = schemaV2(p.(node))
			if p.(node)["nullable"] == true {
				required = slices.DeleteFunc(slices.Clone(required), func(name any) bool { return name == field })
			}
		}
		out["properties"] = fields
		if len(required) > 0 {
			out["required"] = required
		} else {
			delete(out, "required")
		}
	}
	for _, name := range []string{"items", "additionalProperties"} {
		if inner, ok := out[name].(node); ok {
			out[name] = schemaV2(inner)
		}
	}
	return out
}
