package grpcapi

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// publicMethods begins the names of the methods that users call.
const publicMethods = "/wherry.v1."

// UnaryValues refuses a public request with an unknown value of an enum, an invalid Timestamp, or an invalid or negative
// Duration. Protobuf decodes these without an error, and a handler would take them for some other value.
func UnaryValues(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if m, ok := req.(proto.Message); ok && strings.HasPrefix(info.FullMethod, publicMethods) {
		if err := checkValues("", m.ProtoReflect()); err != nil {
			return nil, err
		}
	}
	return next(ctx, req)
}

// StreamValues is UnaryValues for each message of a stream.
func StreamValues(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if strings.HasPrefix(info.FullMethod, publicMethods) {
		s = checkedStream{s}
	}
	return next(srv, s)
}

type checkedStream struct{ grpc.ServerStream }

// RecvMsg implements grpc.ServerStream.
func (s checkedStream) RecvMsg(into any) error {
	err := s.ServerStream.RecvMsg(into)
	if m, ok := into.(proto.Message); ok && err == nil {
		return checkValues("", m.ProtoReflect())
	}
	return err
}

// checkValues checks the fields of a message. prefix is the message's path with a final dot, or empty.
func checkValues(prefix string, m protoreflect.Message) (err error) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		scalar := f.Enum() == nil && f.Message() == nil
		switch {
		case scalar, f.IsMap(): // no request has a map of enums or messages
		case f.IsList():
			for i := 0; i < v.List().Len() && err == nil; i++ {
				err = checkValue(fmt.Sprintf("%s%s[%d]", prefix, f.Name(), i), f, v.List().Get(i))
			}
		default:
			err = checkValue(prefix+string(f.Name()), f, v)
		}
		return err == nil
	})
	return err
}

// checkValue checks one enum or message.
func checkValue(path string, f protoreflect.FieldDescriptor, v protoreflect.Value) error {
	if enum := f.Enum(); enum != nil {
		if enum.Values().ByNumber(v.Enum()) == nil {
			return apierr.BadField(path, "%d is not a value of %s", v.Enum(), enum.FullName())
		}
		return nil
	}
	switch value := v.Message().Interface().(type) {
	case *timestamppb.Timestamp:
		if !value.IsValid() {
			return apierr.BadField(path, "must be a time in the years 1 to 9999, with nanos from 0 to 999999999")
		}
	case *durationpb.Duration:
		if !value.IsValid() || value.AsDuration() < 0 {
			return apierr.BadField(path, "must be a duration from 0 to 10000 years, with nanos from 0 to 999999999")
		}
	default:
		return checkValues(path+".", v.Message())
	}
	return nil
}
