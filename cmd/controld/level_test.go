package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/testkit"
)

// setLevel changes the level in member.json.
func (h *host) setLevel(t *testing.T, l level.Level) {
	t.Helper()
	m, err := h.memberJSON()
	if err != nil {
		t.Fatal(err)
	}
	m.Level = l
	if err := m.Rewrite(h.dataDir()); err != nil {
		t.Fatal(err)
	}
}

// TestDataHasLevel checks that a member's data says which level it has, in the field that versions
// without levels compare with 1, and that a version older than that refuses the data.
func TestDataHasLevel(t *testing.T) {
	h := initialised(t, "c1")
	b, err := os.ReadFile(filepath.Join(member.Dir(h.dataDir()), "member.json"))
	if err != nil {
		t.Fatal(err)
	}
	var old struct{ Format int }
	if err := json.Unmarshal(b, &old); err != nil || old.Format != int(level.Newest) {
		t.Errorf("a new cluster has format %d, %v; want %d", old.Format, err, level.Newest)
	}
	h.setLevel(t, level.Newest+1)
	if out, err := h.do(); err == nil || !strings.Contains(out, "this version is too old") {
		t.Errorf("started on newer data: %v: %s", err, out)
	}
	// As after a raise that this member has not recorded yet.
	h.setLevel(t, level.Base)
	h.start()
	testkit.Eventually(t, patience, func() error {
		m, err := h.memberJSON()
		if err == nil && m.Level != level.Newest {
			err = fmt.Errorf("member.json has level %d", m.Level)
		}
		return err
	})
	if err := h.stop(syscall.SIGTERM); err != nil {
		t.Error(err)
	}
}
