package apierr_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// causesOf returns the fields of a gRPC error's BadRequest, or the subjects of its PreconditionFailure.
func causesOf(err error) (list []string) {
	for _, detail := range status.Convert(err).Details() {
		switch d := detail.(type) {
		case *errdetails.BadRequest:
			for _, v := range d.GetFieldViolations() {
				list = append(list, "field "+v.GetField())
			}
		case *errdetails.PreconditionFailure:
			for _, v := range d.GetViolations() {
				list = append(list, "subject "+v.GetSubject())
			}
		}
	}
	return list
}

func TestFailedPreconditionCrossesCalls(t *testing.T) {
	err := apierr.FailedPrecondition(errors.New("choose a copy"),
		apierr.Violation{Type: "CHOICE", Subject: "nodes/a", Description: "the older copy"},
		apierr.Violation{Type: "CHOICE", Subject: "nodes/b"})
	for range 2 { // from a node to a member, and on to the client
		sent := apierr.ToGRPC(fmt.Errorf("wrapped: %w", err))
		got := causesOf(sent)
		if status.Code(sent) != codes.FailedPrecondition || !slices.Equal(got, []string{"subject nodes/a", "subject nodes/b"}) {
			t.Fatalf("sent %v with %q", sent, got)
		}
		err = apierr.FromGRPC(sent)
	}
	want := []apierr.Violation{
		{Type: "CHOICE", Subject: "nodes/a", Description: "the older copy"},
		{Type: "CHOICE", Subject: "nodes/b", Description: "choose a copy"},
	}
	if got := apierr.Violations(err); !errors.Is(err, apierr.ErrFailedPrecondition) || !slices.Equal(got, want) {
		t.Errorf("received %v with %v, want %v", err, got, want)
	}
}

func TestInField(t *testing.T) {
	for _, tt := range []struct {
		name string
		err  error
		want []string
	}{
		{"no field", apierr.BadRequest("bad"), []string{"field start"}},
		{"a field", apierr.Required("pod"), []string{"field start.pod"}},
		{"a long message", apierr.BadRequest("%s", strings.Repeat("x", 5000)), []string{"field start"}},
		{"another kind", apierr.NotFound("pods", "web"), nil},
		{"a precondition", apierr.FailedPrecondition(errors.New("no"), apierr.Violation{Subject: "cluster"}), []string{"subject cluster"}},
	} {
		err := apierr.InField("start", tt.err)
		if got := causesOf(apierr.ToGRPC(err)); !slices.Equal(got, tt.want) || err.Error() != tt.err.Error() {
			t.Errorf("%s: got %.100v with %q, want the same message with %q", tt.name, err, got, tt.want)
		}
	}
}
