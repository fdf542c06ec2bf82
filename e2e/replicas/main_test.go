// Package replicas tests the kernel's DRBD, which works only in a machine's first network namespace, and so needs guests.
// The guests run under QEMU, and their network is made of Unix sockets. `make suite NAME=replicas` builds their
// image and runs the tests; without $WHERRY_GUESTS they are skipped.
package replicas

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// patience is the time limit for every call and condition. It is long because the guests may be emulated.
const patience = 10 * time.Minute

var (
	images  string // the directory that scripts/replica-image.sh has filled
	payload string // a disk image with the agent and controld
)

func TestMain(m *testing.M) {
	images = os.Getenv("WHERRY_GUESTS")
	if images == "" {
		fmt.Println("e2e/replicas: nothing to do without $WHERRY_GUESTS; `make suite NAME=replicas` sets it")
		return
	}
	code, err := runSuite(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, "e2e/replicas:", err)
		code = 1
	}
	os.Exit(code)
}

func runSuite(m *testing.M) (code int, err error) {
	dir, err := os.MkdirTemp("", "wherry-replicas-")
	if err != nil {
		return 1, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	payload = filepath.Join(dir, "payload.img")
	const script = `mkdir "$1/files"; cp "$WHERRY_GUESTS/agent" "$WHERRY_BIN/controld" "$1/files"
		PATH=$PATH:/usr/sbin:/sbin mke2fs -q -t ext4 -O ^has_journal -d "$1/files" "$2" 256M`
	if out, err := exec.Command("sh", "-ec", script, "sh", dir, payload).CombinedOutput(); err != nil {
		return 1, fmt.Errorf("copy the programs for the guests: %w: %s", err, out)
	}
	return m.Run(), nil
}

// eventually waits until check succeeds.
func eventually(t *testing.T, check func() error) {
	t.Helper()
	for deadline := time.Now().Add(patience); ; time.Sleep(time.Second) {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("after %v: %v", patience, err)
		}
	}
}
