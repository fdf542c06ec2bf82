package descriptors

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/wherry-project/wherry/internal/testkit/reference"
)

func TestReference(t *testing.T) {
	registry, err := decode()
	if err != nil {
		t.Fatal(err)
	}
	var files []protoreflect.FileDescriptor
	registry.RangeFilesByPackage("wherry.v1", func(f protoreflect.FileDescriptor) bool {
		files = append(files, f)
		return true
	})
	slices.SortFunc(files, func(a, b protoreflect.FileDescriptor) int { return strings.Compare(a.Path(), b.Path()) })
	var p page
	p.WriteString("# Calls and messages of the gRPC API\n\n" +
		"These are the services and messages of the package `wherry.v1`. " +
		"[The gRPC API](grpc-api.md) shows how to call them. A client may repeat a method that has no side effects.\n")
	for _, f := range files {
		for i := range f.Services().Len() {
			p.service(f.Services().Get(i))
		}
		p.types(f.Messages(), f.Enums())
	}
	reference.Page(t, "grpc", p.String())
}

type page struct{ strings.Builder }

// section writes the heading and the comment of d, and the head of a table if it has rows.
func (p *page) section(level string, d protoreflect.Descriptor, rows int, columns ...string) {
	fmt.Fprintf(p, "\n%s %s\n\n%s\n", level, shortName(d), comment(d))
	if rows > 0 {
		p.WriteString("\n" + reference.Head(columns...))
	}
}

func (p *page) service(s protoreflect.ServiceDescriptor) {
	p.section("##", s, s.Methods().Len(), "method", "request and response", "meaning")
	for i := range s.Methods().Len() {
		m := s.Methods().Get(i)
		meaning := comment(m)
		if m.Options().(*descriptorpb.MethodOptions).GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS {
			meaning += " No side effects."
		}
		messages := streamed(m.Input(), m.IsStreamingClient()) + " → " + streamed(m.Output(), m.IsStreamingServer())
		p.WriteString(reference.Row("`"+string(m.Name())+"`", messages, meaning))
	}
}

func (p *page) types(messages protoreflect.MessageDescriptors, enums protoreflect.EnumDescriptors) {
	for i := range messages.Len() {
		m := messages.Get(i)
		if m.IsMapEntry() {
			continue
		}
		p.section("###", m, m.Fields().Len(), "field", "type", "meaning")
		for j := range m.Fields().Len() {
			f := m.Fields().Get(j)
			p.WriteString(reference.Row("`"+string(f.Name())+"`", fieldType(f), comment(f)))
		}
		p.types(m.Messages(), m.Enums())
	}
	for i := range enums.Len() {
		e := enums.Get(i)
		p.section("###", e, e.Values().Len(), "value", "meaning")
		for j := range e.Values().Len() {
			v := e.Values().Get(j)
			p.WriteString(reference.Row("`"+string(v.Name())+"`", comment(v)))
		}
	}
}

func fieldType(f protoreflect.FieldDescriptor) string {
	name := f.Kind().String()
	switch {
	case f.IsMap():
		return "map of " + fieldType(f.MapKey()) + " to " + fieldType(f.MapValue())
	case f.Message() != nil:
		name = link(f.Message())
	case f.Enum() != nil:
		name = link(f.Enum())
	}
	switch {
	case f.IsList():
		return "repeated " + name
	case f.HasOptionalKeyword():
		return "optional " + name
	case f.ContainingOneof() != nil:
		return fmt.Sprintf("%s, in oneof `%s`", name, f.ContainingOneof().Name())
	default:
		return name
	}
}

func streamed(m protoreflect.MessageDescriptor, stream bool) string {
	if stream {
		return "stream of " + link(m)
	}
	return link(m)
}

func link(d protoreflect.Descriptor) string {
	if d.ParentFile().Package() != "wherry.v1" {
		return string(d.FullName())
	}
	return fmt.Sprintf("[%s](#%s)", shortName(d), strings.ToLower(strings.ReplaceAll(shortName(d), ".", "")))
}

func shortName(d protoreflect.Descriptor) string {
	return strings.TrimPrefix(string(d.FullName()), "wherry.v1.")
}

// comment returns the comment of d as one line of Markdown.
func comment(d protoreflect.Descriptor) string {
	text := strings.Join(strings.Fields(d.ParentFile().SourceLocations().ByDescriptor(d).LeadingComments), " ")
	return strings.NewReplacer("<", "&lt;", "*", `\*`).Replace(text)
}
