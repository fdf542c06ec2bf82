package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// The media types of objects in HTTP requests and responses.
const (
	MediaJSON     = "application/json"
	MediaYAML     = "application/yaml"
	MediaProtobuf = "application/vnd.kubernetes.protobuf"
)

// protobufMagic is the prefix of every Kubernetes protobuf document. A runtime.Unknown with the
// object's message follows.
const protobufMagic = "k8s\x00"

// message is implemented by objects, lists, options and Status.
type message interface {
	Marshal() ([]byte, error)
	Unmarshal([]byte) error
}

// EncodeJSON encodes an object as one line of JSON.
func EncodeJSON(obj runtime.Object) ([]byte, error) {
	b, err := json.Marshal(obj)
	if err != nil {
		return nil, fmt.Errorf("encode %T as JSON: %w", obj, err)
	}
	return append(b, '\n'), nil
}

// EncodeProtobuf encodes an object as a Kubernetes protobuf document, with the kind from its
// TypeMeta.
func EncodeProtobuf(obj runtime.Object) ([]byte, error) {
	m, ok := obj.(message)
	if !ok {
		return nil, fmt.Errorf("encode %T: it has no protobuf encoding", obj)
	}
	b, err := m.Marshal()
	if err != nil {
		return nil, fmt.Errorf("encode %T as protobuf: %w", obj, err)
	}
	return WrapProtobuf(obj.GetObjectKind().GroupVersionKind(), b), nil
}

// WrapProtobuf returns the Kubernetes protobuf document that contains an object's message.
func WrapProtobuf(gvk schema.GroupVersionKind, msg []byte) []byte {
	head, tail := ProtobufEnvelope(gvk, len(msg))
	return slices.Concat(head, msg, tail)
}

// ProtobufEnvelope returns the parts of a Kubernetes protobuf document before and after a message
// of the given length.
func ProtobufEnvelope(gvk schema.GroupVersionKind, length int) (head, tail []byte) {
	apiVersion, kind := gvk.ToAPIVersionAndKind()
	var meta []byte
	meta = protowire.AppendTag(meta, 1, protowire.BytesType)
	meta = protowire.AppendString(meta, apiVersion)
	meta = protowire.AppendTag(meta, 2, protowire.BytesType)
	meta = protowire.AppendString(meta, kind)

	head = make([]byte, 0, len(protobufMagic)+len(meta)+12)
	head = append(head, protobufMagic...)
	head = protowire.AppendTag(head, 1, protowire.BytesType)
	head = protowire.AppendBytes(head, meta)
	head = protowire.AppendTag(head, 2, protowire.BytesType)
	head = protowire.AppendVarint(head, uint64(length))
	tail = protowire.AppendTag(tail, 3, protowire.BytesType)
	tail = protowire.AppendString(tail, "")
	tail = protowire.AppendTag(tail, 4, protowire.BytesType)
	return head, protowire.AppendString(tail, "")
}

// unwrapProtobuf returns the kind and message contained in a Kubernetes protobuf document.
func unwrapProtobuf(doc []byte) (schema.GroupVersionKind, []byte, error) {
	if !bytes.HasPrefix(doc, []byte(protobufMagic)) {
		return schema.GroupVersionKind{}, nil, fmt.Errorf("provided data does not appear to be a protobuf message, expected prefix %v",
			[]byte(protobufMagic))
	}
	var u runtime.Unknown
	if err := u.Unmarshal(doc[len(protobufMagic):]); err != nil {
		return schema.GroupVersionKind{}, nil, err
	}
	return schema.FromAPIVersionAndKind(u.APIVersion, u.Kind), u.Raw, nil
}
