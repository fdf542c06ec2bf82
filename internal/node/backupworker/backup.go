package backupworker

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// backup makes crash-consistent backups of volumes of one namespace, all as of the same moment. A volume that
// fails does not stop the others.
func (w *Worker) backup(ctx context.Context, list []*volume, maxPause time.Duration) {
	if len(list) == 0 {
		return
	}
	namespace := list[0].Object.Spec.ClaimRef.Namespace
	unlock, err := w.backingUp.Lock(ctx, namespace)
	if err != nil {
		failAll(list, err)
		return
	}
	defer unlock()
	for _, v := range list {
		reading, done, err := w.Volumes.ReadVolume(ctx, v.Object)
		if err != nil {
			v.result.Fail(err)
			continue
		}
		defer done()
		ctx = reading // the backups are crash-consistent together, so any step-down ends them all
		v.result.Fail(w.mount(ctx, v))
		if v.tree != nil {
			defer v.tree.Close()
		}
	}
	mounted := healthy(list)
	if len(mounted) == 0 {
		return
	}
	limit := timeLimit(mounted)
	tooSlow := fmt.Errorf("not finished after %v: the line is slow, or a sparse file is huge", limit)
	ctx, cancel := context.WithTimeoutCause(ctx, limit, tooSlow)
	defer cancel()
	err = w.withHooks(ctx, namespace, mounted, func(finishHooks func()) error {
		return w.capture(ctx, mounted, maxPause, finishHooks)
	})
	failAll(healthy(mounted), err)
}

// timeLimit limits a backup by the size of its data. Otherwise a huge sparse file would keep restic busy for
// days.
func timeLimit(list []*volume) time.Duration {
	const slowest = 256 << 10 // bytes per second
	limit := hooksTimeout + 30*time.Minute
	for _, v := range list {
		limit += time.Duration(v.result.Used/slowest) * time.Second
	}
	return limit
}

// mount sets v.tree, unless no pod has used the volume yet.
func (w *Worker) mount(ctx context.Context, v *volume) error {
	tree, err := w.Volumes.MountVolume(ctx, v.Object)
	switch {
	case errors.Is(err, fs.ErrNotExist) && metav1.HasAnnotation(v.Object.ObjectMeta, claims.HasData):
		return errors.New("the volume's data are missing: `wherry restore` restores them")
	case errors.Is(err, fs.ErrNotExist):
		v.result.Note = "no data yet"
		return nil
	case err != nil:
		return err
	}
	v.tree = tree
	if err := checkFileSystem(tree); err != nil { // the common freeze would fail for all volumes
		return fmt.Errorf("the volume's file system has had errors; "+
			"`wherry status` shows how to repair it: %w", err)
	}
	v.result.Used, err = tree.Used()
	return err
}

// checkFileSystem syncs a volume, and returns an error if its file system has stopped working.
func checkFileSystem(t *local.Tree) error {
	// Older kernels do not report a shutdown of ext4 to syncfs, but refuse to read extended attributes.
	if _, err := unix.Getxattr(t.Path(), "user.wherry", nil); errors.Is(err, unix.EIO) {
		return err
	}
	return t.Sync()
}

// healthy returns the volumes that are mounted and have not failed.
func healthy(list []*volume) []*volume {
	return slices.DeleteFunc(slices.Clone(list), func(v *volume) bool {
		return v.tree == nil || v.result.Error != ""
	})
}

func trees(list []*volume) []*local.Tree {
	var mounted []*local.Tree
	for _, v := range list {
		mounted = append(mounted, v.tree)
	}
	return mounted
}

// capture backs up clones of the volumes, or else the volumes themselves.
func (w *Worker) capture(
	ctx context.Context, list []*volume, maxPause time.Duration, finishHooks func(),
) error {
	c, err := w.freezeAndClone(list)
	defer c.close()
	if err != nil {
		return err
	}
	if c.complete {
		cloned := time.Now()
		finishHooks()
		err := w.Local.Space.WhileRoom(ctx, func(ctx context.Context) error { return c.backUp(ctx, list) })
		if !errors.Is(err, local.ErrNoRoom) {
			for _, v := range list {
				v.result.Age = time.Since(cloned)
			}
			return err
		}
	}
	c.close()
	for _, v := range list {
		v.result.Note = pauseNote("in one pass", c.paused)
	}
	w.inTwoPasses(ctx, healthy(list), c.began, maxPause)
	return nil
}

// pauseNote describes how a backup was made.
func pauseNote(method string, paused time.Duration) string {
	return method + ", writers paused for " + paused.Round(time.Millisecond).String()
}
