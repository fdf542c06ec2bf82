package customresource

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/runtime"
	apiversion "k8s.io/apimachinery/pkg/version"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/cache"
)

// version is one version of a custom resource.
type version struct {
	name string
	// definition is the present record of the definition. The schema is decoded from it on demand.
	definition *atomic.Pointer[api.Record]
	schemas    *schemas
	kind       *api.Kind
	scale      *apiextensionsv1.CustomResourceSubresourceScale
	columns    paths
	selectable paths
}

// kindsOf returns the kinds of a definition whose names were accepted: the served versions and the
// storage version.
func kindsOf(
	crd *apiextensionsv1.CustomResourceDefinition, record *atomic.Pointer[api.Record], all *schemas, hooks *webhook.Client,
) (out []*version) {
	var stored *version
	for i := range crd.Spec.Versions {
		if v := &crd.Spec.Versions[i]; v.Storage || v.Served {
			out = append(out, newVersion(crd, v, record, all))
			if v.Storage {
				stored = out[len(out)-1]
			}
		}
	}
	c := &converter{hooks: hooks}
	if by := crd.Spec.Conversion; by != nil && by.Strategy == apiextensionsv1.WebhookConverter {
		c.by = by.Webhook
	}
	for _, v := range out {
		if c.by != nil {
			v.kind.Upgrade = func(obj api.Object) (api.Object, error) {
				converted, err := c.convert(context.Background(), []api.Object{obj}, v)
				if err != nil {
					return nil, err
				}
				return converted[0], nil
			}
		}
		if v != stored {
			v.kind.As = &api.Conversion{
				Of: v.kind.GVK().GroupKind(),
				ToStored: func(ctx context.Context, objs []api.Object) ([]api.Object, error) {
					return c.convert(ctx, objs, stored)
				},
				FromStored: func(ctx context.Context, objs []api.Object) ([]api.Object, error) { return c.convert(ctx, objs, v) },
			}
		}
	}
	return out
}

// Preview returns the kinds that a definition will have once it is stored and established, for checking objects against
// its schemas. record is the definition's encoding.
func Preview(crd *apiextensionsv1.CustomResourceDefinition, record *api.Record) (kinds []*api.Kind) {
	accepted := *crd
	accepted.Status.AcceptedNames = crd.Spec.Names
	definition := &atomic.Pointer[api.Record]{}
	definition.Store(record)
	compiled := cache.New[*version, *schema](schemaBytes)
	for i := range crd.Spec.Versions {
		kinds = append(kinds, newVersion(&accepted, &crd.Spec.Versions[i], definition, compiled).kind)
	}
	return kinds
}

func newVersion(crd *apiextensionsv1.CustomResourceDefinition, v *apiextensionsv1.CustomResourceDefinitionVersion,
	record *atomic.Pointer[api.Record], all *schemas,
) *version {
	names := crd.Status.AcceptedNames
	out := &version{name: v.Name, definition: record, schemas: all}
	k := &api.Kind{
		Group: crd.Spec.Group, Version: v.Name, Kind: names.Kind, ListKind: names.ListKind,
		Resource: names.Plural, Singular: names.Singular, ShortNames: names.ShortNames, Categories: names.Categories,
		Namespaced: crd.Spec.Scope == apiextensionsv1.NamespaceScoped,
		Verbs:      api.AllVerbs(), Unserved: !v.Served, NeedsRevision: true,
		New:     func() api.Object { return &api.Dynamic{Schema: out} },
		Schema:  out.openAPI,
		Default: out.setDefaults, OnDecode: out.read, SpecOf: everything,
		ValidateCreate: out.create, ValidateUpdate: out.update,
		Columns: columns(v), Cells: out.cells,
		FieldNames: fieldNames(v), Warn: finalizerWarnings,
	}
	out.kind = k
	if crd.DeletionTimestamp != nil {
		k.Verbs = slices.DeleteFunc(k.Verbs, func(verb string) bool { return verb == "create" })
	}
	for _, c := range v.AdditionalPrinterColumns {
		out.columns.texts = append(out.columns.texts, c.JSONPath)
	}
	for _, f := range v.SelectableFields {
		out.selectable.texts = append(out.selectable.texts, f.JSONPath)
	}
	if len(k.FieldNames) > 0 {
		k.Fields = out.fields
	}
	if v.Deprecated {
		k.Deprecated = deprecation(crd, v)
	}
	if s := v.Subresources; s != nil && s.Status != nil {
		k.Subresources = append(k.Subresources, api.StatusOnly()...)
		k.StatusKeepsMeta = true
		k.OnCreate = clearStatus
		k.OnUpdate = keepStatus
		k.OnStatus = onlyStatus
		k.SpecOf = withoutStatus
		k.ValidateStatus = out.updateStatus
	}
	if s := v.Subresources; s != nil && s.Scale != nil {
		out.scale = s.Scale
		k.Subresources = append(k.Subresources, api.Subresource{
			Name: "scale", Group: "autoscaling", Version: "v1", Kind: "Scale", Verbs: []string{"get", "patch", "update"},
			New: func() runtime.Object { return &autoscalingv1.Scale{} },
		})
		k.Scale = &api.Scale{Get: out.getScale, Set: out.setScale, Path: parts(s.Scale.SpecReplicasPath), Lacks: out.lacksReplicas}
	}
	return out
}

