package backupworker

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumes/inplace"
)

const preHook = "pre.hook.backup.velero.io/"

// podWithHooks returns a running pod that uses a claim, with the hooks lock and unlock.
func podWithHooks(claim string) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db"}}
	p.Annotations = map[string]string{
		preHook + "command":                   `["lock", "all"]`,
		"post.hook.backup.wherry.dev/command": "unlock",
	}
	p.Spec.Containers = []corev1.Container{{Name: "main"}}
	p.Spec.Volumes = make([]corev1.Volume, 1)
	p.Spec.Volumes[0].PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}
	p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main"}}
	p.Status.ContainerStatuses[0].State.Running = &corev1.ContainerStateRunning{}
	return p
}

// hookBed is a worker without volumes that notes its steps. The command fail fails, and hang never ends.
type hookBed struct {
	*Worker
	steps []string
}

func newHookBed(t *testing.T, p *corev1.Pod) *hookBed {
	b := &hookBed{}
	b.Worker = &Worker{
		Directories: &inplace.Directories{RecordDir: t.TempDir()},
		HooksDir:    t.TempDir() + "/hooks",
		Log:         slog.New(slog.DiscardHandler),
		Pods:        func() []*corev1.Pod { return []*corev1.Pod{p} },
		Exec: func(ctx context.Context, _, _ string, command []string) error {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			b.steps = append(b.steps, strings.Join(command, "-"))
			switch command[0] {
			case "fail":
				return errors.New("exit code 1")
			case "hang":
				<-ctx.Done()
			}
			return ctx.Err()
		},
	}
	return b
}

func (b *hookBed) check(t *testing.T, steps string, hookFiles int) {
	t.Helper()
	if got := strings.Join(b.steps, " "); got != steps {
		t.Errorf("steps: got %q, want %q", got, steps)
	}
	if files, _ := os.ReadDir(b.HooksDir); len(files) != hookFiles {
		t.Errorf("files with outstanding hooks: got %v, want %d", files, hookFiles)
	}
}

func TestHooks(t *testing.T) {
	annotate := func(pairs ...string) func(*corev1.Pod) {
		return func(p *corev1.Pod) {
			for pair := range slices.Chunk(pairs, 2) {
				p.Annotations[preHook+pair[0]] = pair[1]
			}
		}
	}
	for _, c := range []struct {
		name   string
		change func(*corev1.Pod)
		// early means that the backup has its clone, and cancelled that its job ends.
		early, cancelled    bool
		steps, inconsistent string
	}{
		{name: "around the backup", change: annotate(), steps: "lock-all backup unlock"},
		{name: "around the clone", change: annotate(), early: true, steps: "lock-all unlock backup"},
		{name: "the job is cancelled", change: annotate(), cancelled: true, steps: "lock-all backup unlock"},
		{
			name: "a hook fails", change: annotate("command", "fail"),
			steps: "fail backup unlock", inconsistent: "the pre hook of pod db: exit code 1",
		},
		{
			name: "an optional hook fails", change: annotate("command", "fail", "on-error", "Continue"),
			steps: "fail backup unlock",
		},
		{
			name: "a hook hangs", change: annotate("command", "hang"),
			steps:        "hang backup unlock",
			inconsistent: "the pre hook of pod db: not finished after 30s: raise its timeout",
		},
		{
			name: "a hook is invalid", change: annotate("container", "other"),
			steps:        "backup unlock",
			inconsistent: "pod db: annotation " + preHook + "container: must name a container of the pod",
		},
		{
			name:   "the container is not running",
			change: func(p *corev1.Pod) { p.Status = corev1.PodStatus{} }, steps: "backup",
		},
		{
			name: "the pod is of another namespace", change: func(p *corev1.Pod) { p.Namespace = "other" },
			steps: "backup",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				p := podWithHooks("a")
				c.change(p)
				b := newHookBed(t, p)
				v := &volume{Volume: volumeOf("a"), result: &job.Result{}}
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				no(t, b.withHooks(ctx, "shop", []*volume{v}, func(finishHooks func()) error {
					if c.early {
						finishHooks()
					}
					if c.cancelled {
						cancel()
					}
					b.steps = append(b.steps, "backup")
					return nil
				}))
				b.check(t, c.steps, 0)
				if v.result.Inconsistent != c.inconsistent {
					t.Errorf("inconsistent: got %q, want %q", v.result.Inconsistent, c.inconsistent)
				}
			})
		})
	}
}

func TestPostHookRunsAfterCrash(t *testing.T) {
	killed := newHookBed(t, podWithHooks("a"))
	next := newHookBed(t, nil)
	v := &volume{Volume: volumeOf("a"), result: &job.Result{}}
	no(t, killed.withHooks(t.Context(), "shop", []*volume{v}, func(func()) error {
		return os.CopyFS(next.HooksDir, os.DirFS(killed.HooksDir))
	}))
	stopping, stop := context.WithCancel(t.Context())
	stop()
	next.resumeHooks(stopping, func() {})
	next.check(t, "", 1) // still outstanding
	next.resumeHooks(t.Context(), func() {})
	next.check(t, "unlock", 0)
}
