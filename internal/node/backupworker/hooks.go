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

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
)

// hooksTimeout limits all hooks of one phase together.
const hooksTimeout = claims.MaxHookTimeout

// hook is a hook of a running pod.
type hook struct {
	claims.Hook
	Pod, UID string
}

// hooks returns the hooks of the running containers whose pods use the volumes.
func (w *Worker) hooks(list []*volume, phase string) (out []hook, failed error) {
	for _, p := range w.Pods() {
		if !slices.ContainsFunc(list, func(v *volume) bool { return claims.Uses(p, v.Object) }) {
			continue
		}
		h, err := claims.HookOf(p, phase)
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("pod %s: %w", p.Name, err))
		} else if h != nil && slices.ContainsFunc(slices.Concat(p.Status.ContainerStatuses, p.Status.InitContainerStatuses),
			func(s corev1.ContainerStatus) bool { return s.Name == h.Container && s.State.Running != nil }) {
			out = append(out, hook{*h, p.Name, string(p.UID)})
		}
	}
	return out, failed
}

// withHooks calls backup between the pods' hooks. backup may run the later hooks early. A hook that fails makes the backup count as
// not consistent, which is better than no backup.
func (w *Worker) withHooks(ctx context.Context, namespace string, list []*volume, backup func(finishHooks func()) error) error {
	file := beneath.Join(w.HooksDir, namespace)
	before, invalidBefore := w.hooks(list, claims.PreHook)
	after, invalidAfter := w.hooks(list, claims.PostHook)
	if len(after) > 0 {
		text, err := json.Marshal(after)
		if err = cmp.Or(err, os.MkdirAll(w.HooksDir, 0o700), atomicfile.Write(file, text, 0o600)); err != nil {
			return err
		}
	}
	failed := errors.Join(invalidBefore, invalidAfter, w.runHooks(ctx, before))
	finish := sync.OnceFunc(func() {
		failed = errors.Join(failed, w.runHooks(context.WithoutCancel(ctx), after), os.RemoveAll(file))
	})
	err := backup(finish)
	if finish(); failed != nil {
		for _, v := range list {
			v.result.Inconsistent = failed.Error()
		}
	}
	return err
}

func (w *Worker) runHooks(ctx context.Context, list []hook) (failed error) {
	ctx, cancel := context.WithTimeout(ctx, hooksTimeout)
	defer cancel()
	for _, h := range list {
		ctx, cancel := context.WithTimeoutCause(ctx, h.Timeout, fmt.Errorf("not finished after %v: raise its timeout", h.Timeout))
		if err := w.Exec(ctx, h.UID, h.Container, h.Command); err != nil && !h.Optional {
			failed = errors.Join(failed, fmt.Errorf("the %s hook of pod %s: %w", h.Phase, h.Pod, cmp.Or(context.Cause(ctx), err)))
		}
		cancel()
	}
	return failed
}

// resumeHooks runs the hooks that a killed noded owes its pods, which may be holding locks. It calls ready as soon as no new backup
// can overtake these hooks.
func (w *Worker) resumeHooks(ctx context.Context, ready func()) {
	files, err := os.ReadDir(w.HooksDir)
	var running errgroup.Group
	for _, f := range files {
		if unlock, free := w.backingUp.TryLock(f.Name()); free {
			running.Go(func() error {
				defer unlock()
				return w.runHooksOf(ctx, beneath.Join(w.HooksDir, f.Name()))
			})
		}
	}
	ready()
	if err = cmp.Or(err, running.Wait()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		w.Log.Warn("run the hooks of an interrupted backup failed", "err", err)
	}
}

// runHooksOf runs the hooks in a file, and removes the file unless ctx has ended.
func (w *Worker) runHooksOf(ctx context.Context, file string) error {
	var list []hook
	text, err := os.ReadFile(file)
	if err = cmp.Or(err, json.Unmarshal(text, &list)); err == nil {
		err = w.runHooks(ctx, list)
	}
	if ctx.Err() == nil {
		err = errors.Join(err, os.Remove(file))
	}
	return err
}
