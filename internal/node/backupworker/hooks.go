package backupworker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// hooksTimeout limits all hooks of one phase together.
const hooksTimeout = claims.MaxHookTimeout

// hook is a hook of a running pod.
type hook struct {
	claims.Hook
	Pod, UID string
}

// hooks returns the hooks of the running containers whose pods use the volumes, and the errors of invalid
// hooks.
func (w *Worker) hooks(list []*volume, phase string) ([]hook, error) {
	var found []hook
	var errs []error
	for _, p := range w.Pods() {
		if !slices.ContainsFunc(list, func(v *volume) bool { return v.isUsedBy(p) }) {
			continue
		}
		h, err := claims.HookOf(p, phase)
		if err != nil {
			errs = append(errs, fmt.Errorf("pod %s: %w", p.Name, err))
		} else if h != nil && isRunning(p, h.Container) {
			found = append(found, hook{Hook: *h, Pod: p.Name, UID: string(p.UID)})
		}
	}
	return found, errors.Join(errs...)
}

func isRunning(p *corev1.Pod, container string) bool {
	statuses := slices.Concat(p.Status.ContainerStatuses, p.Status.InitContainerStatuses)
	return slices.ContainsFunc(statuses, func(s corev1.ContainerStatus) bool {
		return s.Name == container && s.State.Running != nil
	})
}

// withHooks calls backup between the pods' hooks. backup may run the post hooks early. A hook that fails
// makes the backup count as not consistent, which is better than no backup.
func (w *Worker) withHooks(
	ctx context.Context, namespace string, list []*volume, backup func(finishHooks func()) error,
) error {
	pre, invalidPre := w.hooks(list, claims.PreHook)
	post, invalidPost := w.hooks(list, claims.PostHook)
	file := beneath.Join(w.HooksDir, namespace)
	if err := w.saveHooks(file, post); err != nil {
		return err
	}
	preErr := w.runHooks(ctx, pre)
	runPost := sync.OnceValue(func() error {
		err := w.runHooks(context.WithoutCancel(ctx), post)
		return errors.Join(err, os.RemoveAll(file))
	})
	err := backup(func() { _ = runPost() }) // the next line gets the same error
	postErr := runPost()
	if failed := errors.Join(invalidPre, invalidPost, preErr, postErr); failed != nil {
		for _, v := range list {
			v.result.Inconsistent = failed.Error()
		}
	}
	return err
}

// saveHooks writes the hooks that resumeHooks runs if noded is killed.
func (w *Worker) saveHooks(file string, list []hook) error {
	if len(list) == 0 {
		return nil
	}
	text, err := json.Marshal(list)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(w.HooksDir, 0o700); err != nil {
		return err
	}
	return atomicfile.Write(file, text, 0o600)
}

// runHooks runs all hooks, and returns the errors of those that are not optional.
func (w *Worker) runHooks(ctx context.Context, list []hook) error {
	ctx, cancel := context.WithTimeout(ctx, hooksTimeout)
	defer cancel()
	var errs []error
	for _, h := range list {
		if err := w.runHook(ctx, h); err != nil && !h.Optional {
			errs = append(errs, fmt.Errorf("the %s hook of pod %s: %w", h.Phase, h.Pod, err))
		}
	}
	return errors.Join(errs...)
}

func (w *Worker) runHook(ctx context.Context, h hook) error {
	tooSlow := fmt.Errorf("not finished after %v: raise its timeout", h.Timeout)
	ctx, cancel := context.WithTimeoutCause(ctx, h.Timeout, tooSlow)
	defer cancel()
	err := w.Exec(ctx, h.UID, h.Container, h.Command)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// resumeHooks runs the hooks that a killed noded owes its pods, which may be holding locks. It calls ready as
// soon as no new backup can overtake these hooks.
func (w *Worker) resumeHooks(ctx context.Context, ready func()) {
	files, readErr := os.ReadDir(w.HooksDir)
	var running errgroup.Group
	for _, f := range files {
		unlock, free := w.backingUp.TryLock(f.Name())
		if !free {
			continue
		}
		running.Go(func() error {
			defer unlock()
			return w.runSavedHooks(ctx, beneath.Join(w.HooksDir, f.Name()))
		})
	}
	ready()
	hooksErr := running.Wait()
	if err := cmp.Or(readErr, hooksErr); err != nil && !errors.Is(err, fs.ErrNotExist) {
		w.Log.Warn("run the hooks of an interrupted backup failed", "err", err)
	}
}

// runSavedHooks runs the hooks in a file, and removes the file unless ctx has ended.
func (w *Worker) runSavedHooks(ctx context.Context, file string) error {
	list, err := readHooks(file)
	if err == nil {
		err = w.runHooks(ctx, list)
	}
	if ctx.Err() != nil {
		return err
	}
	return errors.Join(err, os.Remove(file))
}

func readHooks(file string) ([]hook, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var list []hook
	err = json.Unmarshal(text, &list)
	return list, err
}

// hasHooks reports whether any pod of the volumes has a hook, even an invalid one.
func (w *Worker) hasHooks(list []*volume) bool {
	return slices.ContainsFunc([]string{claims.PreHook, claims.PostHook}, func(phase string) bool {
		found, err := w.hooks(list, phase)
		return len(found) > 0 || err != nil
	})
}
