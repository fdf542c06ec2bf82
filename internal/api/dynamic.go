package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"

	"google.golang.org/protobuf/encoding/protowire"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	kjson "sigs.k8s.io/json"

	"github.com/wherry-project/wherry/internal/base/safejson"
)

// Dynamic is an object of a kind without a Go type, such as a custom resource.
//
// Its stored message has the metadata in field 1, like that of every other kind, the JSON of Content
// in field 2, and the version of the kind in field 3. So code that needs only a record's metadata
// works for all kinds, and objects that were stored in a former storage version can be recognized.
type Dynamic struct {
	metav1.TypeMeta
	metav1.ObjectMeta
	// Schema removes unknown fields when the object is decoded from JSON. If it is nil, any field is
	// kept. Decoding clears it, so that objects are plain data and can be compared.
	Schema Pruner
	// Content holds all fields except apiVersion, kind and metadata.
	Content map[string]any
}

// Pruner knows the fields of a dynamic kind.
type Pruner interface {
	// Prune removes the fields that the schema does not have, and returns their paths.
	Prune(content map[string]any) (removed []string, err error)
}

// The fields of the stored message.
const (
	contentField = 2
	versionField = 3
)

// Marshal implements Object.
func (d *Dynamic) Marshal() ([]byte, error) {
	meta, err := d.ObjectMeta.Marshal()
	if err != nil {
		return nil, err
	}
	content, err := json.Marshal(d.Content)
	if err != nil {
		return nil, err
	}
	out := protowire.AppendBytes(protowire.AppendTag(nil, metadataField, protowire.BytesType), meta)
	out = protowire.AppendBytes(protowire.AppendTag(out, contentField, protowire.BytesType), content)
	return protowire.AppendString(protowire.AppendTag(out, versionField, protowire.BytesType), d.GroupVersionKind().Version), nil
}

// Unmarshal implements Object. Like other protobuf decoders, it merges repeated metadata. It sets
// APIVersion to the version in which the object was stored, without the group.
func (d *Dynamic) Unmarshal(b []byte) error {
	d.Schema = nil
	for len(b) > 0 {
		num, typ, n := protowire.ConsumeTag(b)
		if n < 0 {
			return protowire.ParseError(n)
		}
		m := protowire.ConsumeFieldValue(num, typ, b[n:])
		if m < 0 {
			return protowire.ParseError(m)
		}
		if typ == protowire.BytesType {
			value, _ := protowire.ConsumeBytes(b[n:])
			var err error
			switch num {
			case metadataField:
				err = d.ObjectMeta.Unmarshal(value)
			case contentField:
				err = kjson.UnmarshalCaseSensitivePreserveInts(value, &d.Content)
			case versionField:
				d.APIVersion = string(value)
			}
			if err != nil {
				return err
			}
		}
		b = b[n+m:]
	}
	return nil
}

// Size implements Object.
func (d *Dynamic) Size() int {
	b, err := d.Marshal()
	if err != nil {
		return 0
	}
	return len(b)
}

// DeepCopyObject implements runtime.Object.
func (d *Dynamic) DeepCopyObject() runtime.Object {
	return &Dynamic{TypeMeta: d.TypeMeta, ObjectMeta: *d.ObjectMeta.DeepCopy(), Schema: d.Schema, Content: runtime.DeepCopyJSON(d.Content)}
}

// Map returns the whole object as decoded JSON. It shares Content's values with the object.
func (d *Dynamic) Map() (map[string]any, error) {
	meta, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&d.ObjectMeta)
	if err != nil {
		return nil, fmt.Errorf("convert metadata: %w", err)
	}
	out := maps.Clone(d.Content)
	if out == nil {
		out = map[string]any{}
	}
	out["apiVersion"] = d.APIVersion
	out["kind"] = d.Kind
	out["metadata"] = meta
	return out, nil
}

// SetMap sets the object from decoded JSON, and retains references into all. It returns the
// unknown fields that were dropped.
func (d *Dynamic) SetMap(all map[string]any) (unknown []error, err error) {
	head := map[string]any{}
	content := map[string]any{}
	for name, v := range all {
		switch name {
		case "apiVersion", "kind", "metadata":
			head[name] = v
		default:
			content[name] = v
		}
	}
	b, err := json.Marshal(head)
	if err != nil {
		return nil, err
	}
	var typed struct {
		metav1.TypeMeta `json:",inline"`
		Metadata        metav1.ObjectMeta `json:"metadata"`
	}
	if unknown, err = kjson.UnmarshalStrict(b, &typed); err != nil {
		return nil, err
	}
	if d.Schema != nil {
		removed, err := d.Schema.Prune(content)
		if err != nil {
			return nil, err
		}
		for _, path := range removed {
			unknown = append(unknown, unknownField(path))
		}
	}
	*d = Dynamic{TypeMeta: typed.TypeMeta, ObjectMeta: typed.Metadata, Content: content}
	return unknown, nil
}

// unknownField is the path of a field that was pruned. Its text is made on demand, because a response may name only a few.
type unknownField string

func (f unknownField) Error() string { return fmt.Sprintf("unknown field %q", string(f)) }

// MarshalJSON implements json.Marshaler.
func (d *Dynamic) MarshalJSON() ([]byte, error) {
	all, err := d.Map()
	if err != nil {
		return nil, err
	}
	return json.Marshal(all)
}

var errNull = errors.New("the object is null")

// UnmarshalJSON implements json.Unmarshaler.
func (d *Dynamic) UnmarshalJSON(b []byte) error {
	var all map[string]any
	if err := kjson.UnmarshalCaseSensitivePreserveInts(b, &all); err != nil {
		return err
	}
	if all == nil {
		return errNull
	}
	_, err := d.SetMap(all)
	return err
}

// unmarshalStrict decodes JSON and returns the unknown and duplicate fields.
func (d *Dynamic) unmarshalStrict(b []byte) (strict []error, err error) {
	var all map[string]any
	if strict, err = safejson.UnmarshalStrict(b, &all); err != nil {
		return nil, err
	}
	if all == nil {
		return nil, errNull
	}
	unknown, err := d.SetMap(all)
	return append(strict, unknown...), err
}

// UnmarshalStrict decodes JSON like Kubernetes, and returns the unknown and duplicate fields. Field
// names are case-sensitive, and integers remain integers.
func UnmarshalStrict(b []byte, into any) (strict []error, err error) {
	if d, ok := into.(*Dynamic); ok {
		return d.unmarshalStrict(b)
	}
	if err := checkJSON(b, into); err != nil {
		return nil, err
	}
	return safejson.UnmarshalStrict(b, into)
}
