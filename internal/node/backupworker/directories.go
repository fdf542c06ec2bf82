package backupworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/sandbox"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/volumes/inplace"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// sweepInterval is how often the former directories age.
const sweepInterval = time.Hour

// sweepDirectories runs inplace.Directories.Sweep until ctx ends.
func (w *Worker) sweepDirectories(ctx context.Context) {
	for elapsed := time.Duration(0); ctx.Err() == nil; elapsed = sweepInterval {
		if err := w.Directories.Sweep(ctx, elapsed); err != nil && ctx.Err() == nil {
			w.Log.Warn("clean up after the restore of a directory failed", "err", err)
		}
		wake.Sleep(ctx, sweepInterval)
	}
}

// checkDirectory refuses a path that the control plane should not have sent, or that overlaps with the repositories.
func (w *Worker) checkDirectory(v *volume) error {
	host, repositories := v.repository.Location.Directory()
	if isHere := host == "" || host == w.Node; isHere && beneath.Overlap(repositories, v.Directory.Path) {
		return fmt.Errorf("it overlaps with the backups in %s", repositories)
	}
	return podspec.CheckDirectory(v.Directory.Path)
}

// openDirectory sets v.dir, unless no pod has created the directory yet.
func (w *Worker) openDirectory(ctx context.Context, v *volume) error {
	if err := w.checkDirectory(v); err != nil {
		return err
	}
	dir, err := w.Directories.Open(v.Directory.Path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && v.Directory.Mount == "":
		v.result.Note = "no data yet"
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("the directory was missing: mount its disk, or run `wherry -n %s restore`", v.Directory.Namespace)
	case err != nil:
		return err
	}
	v.dir = dir
	if err := hostdirs.CheckMounted(v.Directory.Mount, dir.Mount); err != nil {
		return fmt.Errorf("%w: mount it or, if the directory has moved to another disk, run `wherry backup now PATH --new`", err)
	}
	if len(dir.Submounts) > 0 {
		v.result.Inconsistent = fmt.Sprintf("it lacks the file system that is mounted at %q: mount that elsewhere", dir.Submounts[0])
	}
	if part := w.linkedPart(v); part != "" {
		v.result.Inconsistent = fmt.Sprintf("it lacks the files behind the link %q: mount the path that `realpath` prints", part)
	}
	v.result.Mount = dir.Mount
	v.result.Used, err = dir.Used(ctx)
	return err
}

var errNewWriter = errors.New("a pod has started on the directory meanwhile")

// whilePaused calls do while the pods are paused that can write to the directories in a list. It returns for how long they were
// paused. After limit, it resumes the pods even if do hangs.
func (w *Worker) whilePaused(list []*volume, limit time.Duration, do func() error) (paused time.Duration, err error) {
	if len(directories(list)) == 0 {
		return 0, do()
	}
	resumers := map[types.UID]func() error{}
	resumeAll := sync.OnceValue(func() (err error) {
		for _, resume := range resumers {
			err = errors.Join(err, resume())
		}
		return err
	})
	defer func(began time.Time) {
		err = errors.Join(err, resumeAll())
		paused = time.Since(began)
	}(time.Now())
	if err := w.pauseWriters(list, resumers); err != nil {
		return 0, err
	}
	count := len(resumers)
	timer := time.AfterFunc(limit, func() { _ = resumeAll() }) // the deferred call gets the same error
	err = do()
	if inTime := timer.Stop(); err != nil || !inTime {
		return 0, cmp.Or(err, errTooLong(limit))
	}
	if err := w.pauseWriters(list, resumers); err != nil || len(resumers) == count {
		return 0, err
	}
	return 0, errNewWriter
}

// readDirectories makes the first pass of directories. That may take days, so it comes before the hooks. A short pause and a sync do
// what a freeze does for a volume: every later write of a pod changes a ctime.
func (w *Worker) readDirectories(ctx context.Context, dirs []*volume) {
	began := time.Now()
	paused, err := w.whilePaused(dirs, time.Minute, func() error { return nil })
	for _, v := range dirs {
		if err != nil && !errors.Is(err, errNewWriter) {
			v.result.Inconsistent = err.Error()
		}
		v.began = began
		v.result.Note = pauseNote("in one pass", paused)
		v.result.Fail(v.dir.Sync())
	}
	for _, v := range healthy(dirs) {
		v.firstPass(ctx)
	}
}

