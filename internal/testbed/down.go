package testbed

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/mounts"
	"github.com/wherry-project/wherry/internal/netns"
)

// Down removes the testbed with that name below dir in any state: partially made, partially
// removed, or made by another version. Everything that it needs is derived from the directory's
// path. It is no error if the testbed does not exist.
func Down(ctx context.Context, dir, name string) error {
	t, err := at(dir, name)
	if err != nil {
		return err
	}
	return t.Down(ctx)
}

// Down kills all processes of the testbed and removes it: mounts, namespaces, links, cgroups and
// files.
func (t *Testbed) Down(ctx context.Context) error {
	if os.Geteuid() != 0 {
		return errors.New("a testbed can be removed only by root")
	}
	unlock, err := t.locks.lockAll(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if err := t.emulator.remove(ctx); err != nil {
		return fmt.Errorf("remove testbed %s: %w; run `wherry testbed down --name %s` again", t.files.name, err, t.files.name)
	}
	if err := os.Remove(t.files.lockFile()); err != nil {
		return err
	}
	_ = os.Remove(filepath.Dir(t.files.dir)) // succeeds only for the last testbed
	return nil
}

func (e *emulator) remove(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, offTimeout)
	defer cancel()
	// Remove this file first: without it, no other command uses the testbed during removal.
	if err := os.Remove(e.files.path("testbed.json")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	trees, err := hierarchies()
	if err != nil {
		return err
	}
	hosts, _ := os.ReadDir(e.files.path("hosts"))
	var dirs []string
	for _, entry := range hosts { // the inits first: each ends all processes of its host
		dirs = append(dirs, e.files.hostPath(entry.Name()))
		if p, err := e.files.readPower(entry.Name()); err == nil && alive(p) {
			_ = unix.Kill(p.Pid, unix.SIGKILL)
		}
	}
	if err := killProcesses(ctx, trees, e.files.cgroupBase(), dirs...); err != nil {
		return err
	}
	if err := e.detachLoops(ctx); err != nil {
		return err
	}
	if err := removeCgroup(ctx, trees, e.files.cgroupBase()); err != nil {
		return err
	}
	for _, h := range trees {
		_ = unix.Rmdir(filepath.Join(h.Mount, filepath.Dir(e.files.cgroupBase()))) // fails while another testbed exists
	}
	if err := netns.Delete(e.files.switchPin()); err != nil {
		return err
	}
	if err := mounts.Detach(e.files.dir); err != nil {
		return err
	}
	return os.RemoveAll(e.files.dir)
}
