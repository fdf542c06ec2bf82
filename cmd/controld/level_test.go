package main

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/wherry-project/wherry/internal/base/level"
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

// withTestLevel is the variable that makes controld support the level of testkit.AddLevel.
const withTestLevel = "WHERRY_TEST_LEVEL"

// TestDataHasLevel checks that a member records the cluster's level in its data, and that an older
// version refuses the data.
func TestDataHasLevel(t *testing.T) {
	testkit.AddLevel(t)
	t.Setenv(withTestLevel, "1")
	h := initialised(t, "c1")
	if m, err := h.memberJSON(); err != nil || m.Level != level.Newest {
		t.Errorf("a new cluster has level %d, %v; want %d", m.Level, err, level.Newest)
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
	t.Setenv(withTestLevel, "")
	if out, err := h.do(); err == nil || !strings.Contains(out, "this version is too old") {
		t.Errorf("started on newer data: %v: %s", err, out)
	}
}
