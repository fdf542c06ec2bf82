package api_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
)

// TestMessageHasOneMetadata checks that resourceVersion is in the object's only metadata field.
// Decoders that do not merge repeated fields, such as protobuf.js, would otherwise lose the name.
func TestMessageHasOneMetadata(t *testing.T) {
	for _, length := range []int{0, 1, 110, 120, 128, 16370, 16384} { // around the lengths at which the prefix grows
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: strings.Repeat("x", length)}, Spec: corev1.PodSpec{NodeName: "n1"}}
		if length > 100 {
			pod.ManagedFields = []metav1.ManagedFieldsEntry{{Manager: "m",
				FieldsV1: metav1.NewFieldsV1(`{"f:spec":{"` + strings.Repeat("f", 100) + `":{}}}`)}}
		}
		stored, err := pod.Marshal()
		if err != nil {
			t.Fatal(err)
		}
		r := api.Record{Revision: 1234567}
		r.SetBytes(stored)
		msg := r.Message()
		if r.MessageLen() != len(msg) {
			t.Errorf("name of %d: MessageLen is %d, the message has %d bytes", length, r.MessageLen(), len(msg))
		}
		if other := api.WithRevision(stored, r.Revision); string(other) != string(msg) {
			t.Errorf("name of %d: WithRevision returns %q, Message %q", length, other, msg)
		}
		found := 0
		for rest := msg; len(rest) > 0; {
			num, typ, n := protowire.ConsumeTag(rest)
			if num == 1 {
				found++
			}
			rest = rest[n+protowire.ConsumeFieldValue(num, typ, rest[n:]):]
		}
		if found != 1 {
			t.Errorf("name of %d: %d metadata fields", length, found)
		}
		got := &corev1.Pod{}
		if err := got.Unmarshal(msg); err != nil {
			t.Fatal(err)
		}
		pod.ResourceVersion = "1234567"
		if got.String() != pod.String() {
			t.Errorf("name of %d: got %v", length, got)
		}
	}
}
