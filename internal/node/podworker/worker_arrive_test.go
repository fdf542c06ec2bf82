package podworker

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/volumes"
)

func TestImageIsCollectedWhileTheContainerWaits(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		p.Spec.Containers[0].Image = "other"
		p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{
			ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "missing"}},
		}}
		b.run(p)
		b.is(p, "Pending | a CreateContainerConfigError")
		b.imgs.mu.Lock()
		clear(b.imgs.have)
		b.imgs.mu.Unlock()
		time.Sleep(time.Minute)
		if _, ok := b.imgs.Lookup("other"); !ok {
			t.Error("the image was not pulled again")
		}
	})
}

func TestImportedImageIsFetchedFirst(t *testing.T) {
	for _, tt := range []struct {
		name  string
		image string
		want  string
	}{
		{"another node has it", "listed/app", "Running Ready | a Running ready"},
		{"no node has it", "listed/lost", "Pending | a ErrImageNeverPull"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
				p.Spec.Containers[0].Image = tt.image
				p.Spec.Containers[0].ImagePullPolicy = corev1.PullNever
				b.run(p)
				b.is(p, tt.want)
				if b.had("no node has it") != (tt.image == "listed/lost") {
					t.Errorf("%s: wrong Events", tt.image)
				}
			})
		})
	}
}

// TestImageArrives: a container that waits for an image starts as soon as the image is on the
// node, regardless of the remaining back-off.
func TestImageArrives(t *testing.T) {
	unreachable := apierr.Unavailable("pull no/such: dial tcp: no route to host")
	tests := map[string]struct {
		policy   corev1.PullPolicy
		fail     error
		takes    time.Duration
		imported bool
		after    time.Duration // until the container runs
		want     string        // the status then
		event    string
	}{
		"pulled by another pod": {corev1.PullIfNotPresent, unreachable, 0, false, 0, "Running Ready | a Running ready",
			"already present on machine"},
		"never pulled": {corev1.PullNever, nil, 0, false, 0, "Running Ready | a Running ready", "already present on machine"},
		"imported, to be pulled always": {corev1.PullAlways, unreachable, 0, true, 0, "Running Ready | a Running ready",
			`Normal Pulled: Container image "no/such", imported on this machine, is used without asking a registry`},
		"a login of another pod is not for all": {corev1.PullAlways, unreachable, 0, false, 0, "Pending | a ErrImagePull",
			"Warning Failed: Error: ErrImagePull"},
		"while a pull hangs": {corev1.PullIfNotPresent, unreachable, time.Hour, false, pullEnds,
			"Running Ready | a Running ready", "already present on machine"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				b.imgs.fail = tt.fail
				b.imgs.takes = tt.takes
				p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
				p.Spec.Containers[0].Image = "no/such"
				p.Spec.Containers[0].ImagePullPolicy = tt.policy
				w := b.run(p)
				time.Sleep(35 * time.Second) // the next pull is due at 70 s
				b.forget()
				b.imgs.put("no/such", tt.imported)
				w.ImagesCame()
				synctest.Wait()
				time.Sleep(tt.after)
				b.is(p, tt.want)
				if !b.had(tt.event) {
					t.Errorf("events\n%s\nwant %s", strings.Join(b.events, "\n"), tt.event)
				}
			})
		})
	}
	// An image that was imported earlier is used, although a registry has the name too.
	inBubble(t, func(b *bed) {
		b.imgs.put("no/such", true)
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		p.Spec.Containers[0].Image = "no/such"
		p.Spec.Containers[0].ImagePullPolicy = corev1.PullAlways
		b.run(p)
		b.is(p, "Running Ready | a Running ready")
		if b.had("Pulling") {
			t.Errorf("events\n%s\nwant no pull", strings.Join(b.events, "\n"))
		}
	})
	// An image that was pulled before, perhaps with credentials, is available to all pods once it
	// is imported.
	inBubble(t, func(b *bed) {
		b.imgs.fail = unreachable
		b.imgs.put("no/such", false)
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		p.Spec.Containers[0].Image = "no/such"
		p.Spec.Containers[0].ImagePullPolicy = corev1.PullAlways
		w := b.run(p)
		time.Sleep(35 * time.Second)
		b.is(p, "Pending | a ImagePullBackOff")
		b.imgs.put("no/such", true)
		w.ImagesCame()
		b.is(p, "Running Ready | a Running ready")
	})
}

