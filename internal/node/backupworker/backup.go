package backupworker

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// backup makes crash-consistent backups of volumes of one namespace, each group as of one moment. A volume that
// fails does not stop the others.
func (w *Worker) backup(ctx context.Context, list []*volume, maxPause time.Duration) {
	if len(list) == 0 {
		return
	}
	unlock, err := w.backingUp.Lock(ctx, list[0].namespace())
	if err != nil {
		failAll(list, err)
		return
	}
	defer unlock()
	w.backUpGroups(ctx, w.groups(ctx, list), maxPause)
	for _, v := range healthy(list) {
		v.result.Age = time.Since(v.captured)
	}
	for _, v := range directories(list) { // a restore needs that much, because restic 0.14 fills the holes of sparse files
		v.result.Used = max(v.result.Used, v.result.Snapshot.Bytes)
	}
}

// groups returns the volumes that are captured together. If the node can clone all volumes, one moment for all pauses no pod for long.
// That is not worth letting a hook hold its locks, or fail, on behalf of other groups.
func (w *Worker) groups(ctx context.Context, list []*volume) [][]*volume {
	var groups [][]*volume
	indexes := map[int32]int{}
	for _, v := range list {
		i, known := indexes[v.Group]
		if !known {
			i = len(groups)
			indexes[v.Group] = i
			groups = append(groups, nil)
		}
		groups[i] = append(groups[i], v)
	}
	if len(directories(list)) > 0 { // the database that knows a directory's files mostly runs in another pod
		return [][]*volume{list}
	}
	if len(groups) > 1 && !w.hasHooks(list) && w.canClone(ctx, list) {
		return [][]*volume{list}
	}
	return groups
}

// withOpen calls use with the volumes that have data and can be opened, unless there are none.
func (w *Worker) withOpen(ctx context.Context, list []*volume, use func(ctx context.Context, open []*volume)) {
	for _, v := range directories(list) {
		v.result.Fail(w.openDirectory(ctx, v))
		defer v.close()
	}
	for _, v := range claimed(list) {
		reading, done, err := w.Volumes.ReadVolume(ctx, v.Object)
		if err != nil {
			v.result.Fail(err)
			continue
		}
		defer done()
		ctx = reading // the backups are crash-consistent together, so any step-down ends them all
		v.result.Fail(w.mount(ctx, v))
		defer v.close()
	}
	if open := healthy(list); len(open) > 0 {
		use(ctx, open)
	}
}

// backUpGroup backs up open volumes as of one moment.
func (w *Worker) backUpGroup(ctx context.Context, mounted []*volume, maxPause time.Duration) {
	limit := timeLimit(mounted)
	tooSlow := fmt.Errorf("not finished after %v: the line is slow, or a sparse file is huge", limit)
	ctx, cancel := context.WithTimeoutCause(ctx, limit, tooSlow)
	defer cancel()
	w.readDirectories(ctx, directories(mounted))
	err := w.withHooks(ctx, mounted[0].namespace(), mounted, func(finishHooks func()) error {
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

// capture backs up clones of the volumes, or else the volumes themselves. The directories have had their first pass. If they
// need a second pass, the volumes are cloned again during that pause.
func (w *Worker) capture(ctx context.Context, list []*volume, maxPause time.Duration, finishHooks func()) error {
	c := &clones{local: w.Local, list: claimed(list)}
	defer c.close()
	if err := c.take(); err != nil {
		return err
	}
	p := passes{worker: w, maxPause: maxPause, atMoment: func() {}}
	for _, v := range c.list {
		v.began = c.taken
		v.result.Note = pauseNote("in one pass", c.paused)
	}
	if dirs := healthy(directories(list)); c.complete {
		cloning := p
		cloning.atMoment = func() { failAll(c.list, c.take()) }
		cloning.settle(ctx, dirs)
	}
	if c.complete {
		setCaptured(list)
		finishHooks()
		if err := c.backUp(ctx); !errors.Is(err, local.ErrNoRoom) {
			return err
		}
	}
	c.close()
	for _, v := range healthy(c.list) {
		v.firstPass(ctx)
	}
	p.settle(ctx, healthy(list))
	setCaptured(list)
	return nil
}

func setCaptured(list []*volume) {
	now := time.Now()
	for _, v := range list {
		v.captured = now
	}
}

// pauseNote describes how a backup was made.
func pauseNote(method string, paused time.Duration) string {
	return method + ", writers paused for " + paused.Round(time.Millisecond).String()
}
