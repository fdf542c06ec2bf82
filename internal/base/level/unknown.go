package level

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Unknown describes what a newer version has put into a message and this version ignores: the first
// unknown field of the message itself or of a message directly in it. It returns "" if there is
// none.
func Unknown(m proto.Message) string {
	top := m.ProtoReflect()
	found := unknown(top)
	top.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if found == "" && f.Message() != nil && !f.IsList() && !f.IsMap() {
			found = unknown(v.Message())
		}
		return found == ""
	})
	return found
}

func unknown(m protoreflect.Message) string {
	if len(m.GetUnknown()) == 0 {
		return ""
	}
	number, _, _ := protowire.ConsumeTag(m.GetUnknown())
	return fmt.Sprintf("%s, field %d", m.Descriptor().FullName(), number)
}
