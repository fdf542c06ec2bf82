package patch

import (
	_ "embed"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/managedfields"
	smdschema "sigs.k8s.io/structured-merge-diff/v6/schema"
	"sigs.k8s.io/structured-merge-diff/v6/typed"
	"sigs.k8s.io/structured-merge-diff/v6/value"

	"github.com/wherry-project/wherry/internal/api"
)

// applySchema describes how the fields of the served kinds are merged. It is an
// extract of client-go's schema: importing that package would add the types of
// every API group and 12 MB to the program. To update it, run
// go test ./internal/apiserver/patch -run Schema -update
//
//go:embed schema.yaml
var applySchema string

// parseSchema parses applySchema on its first call. The result is shared and read-only.
var parseSchema = sync.OnceValue(func() *typed.Parser {
	defer debug.FreeOSMemory() // parsing produces much garbage
	parser, err := typed.NewParser(typed.YAMLObject(applySchema))
	if err != nil {
		panic(fmt.Sprintf("the embedded schema is invalid: %v", err))
	}
	return parser
})

// Topology describes how server-side apply merges a list or map.
type Topology struct {
	List      string   // atomic, set or map; empty for other values
	Keys      []string // the keys of a list of type map; shared and read-only
	AtomicMap bool
}

// TopologyOf returns the topology of a field of a built-in type, such as io.k8s.api.core.v1.PodSpec, or of the type itself
// if field is empty. The result is zero for unknown types and fields.
func TopologyOf(model, field string) Topology {
	def, ok := parseSchema().Schema.FindNamedType(model)
	if !ok || def.Map == nil {
		return Topology{}
	}
	if field == "" {
		return Topology{AtomicMap: def.Map.ElementRelationship == smdschema.Atomic && len(def.Map.Fields) > 0}
	}
	i := slices.IndexFunc(def.Map.Fields, func(f smdschema.StructField) bool { return f.Name == field }) // FindField retains an index
	if i < 0 {
		return Topology{}
	}
	switch t := def.Map.Fields[i].Type.Inlined; {
	case t.List == nil:
		return Topology{AtomicMap: t.Map != nil && t.Map.ElementRelationship == smdschema.Atomic}
	case t.List.ElementRelationship == smdschema.Atomic:
		return Topology{List: "atomic"}
	case len(t.List.Keys) > 0:
		return Topology{List: "map", Keys: t.List.Keys}
	}
	return Topology{List: "set"}
}

// loadTypes finds the built-in kinds in the schema.
func loadTypes(kinds *api.Kinds) builtInTypes {
	scheme := runtime.NewScheme()
	for _, k := range kinds.All() {
		if k.Schema != nil {
			continue
		}
		scheme.AddKnownTypeWithName(k.GVK(), k.New())
	}
	parser := parseSchema()
	types := mixedTypes{
		all:           &parser.Schema,
		TypeConverter: managedfields.NewSchemeTypeConverter(scheme, parser),
		deduced:       managedfields.NewDeducedTypeConverter(), known: map[schema.GroupVersionKind]typed.ParseableType{},
	}
	for _, k := range kinds.All() {
		if name, err := scheme.ToOpenAPIDefinitionName(k.GVK()); err == nil && parser.Type(name).IsValid() {
			types.known[k.GVK()] = parser.Type(name)
		}
	}
	return types
}

// builtInTypes are the types of the kinds with a Go type.
type builtInTypes interface {
	managedfields.TypeConverter
	// schema returns all types of the schema.
	schema() *smdschema.Schema
}

// mixedTypes uses the schema for known kinds and deduces the structure of other
// objects: client-go has no schema for the kinds that describe other APIs.
type mixedTypes struct {
	all *smdschema.Schema
	managedfields.TypeConverter
	deduced managedfields.TypeConverter
	known   map[schema.GroupVersionKind]typed.ParseableType
}

func (t mixedTypes) schema() *smdschema.Schema { return t.all }

// ObjectToTyped implements managedfields.TypeConverter.
func (t mixedTypes) ObjectToTyped(obj runtime.Object, opts ...typed.ValidationOptions) (*typed.TypedValue, error) {
	known, ok := t.known[obj.GetObjectKind().GroupVersionKind()]
	if !ok {
		return t.deduced.ObjectToTyped(obj, opts...)
	}
	u, maps := obj.(*unstructured.Unstructured)
	if maps {
		if err := checkPaths(known, u.Object); err != nil {
			return nil, err
		}
	}
	if maps || !slices.Contains(opts, typed.AllowDuplicates) {
		return firstErrors(t.TypeConverter.ObjectToTyped(obj, opts...))
	}
	// An object with a Go type always matches its schema. The check, which takes a
	// third of the time spent on managed fields in a write, is therefore skipped.
	v, err := value.NewValueReflect(obj)
	if err != nil {
		return nil, err
	}
	//nolint:staticcheck // deprecated since checks are cheap, which they are not here
	return typed.AsTypedUnvalidated(v, known.Schema, known.TypeRef), nil
}
