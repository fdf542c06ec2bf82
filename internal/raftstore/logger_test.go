package raftstore

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// TestWarningsRepeatSeldom checks that a member that is unreachable for a day does not flood the
// log, and that new warnings are logged immediately.
func TestWarningsRepeatSeldom(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var out strings.Builder
		l := raftLogger{log: slog.New(slog.NewTextHandler(&out, nil)), quiet: newQuiet()}
		warn := func(peer string) { l.Error("failed to heartbeat to", "peer", peer, "error", errors.New("no answer")) }
		for range 24 * 60 * 60 * 4 {
			warn("m2")
			time.Sleep(250 * time.Millisecond)
		}
		lines := strings.Count(out.String(), "\n")
		if lines < 100 || lines > 200 {
			t.Errorf("%d lines in a day", lines)
		}
		if !strings.Contains(out.String(), "repeated=39") {
			t.Errorf("the log lacks the number of suppressed messages:\n%.500s", out.String())
		}
		out.Reset()
		warn("m3")
		l.Info("entering follower state")
		l.Info("entering follower state")
		time.Sleep(3 * time.Minute)
		warn("m2")
		if got := strings.Count(out.String(), "\n"); got != 4 {
			t.Errorf("new messages: %d lines\n%s", got, out.String())
		}
	})
}

// TestFormattedArguments checks that arguments with a format are logged as text.
func TestFormattedArguments(t *testing.T) {
	var out strings.Builder
	l := raftLogger{log: slog.New(slog.NewTextHandler(&out, nil))}
	servers := hclog.Fmt("%+v", []raft.Server{{ID: "m1", Address: "127.0.0.1:1"}})
	args := []any{"index", 1, "servers", servers}
	l.Info("initial configuration", args...)
	l.With("servers", servers).Info("with")
	l.Info("none", "servers", hclog.Fmt("%+v", []raft.Server{}), "empty", hclog.Format{})
	want := []string{
		`index=1 servers="[{Suffrage:Voter ID:m1 Address:127.0.0.1:1}]"`,
		`msg="raft: with" servers="[{Suffrage:Voter ID:m1 Address:127.0.0.1:1}]"`,
		`msg="raft: none" servers=[] empty=[]`,
	}
	for _, text := range want {
		if !strings.Contains(out.String(), text) {
			t.Errorf("%q is not in\n%s", text, out.String())
		}
	}
	if _, ok := args[3].(hclog.Format); !ok {
		t.Error("the library's own arguments were changed")
	}
}
