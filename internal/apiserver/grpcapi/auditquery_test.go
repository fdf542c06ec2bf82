package grpcapi

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/client/wherryv1"
)

func TestAuditHasTheCommandOfAnExec(t *testing.T) {
	queryFor := func(command ...string) string {
		start := &wherryv1.ExecStart{Container: "app", User: "0", Command: command, Env: []string{"PASSWORD=hunter2"}}
		return queryOf(&wherryv1.ExecRequest{Request: &wherryv1.ExecRequest_Start{Start: start}})
	}
	if got, want := queryFor("sh", "-c", "a&b"), "?container=app&user=0&command=sh&command=-c&command=a%26b"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := queryFor(strings.Repeat("&", 1<<20), "x"); len(got) > maxExecQuery+20 || !strings.HasSuffix(got, "&truncated=true") {
		t.Errorf("a long command gives %d bytes that end with %q", len(got), got[len(got)-20:])
	}
}
