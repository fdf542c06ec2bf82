package nodelink

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/anypb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
)

// TestNewerMember checks that a node skips what only newer versions know, and logs it once.
func TestNewerMember(t *testing.T) {
	l, d := newLink()
	var log bytes.Buffer
	l.cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	se := &session{l: l, addr: "c1", ignored: map[string]bool{}}
	newer := protowire.AppendVarint(protowire.AppendTag(nil, 99, protowire.VarintType), 1)
	message := &internalv1.SessionResponse{} // of a kind that a newer version added
	message.ProtoReflect().SetUnknown(newer)
	namespace, err := anyOf(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "demo"}})
	if err != nil {
		t.Fatal(err)
	}
	delta := &internalv1.Delta{Revision: 7, Full: true, Put: []*internalv1.NodeObject{
		{Object: &anypb.Any{TypeUrl: "type.googleapis.com/example.Gadget"}}, {Object: namespace},
	}}
	delta.ProtoReflect().SetUnknown(newer)
	for range 2 {
		for _, m := range []*internalv1.SessionResponse{message, {Message: &internalv1.SessionResponse_Delta{Delta: delta}}} {
			if err := se.handle(t.Context(), t.Context(), m); err != nil {
				t.Fatalf("the session ends: %v", err)
			}
		}
	}
	if got := strings.Join(d.lines, ","); got != "full 7" {
		t.Errorf("applied %s, want full 7", got)
	}
	for _, what := range []string{"wherry.internal.v1.SessionResponse, field 99", "wherry.internal.v1.Delta, field 99", "example.Gadget"} {
		if n := strings.Count(log.String(), what); n != 1 {
			t.Errorf("%q was logged %d times, want once:\n%s", what, n, &log)
		}
	}
}
