package logs

import (
	"context"
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/wake"
)

func TestFollowersShareOneInotifyInstance(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	var n notifier
	add := func(path string) *watch {
		w, err := n.add(path)
		if err != nil {
			t.Fatal(err)
		}
		return w
	}
	busy := filepath.Join(t.TempDir(), "0.log")
	quiet := add(filepath.Join(t.TempDir(), "0.log"))
	first := n.instance
	left := add(busy)
	staying := add(busy)
	n.remove(left)
	if err := os.WriteFile(busy, []byte("line\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := staying.wait(ctx, nil); err != nil {
		t.Errorf("the remaining follower of the log: %v", err)
	}
	if len(quiet.changed) > 0 || n.instance != first {
		t.Error("the follower of another log was woken, or has another instance")
	}
	n.remove(staying)
	n.remove(quiet)
	if _, err := n.add("/missing/0.log"); err == nil || n.instance != nil {
		t.Errorf("without followers, add returns %v, and the instance is %v", err, n.instance)
	}
}

func TestLostEventsWakeAllFollowers(t *testing.T) {
	w := &watch{descriptor: 1, changed: wake.New()}
	in := instance{watches: map[int][]*watch{1: {w}}}
	overflow, err := binary.Append(nil, binary.NativeEndian, unix.InotifyEvent{Wd: -1, Mask: unix.IN_Q_OVERFLOW})
	if err != nil {
		t.Fatal(err)
	}
	in.dispatch(overflow)
	if len(w.changed) == 0 {
		t.Error("the follower was not woken")
	}
}
