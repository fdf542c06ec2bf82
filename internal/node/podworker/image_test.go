package podworker

import (
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// pullingPod returns a pod with the image app.
func pullingPod(name string, policy corev1.PullPolicy, secrets ...string) *corev1.Pod {
	p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
	p.Name = name
	p.UID = types.UID("uid-" + name)
	p.Spec.Containers[0].Image = "app"
	p.Spec.Containers[0].ImagePullPolicy = policy
	for _, s := range secrets {
		p.Spec.ImagePullSecrets = append(p.Spec.ImagePullSecrets, corev1.LocalObjectReference{Name: s})
	}
	return p
}

func (b *bed) pullSecret(key, uid, password string) {
	b.cl.mu.Lock()
	defer b.cl.mu.Unlock()
	b.cl.secrets[key] = &corev1.Secret{ObjectMeta: metav1.ObjectMeta{UID: types.UID(uid)}, Data: map[string][]byte{
		corev1.DockerConfigJsonKey: fmt.Appendf(nil, `{"auths":{"docker.io":{"username":"me","password":%q}}}`, password),
	}}
}

// runs checks the digest from which the pod's container runs; "" means that it waits for its image.
func (b *bed) runs(what string, p *corev1.Pod, want string) {
	b.t.Helper()
	time.Sleep(30 * time.Second)
	st := b.status(p).ContainerStatuses[0]
	got := ""
	if st.State.Running != nil {
		got = st.ImageID
	}
	if got != want {
		b.t.Errorf("%s: runs %q, want %q; state %v", what, got, want, st.State)
	}
}

func TestBootNeedsNoRegistry(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.pullSecret("demo/login", "s1", "pass")
		first := pullingPod("first", corev1.PullAlways, "login")
		second := pullingPod("second", corev1.PullAlways, "login")
		b.run(first)
		b.runs("online", first, "app@sha256:1")
		b.imgs.change(func() { b.imgs.version = "2" })
		b.run(second)
		b.runs("after the tag has moved", second, "app@sha256:12")

		b.imgs.change(func() {
			b.imgs.fail = apierr.Unavailable("no route to host")
			b.imgs.version = "3"
		})
		b.reboot(first)
		b.runs("the same pod", first, "app@sha256:1")
		if !b.had("as it ran on this machine before (app@sha256:1), is used because its registry cannot be reached: no route to host") {
			t.Errorf("events %v", b.events)
		}
		for what, tt := range map[string]struct {
			change func(*corev1.Pod)
			want   string
		}{
			"template":  {func(*corev1.Pod) {}, "app@sha256:1"},
			"namespace": {func(p *corev1.Pod) { p.Namespace = "other" }, ""},
			"secrets":   {func(p *corev1.Pod) { p.Spec.ImagePullSecrets = nil }, ""},
		} {
			p := pullingPod(what, corev1.PullAlways, "login")
			tt.change(p)
			b.run(p)
			b.runs(what, p, tt.want)
		}
		b.pullSecret("demo/login", "s2", "guess")
		heir := pullingPod("heir", corev1.PullAlways, "login")
		b.run(heir)
		b.runs("another Secret of the same name", heir, "")

		b.imgs.change(func() { b.imgs.fail = apierr.New(apierr.ErrUnauthorized, "denied") })
		b.reboot(first)
		b.runs("a registry that refuses is obeyed", first, "")
	})
}

// TestRegistryHasDeletedTheImage starts a new pod of a template that has run, as a rollback does.
func TestRegistryHasDeletedTheImage(t *testing.T) {
	const pinned = "app:latest@sha256:7"
	for _, tt := range []struct {
		name, image, namespace string
		answer                 error
		want                   string
	}{
		{"a digest", pinned, "demo", apierr.ErrNotFound, "Running Ready | a Running ready"},
		{"a tag", "app", "demo", apierr.ErrNotFound, "Pending | a ErrImagePull"},
		{"another namespace", pinned, "other", apierr.ErrNotFound, "Pending | a ErrImagePull"},
		{"a refused login", pinned, "demo", apierr.ErrUnauthorized, "Pending | a ErrImagePull"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				first := pullingPod("first", corev1.PullAlways)
				first.Spec.Containers[0].Image = tt.image
				b.run(first)
				b.is(first, "Running Ready | a Running ready")
				b.imgs.change(func() { b.imgs.fail = tt.answer })
				second := pullingPod("second", corev1.PullAlways)
				second.Namespace = tt.namespace
				second.Spec.Containers[0].Image = tt.image
				b.run(second)
				b.is(second, tt.want)
			})
		})
	}
}

