package member_test

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
)

// TestLeaveKeepsData checks that `controld leave` makes room for a join, removes nothing, and waits for controld to stop.
func TestLeaveKeepsData(t *testing.T) {
	dir := t.TempDir()
	raft := member.Member{}.RaftDir(dir)
	if err := errors.Join(os.MkdirAll(raft, 0o700), os.WriteFile(filepath.Join(raft, "log"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	running, err := raftlog.Disk{}.Lock(raft)
	if err != nil {
		t.Fatal(err)
	}
	err = member.Leave(dir, io.Discard)
	if err == nil || !strings.Contains(err.Error(), "stop it first") || member.RefuseData(dir) == nil {
		t.Errorf("while controld runs: %v", err)
	}
	if err := running.Close(); err != nil {
		t.Fatal(err)
	}
	if err := member.Leave(dir, io.Discard); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(member.Leave(dir, io.Discard), member.RefuseData(dir)); err != nil {
		t.Error(err)
	}
	if found, err := filepath.Glob(filepath.Join(dir, "former-*/member/raft/log")); err != nil || len(found) != 1 {
		t.Errorf("the data are at %q, %v", found, err)
	}
}
