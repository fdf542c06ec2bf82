package kubeapi

import (
	"fmt"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// maxElements bounds the fields and list elements of a request. gRPC decodes it before its sender is known, and an element of two
// bytes can take a hundred in memory. An API object is one element.
const maxElements = 10000

// Unmarshal implements encoding.CodecV2.
func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	if m, ok := v.(proto.Message); ok && data.Len() > 2*maxElements {
		d := m.ProtoReflect().Descriptor()
		if !isStreamed(d) && elements(data.Materialize(), d, maxElements) > maxElements {
			return fmt.Errorf("%s is malformed or has more than %d elements; split it into several calls", d.Name(), maxElements)
		}
	}
	return c.CodecV2.Unmarshal(data, v)
}

// isStreamed reports whether clients send the message in a stream. Interceptors admit a stream before its first message is read.
func isStreamed(d protoreflect.MessageDescriptor) bool {
	services := d.ParentFile().Services()
	for i := range services.Len() {
		methods := services.Get(i).Methods()
		for j := range methods.Len() {
			if m := methods.Get(j); m.Input() == d && m.IsStreamingClient() {
				return true
			}
		}
	}
	return false
}

// elements counts the fields of an encoded message and of the messages in it. It stops above limit.
// A malformed message counts as above limit.
func elements(b []byte, d protoreflect.MessageDescriptor, limit int) (count int) {
	for len(b) > 0 && count <= limit {
		number, kind, size := protowire.ConsumeField(b)
		if size < 0 {
			return limit + 1
		}
		count++
		if f := d.Fields().ByNumber(number); f != nil && f.Message() != nil && kind == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(b)
			inner, _ := protowire.ConsumeBytes(b[tag:])
			count += elements(inner, f.Message(), limit-count)
		}
		b = b[size:]
	}
	return count
}
