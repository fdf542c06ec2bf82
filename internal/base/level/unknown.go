package level

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Unknown names the first field that only a newer version knows, in a message or in its direct
// submessages. It returns "" if all fields are known.
func Unknown(m proto.Message) string {
	top := m.ProtoReflect()
	found := unknown(top)
	top.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		isSubmessage := f.Message() != nil && !f.IsList() && !f.IsMap()
		if found == "" && isSubmessage {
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
