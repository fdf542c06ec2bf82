package patch

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/kube-openapi/pkg/schemaconv"
	"k8s.io/kube-openapi/pkg/validation/spec"
	smdschema "sigs.k8s.io/structured-merge-diff/v6/schema"
	"sigs.k8s.io/structured-merge-diff/v6/typed"

	"github.com/wherry-project/wherry/internal/api"
)

const (
	metaTypes  = "io.k8s.apimachinery.pkg.apis.meta.v1."
	objectMeta = metaTypes + "ObjectMeta"
)

// dynamicTypes converts objects without a Go type, by the schemas of their kind's
// versions.
type dynamicTypes struct {
	managedfields.TypeConverter
	parser *typed.Parser
}

// newDynamicTypes returns the types of all versions of a kind. builtIn has the
// types of their metadata.
func newDynamicTypes(versions []*api.Kind, builtIn *smdschema.Schema) (managedfields.TypeConverter, error) {
	models := map[string]*spec.Schema{}
	for _, k := range versions {
		n := maps.Clone(k.Schema())
		properties := map[string]any{}
		if p, ok := n["properties"].(map[string]any); ok {
			properties = maps.Clone(p)
		}
		properties["apiVersion"] = map[string]any{"type": "string"}
		properties["kind"] = map[string]any{"type": "string"}
		properties["metadata"] = map[string]any{"$ref": "#/components/schemas/" + objectMeta}
		n["properties"] = properties
		b, err := json.Marshal(n)
		if err != nil {
			return nil, fmt.Errorf("encode the schema of %s: %w", k.GVK(), err)
		}
		model := &spec.Schema{}
		if err := json.Unmarshal(b, model); err != nil {
			return nil, fmt.Errorf("read the schema of %s: %w", k.GVK(), err)
		}
		models[k.GVK().String()] = model
	}
	custom, err := schemaconv.ToSchemaFromOpenAPI(models, false)
	if err != nil {
		return nil, fmt.Errorf("convert the schema of %s: %w", versions[0].GVK(), err)
	}
	t := dynamicTypes{managedfields.NewDeducedTypeConverter(), &typed.Parser{}}
	t.parser.Schema.Types = custom.Types
	for _, def := range builtIn.Types {
		if strings.HasPrefix(def.Name, metaTypes) {
			t.parser.Schema.Types = append(t.parser.Schema.Types, def)
		}
	}
	return t, nil
}

// ObjectToTyped implements managedfields.TypeConverter.
func (t dynamicTypes) ObjectToTyped(obj runtime.Object, opts ...typed.ValidationOptions) (*typed.TypedValue, error) {
	var content map[string]any
	switch o := obj.(type) {
	case *api.Dynamic:
		var err error
		if content, err = o.Map(); err != nil {
			return nil, err
		}
	case *unstructured.Unstructured:
		content = o.Object
	default:
		return nil, fmt.Errorf("%T is not a dynamic object", obj)
	}
	typ := t.parser.Type(obj.GetObjectKind().GroupVersionKind().String())
	if !typ.IsValid() {
		return nil, runtime.NewNotRegisteredErrForKind("wherry", obj.GetObjectKind().GroupVersionKind())
	}
	if err := checkPaths(typ, content); err != nil {
		return nil, err
	}
	return firstErrors(typ.FromUnstructured(content, opts...))
}

// dynamicOf converts decoded JSON to an object of a dynamic kind. Encoding it
// again turns all whole numbers into integers, as when a client sends them.
func dynamicOf(k *api.Kind, u *unstructured.Unstructured) (api.Object, error) {
	b, err := json.Marshal(u.Object)
	if err != nil {
		return nil, err
	}
	obj := k.New()
	_, err = api.DecodeJSON(b, k.GVK(), obj, api.ValidateIgnore)
	return obj, err
}
