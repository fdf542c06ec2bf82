package api_test

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/anypb"
	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// nested returns a CustomResourceDefinition whose schema contains depth nested "not" fields. It is
// built from the innermost message outwards.
func nested(depth int) []byte {
	path := []protowire.Number{2, 7, 4, 1} // spec, versions, schema, openAPIV3Schema
	for range depth {
		path = append(path, 28) // not
	}
	size, heads := 0, make([][]byte, len(path))
	for i := len(path) - 1; i >= 0; i-- {
		heads[i] = protowire.AppendVarint(protowire.AppendTag(nil, path[i], protowire.BytesType), uint64(size))
		size += len(heads[i])
	}
	var out []byte
	for _, h := range heads {
		out = append(out, h...)
	}
	return out
}

// TestNestedTooDeep decodes a message that would otherwise exhaust the stack and kill the process.
func TestNestedTooDeep(t *testing.T) {
	crd := &api.Kind{Group: "apiextensions.k8s.io", Version: "v1", Kind: "CustomResourceDefinition", Resource: "customresourcedefinitions",
		New: func() api.Object { return &apiextensionsv1.CustomResourceDefinition{} }}
	pod := &api.Kind{Version: "v1", Kind: "Pod", Resource: "pods", New: func() api.Object { return &corev1.Pod{} }}
	kinds := api.NewKinds(crd, pod)
	for depth, bad := range map[int]bool{0: false, 100: false, 900: false, 1001: true, 400_000: true} {
		msg := nested(depth)
		err := api.DecodeProtobuf(api.WrapProtobuf(crd.GVK(), msg), crd.GVK(), crd.New())
		if bad != errors.Is(err, apierr.ErrBadRequest) {
			t.Errorf("%d deep (%d bytes): %v, want a refusal: %v", depth, len(msg), err, bad)
		}
		obj, err := kinds.ObjectOf(&anypb.Any{TypeUrl: "type.googleapis.com/" + api.MessageName(crd.New()), Value: msg})
		if bad != errors.Is(err, apierr.ErrBadRequest) || bad == (obj != nil) {
			t.Errorf("%d deep in an Any: %v, want a refusal: %v", depth, err, bad)
		}
	}
}

// Kubernetes' decoders accept all of these messages.
func TestMalformedMessagesAreRefused(t *testing.T) {
	for _, tt := range []struct {
		name, message string
		into          interface{ Unmarshal([]byte) error }
	}{
		{"a huge field number", "\xf8\x80\x80\x80\x80\x01\x00" + string(nested(2000)), &apiextensionsv1.CustomResourceDefinition{}},
		{"a group with another end", "\x7b\x74" + string(nested(2000)), &apiextensionsv1.CustomResourceDefinition{}},
		{"a number as the length of a quantity", "\x0a\x05\x10\x03\x0a\x011", &corev1.ResourceRequirements{}},
		{"a key that ends beyond its entry", "\x12\x02\x0a\x02\x20\x01", &corev1.ConfigMap{}},
	} {
		a := &anypb.Any{TypeUrl: "type.googleapis.com/" + api.MessageName(tt.into), Value: []byte(tt.message)}
		if err := api.FromAny(a, tt.into); !errors.Is(err, apierr.ErrBadRequest) {
			t.Errorf("%s: got %v, want a refusal", tt.name, err)
		}
	}
}