// linkedPart returns a path below a directory to which a pod writes through a symbolic link, or "". The backup has only the link.
func (w *Worker) linkedPart(v *volume) string {
	for _, p := range filter.Slice(w.Pods(), v.isUsedBy) {
		for _, part := range hostdirs.Written(&p.Spec) {
			if !beneath.Within(part, v.Directory.Path) {
				continue
			}
			if target, err := filepath.EvalSymlinks(part); err == nil && !beneath.Within(target, v.Directory.Path) {
				return part
			}
		}
	}
	return ""
}

// pauseWriters pauses the writers that are not in resumers yet, and adds them. It never pauses the pods of other namespaces.
func (w *Worker) pauseWriters(list []*volume, resumers map[types.UID]func() error) error {
	for _, p := range w.Pods() {
		if resumers[p.UID] != nil || !slices.ContainsFunc(directories(list), func(v *volume) bool { return v.isUsedBy(p) }) {
			continue
		}
		switch resume, err := w.Pause(string(p.UID)); {
		case err == nil:
			resumers[p.UID] = resume
		case !errors.Is(err, runtime.ErrNotFound):
			return fmt.Errorf("pause pod %s: %w", p.Name, err)
		}
	}
	return nil
}

// restoreDirectory replaces a directory by a backup, or by its former directory.
func (w *Worker) restoreDirectory(ctx context.Context, v *volume) error {
	d := v.Directory
	defer func() {
		state, _ := w.Directories.Inspect(d.Path, nil) // the error is about a further replacement
		v.result.HasData = state.HasData
	}()
	if err := w.checkDirectory(v); err != nil {
		return err
	}
	w.awaitFence(ctx, d)
	err := w.Directories.Replace(ctx, inplace.Replacement{
		ID:      d.ID,
		Path:    d.Path,
		Stamp:   d.Stamp,
		From:    d.Former,
		Foreign: d.Foreign,
		Write: func(ctx context.Context, dir *os.File) error {
			return v.repository.Restore(ctx, v.Snapshot, sandbox.Volume{Directory: dir})
		},
		Check: func(s inplace.State) error {
			if err := w.checkFenced(d); err != nil {
				return err
			}
			if err := hostdirs.CheckMounted(d.Mount, s.Mount); err != nil {
				return fmt.Errorf("%w: mount it or, to restore without that disk, run `wherry restore PATH --to last-backup`", err)
			}
			return nil
		},
	})
	used, inUse := errors.AsType[*inplace.UsedError](err)
	switch {
	case !inUse:
		return err
	case d.Stamp == "" && used.MountedAt != "" && w.runsOn(v): // the machine has outlived the former cluster
		v.result.Note = "pods run on its data"
		return w.checkAllRun(d)
	default:
		return apierr.New(apierr.ErrConflict, "%v", used)
	}
}

// runsOn reports whether only the namespace's pods have a directory mounted, and it has not lost its files.
func (w *Worker) runsOn(v *volume) bool {
	var users []string
	for _, p := range w.Pods() {
		if p.Namespace == v.Directory.Namespace && hostdirs.Uses(&p.Spec, v.Directory.Path) {
			users = append(users, string(p.UID))
		}
	}
	state, err := w.Directories.Inspect(v.Directory.Path, users)
	if !state.HasData && v.Directory.Bytes > 0 {
		return false
	}
	used, inUse := errors.AsType[*inplace.UsedError](err)
	return !inUse || used.MountedAt == ""
}

// checkAllRun returns an error if a pod of the restored state has yet to start on a directory. Its successor may have been a later
// version, so a person must decide.
func (w *Worker) checkAllRun(d *job.Directory) error {
	if err := w.checkFenced(d); err != nil { // the node still has the pods of the former cluster
		return err
	}
	runs := func(c corev1.ContainerStatus) bool { return c.State.Running != nil }
	for _, p := range w.Pods() {
		uses := p.Namespace == d.Namespace && hostdirs.Uses(&p.Spec, d.Path)
		if uses && !podstate.Done(p) && !slices.ContainsFunc(p.Status.ContainerStatuses, runs) {
			return fmt.Errorf("its files may be of a later version than pod %s, which waits for them", p.Name)
		}
	}
	return nil
}

func (w *Worker) checkFenced(d *job.Directory) error {
	if !slices.Contains(w.Fenced(d.Namespace), d.Path) {
		return apierr.New(apierr.ErrConflict, "the node has not heard of the restore yet")
	}
	return nil
}

// awaitFence gives the node's assignment, which may come from another member than the job, some time to catch up.
func (w *Worker) awaitFence(ctx context.Context, d *job.Directory) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for ctx.Err() == nil && w.checkFenced(d) != nil {
		wake.Sleep(ctx, 50*time.Millisecond)
	}
}