// properties returns the schema in the definition.
func (v *version) properties() (*apiextensionsv1.JSONSchemaProps, error) {
	crd := &apiextensionsv1.CustomResourceDefinition{}
	if err := crd.Unmarshal(v.definition.Load().Full()); err != nil {
		return nil, fmt.Errorf("decode the definition of %s: %w", v.kind.GVK(), err)
	}
	for _, other := range crd.Spec.Versions {
		if other.Name == v.name && other.Schema != nil && other.Schema.OpenAPIV3Schema != nil {
			return other.Schema.OpenAPIV3Schema, nil
		}
	}
	return nil, fmt.Errorf("the definition of %s has no schema", v.kind.GVK())
}

// openAPI implements api.Kind.Schema.
func (v *version) openAPI() map[string]any {
	out := map[string]any{}
	props, err := v.properties()
	if err == nil {
		var b []byte
		if b, err = json.Marshal(props); err == nil {
			err = json.Unmarshal(b, &out)
		}
	}
	if err != nil { // an update of the definition has just removed this version
		return map[string]any{"type": "object", "x-kubernetes-preserve-unknown-fields": true}
	}
	describeEmbedded(out)
	return out
}

// describeEmbedded adds apiVersion, kind and metadata to the schemas of embedded objects.
func describeEmbedded(schema map[string]any) {
	properties, _ := schema["properties"].(map[string]any)
	for _, p := range properties {
		describeEmbedded(p.(map[string]any))
	}
	for _, name := range []string{"items", "additionalProperties"} {
		if inner, ok := schema[name].(map[string]any); ok {
			describeEmbedded(inner)
		}
	}
	if schema["x-kubernetes-embedded-resource"] != true {
		return
	}
	if properties == nil {
		properties = map[string]any{}
		schema["properties"] = properties
	}
	properties["apiVersion"] = map[string]any{"type": "string"}
	properties["kind"] = map[string]any{"type": "string"}
	properties["metadata"] = map[string]any{"type": "object", "x-kubernetes-preserve-unknown-fields": true}
}

// deprecation returns the warning about a deprecated version.
func deprecation(crd *apiextensionsv1.CustomResourceDefinition, v *apiextensionsv1.CustomResourceDefinitionVersion) string {
	if v.DeprecationWarning != nil {
		return *v.DeprecationWarning
	}
	text := fmt.Sprintf("%s/%s %s is deprecated", crd.Spec.Group, v.Name, crd.Spec.Names.Kind)
	newest := ""
	for _, o := range crd.Spec.Versions {
		newerThanBest := apiversion.CompareKubeAwareVersionStrings(cmp.Or(newest, v.Name), o.Name) < 0
		if o.Served && !o.Deprecated && newerThanBest {
			newest = o.Name
		}
	}
	if newest == "" {
		return text
	}
	return fmt.Sprintf("%s; use %s/%s %s", text, crd.Spec.Group, newest, crd.Spec.Names.Kind)
}

// finalizerWarnings warns about new finalizers without a domain prefix, which may collide.
func finalizerWarnings(obj, old api.Object) []string {
	var out []string
	for _, f := range obj.GetFinalizers() {
		isNew := old == nil || !slices.Contains(old.GetFinalizers(), f)
		if !isNew || strings.Contains(f, "/") || api.StandardFinalizer(f) {
			continue
		}
		advice := "prefer a domain-qualified finalizer name to avoid accidental conflicts with other finalizer writers"
		if strings.Contains(f, ".") {
			advice = "prefer a domain-qualified finalizer name including a path (/) to avoid accidental conflicts with other finalizer " +
				"writers"
		}
		out = append(out, fmt.Sprintf("metadata.finalizers: %q: %s", f, advice))
	}
	return out
}

// getScale implements api.Scale.Get. Validation has ensured the types.
func (v *version) getScale(obj api.Object) (spec autoscalingv1.ScaleSpec, status autoscalingv1.ScaleStatus) {
	content := obj.(*api.Dynamic).Content
	wanted, _ := valueAt[int64](content, parts(v.scale.SpecReplicasPath))
	has, _ := valueAt[int64](content, parts(v.scale.StatusReplicasPath))
	if p := v.scale.LabelSelectorPath; p != nil {
		status.Selector, _ = valueAt[string](content, parts(*p))
	}
	spec.Replicas = int32(wanted)
	status.Replicas = int32(has)
	return spec, status
}

// lacksReplicas implements api.Scale.Lacks.
func (v *version) lacksReplicas(obj api.Object) bool {
	wanted, err := valueAt[any](obj.(*api.Dynamic).Content, parts(v.scale.SpecReplicasPath))
	return err != nil || wanted == nil
}

// setScale implements api.Scale.Set.
func (v *version) setScale(obj api.Object, replicas int32) {
	d := obj.(*api.Dynamic)
	if d.Content == nil {
		d.Content = map[string]any{}
	}
	path := parts(v.scale.SpecReplicasPath)
	at := d.Content
	for _, name := range path[:len(path)-1] {
		next, ok := at[name].(map[string]any)
		if !ok {
			next = map[string]any{}
			at[name] = next
		}
		at = next
	}
	at[path[len(path)-1]] = int64(replicas)
}