// TestWhatPodsMissArrives: a pod continues as soon as an object that it needs exists.
func TestWhatPodsMissArrives(t *testing.T) {
	t.Run("pull secret", func(t *testing.T) {
		inBubble(t, func(b *bed) {
			b.imgs.fail = apierr.New(apierr.ErrUnauthorized, "denied")
			p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
			p.Spec.Containers[0].Image = "no/such"
			p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "login"}}
			w := b.run(p)
			time.Sleep(35 * time.Second)
			b.is(p, "Pending | a ImagePullBackOff")
			b.imgs.mu.Lock()
			b.imgs.fail = nil
			b.imgs.mu.Unlock()
			w.Refresh() // another object changed
			b.is(p, "Pending | a ImagePullBackOff")
			b.cl.mu.Lock()
			b.cl.secrets["demo/login"] = &corev1.Secret{ObjectMeta: metav1.ObjectMeta{UID: "s"}}
			b.cl.mu.Unlock()
			w.Refresh()
			b.is(p, "Running Ready | a Running ready")
		})
	})
	t.Run("service account", func(t *testing.T) {
		inBubble(t, func(b *bed) {
			there := false
			b.node.Token = func(context.Context, *corev1.Pod, *corev1.ServiceAccountTokenProjection) (string, error) {
				if !there {
					return "", errors.New(`serviceaccounts "default" not found`)
				}
				return "a token", nil
			}
			p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
			p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{
				Sources: []corev1.VolumeProjection{{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token"}}},
			}}}}
			mountAll(p)
			w := b.run(p)
			time.Sleep(40 * time.Second) // the interval between retries is 30 s by then
			b.is(p, "Pending | a ContainerCreating")
			there = true
			w.Refresh()
			b.is(p, "Running Ready | a Running ready")
		})
	})
	t.Run("target of a debug container", func(t *testing.T) {
		inBubble(t, func(b *bed) {
			p := podOf(corev1.RestartPolicyAlways, con("a", "run", "5s", "fail"))
			w := b.run(p)
			time.Sleep(11 * time.Second) // it ended twice and starts again at 20 s
			w.Want(with(b.stored(p), con("look", "serve"), "a"))
			time.Sleep(9 * time.Second)
			synctest.Wait()
			if st := b.status(p).EphemeralContainerStatuses[0]; st.State.Running == nil {
				t.Errorf("the target runs again, and the debug container is %+v", st.State)
			}
		})
	})
}

// TestRuntimeThatIsNotThere: a pod whose RuntimeClass the node does not support waits and reports
// why.
func TestRuntimeThatIsNotThere(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.cl.runtimes = map[string]string{"safe": "gvisor"}
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		class := "safe"
		p.Spec.RuntimeClassName = &class
		w := b.run(p)
		time.Sleep(time.Minute)
		b.is(p, "Pending | a ContainerCreating")
		if want := `Warning FailedCreatePodSandBox: Failed to create pod sandbox: failed to get sandbox runtime: ` +
			`no runtime for "gvisor" is configured`; !b.had(want) {
			t.Errorf("events\n%s\nwant %s", strings.Join(b.events, "\n"), want)
		}
		b.cl.mu.Lock()
		b.cl.runtimes["safe"] = handler
		b.cl.mu.Unlock()
		w.Refresh()
		b.is(p, "Running Ready | a Running ready")
	})
}

// slowToForget is a runtime that is slow to remove a sandbox.
type slowToForget struct{ runtime.Runtime }

func (r slowToForget) RemoveSandbox(ctx context.Context, id string) error {
	time.Sleep(30 * time.Second)
	return r.Runtime.RemoveSandbox(ctx, id)
}

// TestInfoWhileTornDown: logs can be read during the teardown of the pod.
func TestInfoWhileTornDown(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.kill()
		b.hook = func(r runtime.Runtime) runtime.Runtime { return slowToForget{r} }
		b.start()
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		w := b.run(p)
		synctest.Wait()
		w.Want(deleted(b.stored(p), 30))
		time.Sleep(5 * time.Second)
		ctx, cancel := context.WithTimeout(b.ctx, time.Second)
		defer cancel()
		if info, err := w.Info(ctx, "a"); err != nil || info.Newest != 0 || info.Running {
			t.Errorf("%+v, %v", info, err)
		}
		time.Sleep(30 * time.Second)
		b.removed(p, w)
	})
}

// appliedVolumes counts how often each volume was applied.
type appliedVolumes struct {
	fakeVolumes
	mu     sync.Mutex
	counts map[string]int
}

func (a *appliedVolumes) Apply(ctx context.Context, cfg volumes.Config) (map[string]string, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, v := range cfg.Volumes {
		a.counts[v.Name]++
	}
	return a.fakeVolumes.Apply(ctx, cfg)
}

// TestTokenWithoutConfigMap: a pod whose ConfigMap was deleted still gets new tokens.
func TestTokenWithoutConfigMap(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.node.Token = func(context.Context, *corev1.Pod, *corev1.ServiceAccountTokenProjection) (string, error) {
			return "a token", nil
		}
		applied := &appliedVolumes{fakeVolumes: b.node.Volumes.(fakeVolumes), counts: map[string]int{}}
		b.node.Volumes = applied
		b.cl.maps["demo/site"] = &corev1.ConfigMap{}
		p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
		p.Spec.Volumes = []corev1.Volume{
			{Name: "site",
				VolumeSource: corev1.VolumeSource{
					ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "site"}},
				}},
			{Name: "token", VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{
				Sources: []corev1.VolumeProjection{{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token"}}},
			}}},
		}
		mountAll(p)
		w := b.run(p)
		b.is(p, "Running Ready | a Running ready")
		b.cl.mu.Lock()
		delete(b.cl.maps, "demo/site")
		b.cl.mu.Unlock()
		w.Refresh()
		synctest.Wait()
		applied.mu.Lock()
		defer applied.mu.Unlock()
		if applied.counts["site"] != 1 || applied.counts["token"] != 2 {
			t.Errorf("volumes were applied %v times, want site once and token twice", applied.counts)
		}
	})
}