func TestPrivateImageNeedsItsLogin(t *testing.T) {
	down := apierr.Unavailable("no route to host")
	refused := apierr.New(apierr.ErrUnauthorized, "denied")
	for what, tt := range map[string]struct {
		policy   corev1.PullPolicy
		password string
		registry error
		want     string
	}{
		"same login, offline":     {corev1.PullIfNotPresent, "pass", down, "Running Ready | a Running ready"},
		"same login, never":       {corev1.PullNever, "pass", down, "Running Ready | a Running ready"},
		"other login, accepted":   {corev1.PullIfNotPresent, "new", nil, "Running Ready | a Running ready"},
		"other login, refused":    {corev1.PullIfNotPresent, "guess", refused, "Pending | a ErrImagePull"},
		"other login, offline":    {corev1.PullIfNotPresent, "guess", down, "Pending | a ErrImagePull"},
		"other login, never":      {corev1.PullNever, "guess", nil, "Pending | a ErrImageNeverPull"},
		"other login, disk fails": {corev1.PullAlways, "guess", errors.New("no space left"), "Pending | a ErrImagePull"},
	} {
		t.Run(what, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				b.imgs.have["app"] = true
				b.imgs.private = map[string]string{"app": "pass"}
				b.imgs.fail = tt.registry
				b.pullSecret("demo/login", "s1", tt.password)
				p := pullingPod("p", tt.policy, "login")
				b.run(p)
				b.is(p, tt.want)
				if tt.password == "pass" { // the pod starts again even if its Secret has changed
					b.pullSecret("demo/login", "s2", "new")
					b.reboot(p)
					b.runs("after a boot", p, "app@sha256:1")
				}
			})
		})
	}
}

func TestPullReportsProgress(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.imgs.takes = 2 * time.Hour
		p := pullingPod("p", corev1.PullAlways)
		b.run(p)
		time.Sleep(time.Minute)
		b.happened(`0s Normal Pulling: Pulling image "app"`,
			`10s Normal Pulling: Pulling image "app": 12.3 of 80.0 MB`, `30s Normal Pulling: Pulling image "app": 12.3 of 80.0 MB`)
		time.Sleep(3 * time.Hour)
		b.is(p, "Running Ready | a Running ready")
		if n := b.count("of 80.0 MB"); n > 30 {
			t.Errorf("%d Events", n)
		}
	})
}

func TestClusterSettingsEndTheBackOff(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := pullingPod("p", corev1.PullAlways)
		b.imgs.fail = apierr.Unavailable("unknown authority")
		w := b.run(p)
		time.Sleep(35 * time.Second)
		b.imgs.change(func() { b.imgs.fail = nil })
		b.cl.mu.Lock()
		b.cl.maps["kube-system/wherry"] = &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{UID: "m"}}
		b.cl.mu.Unlock()
		w.Refresh()
		b.is(p, "Running Ready | a Running ready")
	})
}

func TestImageConfiguration(t *testing.T) {
	p := podOf(corev1.RestartPolicyAlways, corev1.Container{Name: "a", Image: "img"})
	w, _ := lone(t, p)
	w.record.state.containers["a"].image = &images.Image{Config: images.ContainerConfig{
		Entrypoint: []string{""}, Cmd: []string{"run"}, Env: []string{"HOSTNAME=0.0.0.0"}, WorkingDir: "srv",
	}}
	cfg, err := w.starter.configs.container(t.Context(), w.record, &p.Spec.Containers[0], w.record.state.containers["a"])
	if err != nil || !slices.Equal(cfg.Args, []string{"run"}) || !slices.Contains(cfg.Env, "HOSTNAME=0.0.0.0") || cfg.Cwd != "/srv" {
		t.Errorf("got %q with %q in %q: %v", cfg.Args, cfg.Env, cfg.Cwd, err)
	}
}

func TestStatusNamesTheObstacleOfAPull(t *testing.T) {
	tests := []struct {
		name string
		err  error
		want messages.PullObstacle
	}{
		{"DNS fails", apierr.Unavailable("no such host"), messages.RegistryUnreachable},
		{"the disk is full", apierr.New(apierr.ErrInternal, "pull: %w", syscall.ENOSPC), messages.NoSpaceForImage},
		{"the image is unknown", apierr.New(apierr.ErrNotFound, "no such image"), ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				b.imgs.change(func() { b.imgs.fail = tt.err })
				p := pullingPod("p", corev1.PullAlways, "login")
				b.run(p)
				time.Sleep(time.Minute)
				synctest.Wait()
				message := b.status(p).ContainerStatuses[0].State.Waiting.Message
				if got := messages.ParsePullObstacle(message); got != tt.want {
					t.Errorf("after the error %v, the message is %q, want the obstacle %q", tt.err, message, tt.want)
				}
			})
		})
	}
}
