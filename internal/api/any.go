package api

import (
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"strings"

	"google.golang.org/protobuf/types/known/anypb"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/wherry-project/wherry/client/wherryv1"

	"github.com/wherry-project/wherry/internal/base/safejson"
)

const typePrefix = "type.googleapis.com/"

// MessageName returns the full protobuf name of a Kubernetes type, such as k8s.io.api.core.v1.Pod:
// its Go package, with dots for slashes and underscores for hyphens, and its type name.
func MessageName(obj any) string {
	t := reflect.TypeOf(obj)
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return strings.ReplaceAll(strings.ReplaceAll(t.PkgPath(), "/", "."), "-", "_") + "." + t.Name()
}

// protoMarshaler is implemented by all Kubernetes types, including types that are not objects.
type protoMarshaler interface{ Marshal() ([]byte, error) }

// ToAny wraps a Kubernetes message in an Any.
func ToAny(message protoMarshaler) (*anypb.Any, error) {
	b, err := message.Marshal()
	if err != nil {
		return nil, fmt.Errorf("encode %T: %w", message, err)
	}
	return &anypb.Any{TypeUrl: typePrefix + MessageName(message), Value: b}, nil
}

// Any wraps a record. An object without a protobuf message of its own becomes a
// k8s.io.apimachinery.pkg.runtime.Unknown that holds its JSON.
func (k *Kind) Any(r *Record) (*anypb.Any, error) {
	if k.Schema == nil {
		return k.RecordAny(r), nil
	}
	obj, err := k.decode(r, r.Message())
	if err != nil {
		return nil, err
	}
	return unknownAny(obj)
}

// unknownAny wraps the JSON of an object.
func unknownAny(obj Object) (*anypb.Any, error) {
	b, err := json.Marshal(obj)
	if err != nil {
		return nil, fmt.Errorf("encode %T: %w", obj, err)
	}
	gvk := obj.GetObjectKind().GroupVersionKind()
	return ToAny(&runtime.Unknown{
		TypeMeta: runtime.TypeMeta{APIVersion: gvk.GroupVersion().String(), Kind: gvk.Kind}, Raw: b, ContentType: MediaJSON,
	})
}

// RecordAny wraps a record's message, with its resourceVersion, without decoding it. The kind must
// have a Go type.
func (k *Kind) RecordAny(r *Record) *anypb.Any {
	return &anypb.Any{TypeUrl: typePrefix + k.messageName(), Value: r.Message()}
}

// ValueAny wraps an object of a response.
func (t *Kinds) ValueAny(v Value) (*anypb.Any, error) {
	if v.Record != nil {
		k, ok := t.ByKey(v.Record.Resource)
		if !ok {
			return nil, fmt.Errorf("encode %s: kind is not served", v.Record.Key)
		}
		return k.Any(v.Record)
	}
	return ObjectAny(v.Object)
}

// ObjectAny wraps an object. Its apiVersion and kind must be set.
func ObjectAny(obj runtime.Object) (*anypb.Any, error) {
	if d, ok := obj.(*Dynamic); ok {
		return unknownAny(d)
	}
	m, ok := obj.(protoMarshaler)
	if !ok {
		return nil, fmt.Errorf("encode %T: it has no protobuf encoding", obj)
	}
	return ToAny(m)
}

// ProtobufObject wraps an Any for a message of wherry.v1.Resources.
func ProtobufObject(a *anypb.Any) *wherryv1.Object {
	return &wherryv1.Object{Content: &wherryv1.Object_Protobuf{Protobuf: a}}
}

// FromAny unwraps an Any into a message of a known type. It does not limit lists, because nodes must read every stored object.
func FromAny(a *anypb.Any, into protoUnmarshaler) error { return fromAny(a, into, math.MaxInt) }

func fromAny(a *anypb.Any, into protoUnmarshaler, maxItems int) error {
	want := typePrefix + MessageName(into)
	if a == nil || a.TypeUrl != want {
		return fmt.Errorf("want %s, got %q", want, a.GetTypeUrl())
	}
	if err := unmarshalMessage(a.Value, into, maxItems); err != nil {
		return fmt.Errorf("decode %s: %w", want, err)
	}
	return nil
}

// ObjectOf unwraps an object of any served kind, or the body of a subresource, and sets its
// apiVersion and kind.
func (t *Kinds) ObjectOf(a *anypb.Any) (Object, error) {
	name := strings.TrimPrefix(a.GetTypeUrl(), typePrefix)
	if k, ok := t.byMessage[name]; ok {
		return unwrap(a, k.New(), k.GVK())
	}
	if IsCustom(a) {
		obj, _, err := t.CustomOf(a, ValidateIgnore)
		return obj, err
	}
	for _, gvk := range bodyKinds() {
		if obj, ok := t.NewBody(gvk); ok && MessageName(obj) == name {
			return unwrap(a, obj, gvk)
		}
	}
	return nil, fmt.Errorf("%q is not a kind that is served", a.GetTypeUrl())
}

// IsCustom reports whether an Any holds the JSON of an object without a Go type.
func IsCustom(a *anypb.Any) bool {
	return strings.TrimPrefix(a.GetTypeUrl(), typePrefix) == MessageName(&runtime.Unknown{})
}

// CustomOf unwraps the JSON of an object without a Go type. It treats unknown fields like DecodeJSON.
func (t *Kinds) CustomOf(a *anypb.Any, validation string) (Object, []string, error) {
	var u runtime.Unknown
	if err := FromAny(a, &u); err != nil {
		return nil, nil, err
	}
	gvk := schema.FromAPIVersionAndKind(u.APIVersion, u.Kind)
	k, ok := t.ByGVK(gvk)
	if !ok || k.Schema == nil {
		return nil, nil, fmt.Errorf("%s is not a custom resource that is served", gvk)
	}
	isJSON := u.ContentType == "" || u.ContentType == MediaJSON
	if u.ContentEncoding != "" || !isJSON {
		return nil, nil, fmt.Errorf("expected %s, got %q with encoding %q", MediaJSON, u.ContentType, u.ContentEncoding)
	}
	obj := k.New()
	warnings, err := DecodeJSON(u.Raw, gvk, obj, validation)
	return obj, warnings, err
}

func unwrap(a *anypb.Any, obj Object, gvk schema.GroupVersionKind) (Object, error) {
	if err := fromAny(a, obj, safejson.MaxItems); err != nil {
		return nil, err
	}
	obj.GetObjectKind().SetGroupVersionKind(gvk)
	return obj, nil
}

// bodyKinds returns the kinds of subresource bodies that NewBody knows.
func bodyKinds() []schema.GroupVersionKind {
	return []schema.GroupVersionKind{
		{Group: "autoscaling", Version: "v1", Kind: "Scale"},
		{Version: "v1", Kind: "Binding"},
		{Group: "policy", Version: "v1", Kind: "Eviction"},
		{Group: "authentication.k8s.io", Version: "v1", Kind: "TokenRequest"},
	}
}
