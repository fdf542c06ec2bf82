package faults

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// writer creates ConfigMaps named NAME-1, NAME-2 … one after the other, through any
// member that responds, and records which of them were acknowledged.
type writer struct {
	k     *kubernetes.Clientset
	ns    string
	name  string
	acked []int
	last  atomic.Int64 // time of the last acknowledgement, in ns
	count atomic.Int64
	worst time.Duration // between two acknowledgements
	errs  []string
	end   func() // stops the writer and waits for it; may be called twice
}

// startWriter starts a writer that runs until its end function is called or the test
// ends.
func startWriter(t *testing.T, ns, name string) *writer {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	w, done := &writer{k: harness.Kube(t, ""), ns: ns, name: name}, make(chan struct{})
	w.end = func() { cancel(); <-done }
	go func() { defer close(done); w.run(ctx) }()
	t.Cleanup(w.end)
	return w
}

func (w *writer) run(ctx context.Context) {
	w.last.Store(time.Now().UnixNano())
	for i := 1; ctx.Err() == nil; i++ {
		limited, cancel := context.WithTimeout(ctx, harness.Attempt)
		_, err := w.k.CoreV1().ConfigMaps(w.ns).Create(limited,
			&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: w.name + "-" + strconv.Itoa(i)}}, metav1.CreateOptions{})
		cancel()
		if err != nil {
			if ctx.Err() == nil {
				w.errs = append(w.errs, err.Error())
				time.Sleep(10 * time.Millisecond)
			}
			continue
		}
		now := time.Now()
		w.worst = max(w.worst, now.Sub(time.Unix(0, w.last.Load())))
		w.last.Store(now.UnixNano())
		w.acked = append(w.acked, i)
		w.count.Add(1)
	}
}

// check verifies through each member that every acknowledged write is present.
func (w *writer) check(t *testing.T) {
	t.Helper()
	for _, member := range harness.Members {
		var list *corev1.ConfigMapList
		harness.Eventually(t, func() (err error) {
			ctx, cancel := context.WithTimeout(t.Context(), harness.Attempt)
			defer cancel()
			list, err = harness.Kube(t, member).CoreV1().ConfigMaps(w.ns).List(ctx, metav1.ListOptions{})
			return err
		})
		has := map[string]bool{}
		for _, c := range list.Items {
			has[c.Name] = true
		}
		for _, i := range w.acked {
			if !has[w.name+"-"+strconv.Itoa(i)] {
				t.Errorf("write %s-%d of %d was acknowledged and is not on %s", w.name, i, len(w.acked), member)
			}
		}
	}
}

// TestLeaderKilled kills leaders during writes: acknowledged writes must not be lost.
func TestLeaderKilled(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	w := startWriter(t, ns, "w")
	var gaps []string
	for range 3 {
		more(t, w, 50)
		was := harness.Leader(t)
		killed := time.Now()
		if err := harness.Shared.Kill(t.Context(), was, ""); err != nil {
			t.Fatal(err)
		}
		had := w.count.Load()
		harness.Eventually(t, func() error {
			if w.count.Load() < had+2 { // a write may have been acknowledged in the meantime
				return fmt.Errorf("no write after %s was killed", was)
			}
			return nil
		})
		gaps = append(gaps, time.Unix(0, w.last.Load()).Sub(killed).Round(time.Millisecond).String())
		harness.Replaced(t, was)
		if err := harness.Shared.Start(t.Context(), was, ""); err != nil {
			t.Fatal(err)
		}
		harness.Eventually(t, func() error { return harness.CheckMembers(t.Context()) })
	}
	more(t, w, 20)
	w.end()
	w.check(t)
	t.Logf("%d writes acknowledged, %d failed; leader killed to the next writes: %s; longest pause %v", len(w.acked), len(w.errs),
		strings.Join(gaps, ", "), w.worst.Round(time.Millisecond))
	for _, e := range w.errs {
		if len(w.errs) < 20 {
			t.Log(e)
		}
	}
}

func more(t *testing.T, w *writer, n int64) {
	t.Helper()
	want := w.count.Load() + n
	harness.Eventually(t, func() error {
		if got := w.count.Load(); got < want {
			return fmt.Errorf("%d writes, want %d", got, want)
		}
		return nil
	})
}

// TestFollowersKilled writes while followers are killed and restarted, one at a time.
func TestFollowersKilled(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	w := startWriter(t, ns, "w")
	for _, c := range harness.Members {
		if c == harness.Leader(t) {
			continue
		}
		if err := harness.Shared.Kill(t.Context(), c, ""); err != nil {
			t.Fatal(err)
		}
		more(t, w, 30)
		if err := harness.Shared.Start(t.Context(), c, ""); err != nil {
			t.Fatal(err)
		}
		harness.Eventually(t, func() error { return harness.CheckMembers(t.Context()) })
	}
	w.end()
	w.check(t)
}

// TestFollowerCutOff and TestLeaderCutOff disconnect a member from the network. It
// must reject writes and must not return stale data for consistent reads.
func TestFollowerCutOff(t *testing.T) { cutMember(t, harness.Follower(t)) }

func TestLeaderCutOff(t *testing.T) { cutMember(t, harness.Leader(t)) }

func cutMember(t *testing.T, cut string) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	harness.Created(t, harness.Kube(t, "").CoreV1().ConfigMaps(ns).Create, &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "x"},
		Data:       map[string]string{"v": "old"},
	})
	inside := harness.KubeFrom(t, cut, cut).CoreV1().RESTClient() // a client on the disconnected machine
	read := func(ctx context.Context, version string) (string, error) {
		var c corev1.ConfigMap
		err := inside.Get().Namespace(ns).Resource("configmaps").Name("x").Param("timeout", "10s").Param("resourceVersion",
			version).Do(ctx).Into(&c)
		return c.Data["v"], err
	}
	var other string
	for _, c := range harness.Members {
		if c != cut {
			other = c
		}
	}
	harness.Eventually(t, func() error {
		got, err := read(t.Context(), "")
		if err == nil && got != "old" {
			err = fmt.Errorf("before the partition: %s", got)
		}
		return err
	})
	if err := harness.Shared.Cut(t.Context(), cut); err != nil {
		t.Fatal(err)
	}
	begun := time.Now()
	outside := harness.Kube(t, other).CoreV1().ConfigMaps(ns)
	harness.Eventually(t, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), harness.Attempt)
		defer cancel()
		_, err := outside.Patch(ctx, "x", "application/merge-patch+json", []byte(`{"data":{"v":"new"}}`), metav1.PatchOptions{})
		return err
	})
	t.Logf("the other members accepted a write %v after the partition began", time.Since(begun).Round(time.Millisecond))
	var asking sync.WaitGroup
	var unsure sync.Map // requests with an unknown outcome: they may succeed if they were in flight at the disconnection
	for what, verb := range map[string]*rest.Request{
		"read": inside.Get().Name("x"), "list": inside.Get(), "delete": inside.Delete().Name("x"),
		"write": inside.Post().Body(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "never"}}),
	} {
		asking.Go(func() {
			begun := time.Now()
			err := verb.Namespace(ns).Resource("configmaps").Param("timeout", "3s").Do(t.Context()).Error()
			// the default timeout would be a minute
			if took := time.Since(begun); err == nil || !unavailable(err) || took > 50*time.Second {
				t.Errorf("a %s on the partitioned member, after %v: %v", what, took, err)
			} else {
				t.Logf("a %s is refused after %v: %v", what, took.Round(time.Millisecond), err)
				if strings.Contains(err.Error(), "may or may not have been done") {
					unsure.Store(what, true)
				}
			}
		})
	}
	asking.Wait()
	// A read of any version returns the local state.
	if got, err := read(t.Context(), "0"); err != nil || got != "old" {
		t.Errorf("a read of any version: %v %v", got, err)
	}
	if err := harness.Shared.Heal(t.Context(), cut); err != nil {
		t.Fatal(err)
	}
	begun = time.Now()
	harness.Eventually(t, func() error {
		got, err := read(t.Context(), "")
		if err == nil && got != "new" {
			t.Errorf("a linearizable read after the partition returned %s", got)
		}
		if _, may := unsure.Load("delete"); may && apierrors.IsNotFound(err) {
			err = nil
		}
		return err
	})
	t.Logf("after the partition healed, the new value was read after %v", time.Since(begun).Round(time.Millisecond))
	harness.Eventually(t, func() error { return harness.CheckMembers(t.Context()) })
	harness.Eventually(t, func() error {
		_, err := outside.Get(t.Context(), "never", metav1.GetOptions{})
		if _, may := unsure.Load("write"); err == nil && !may {
			t.Fatal("a refused write took effect")
		}
		if err == nil {
			return nil
		}
		if !apierrors.IsNotFound(err) {
			return err
		}
		return nil
	})
}

// unavailable reports whether an error says that the member cannot serve the request
// now.
func unavailable(err error) bool {
	return apierrors.IsServiceUnavailable(err) || apierrors.IsTimeout(err) || apierrors.IsServerTimeout(err)
}

// TestNoMajority stops two of three members. The remaining member must reject writes, and
// accept them when a second member is back.
func TestNoMajority(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	for _, c := range harness.Members[1:] {
		if err := harness.Shared.Kill(t.Context(), c, ""); err != nil {
			t.Fatal(err)
		}
	}
	begun, limit := time.Now(), 2*time.Second
	harness.Eventually(t, func() error { // a slow client may time out before it receives the reason
		limit *= 2
		out, err := harness.TryWherry(t, "", "--server", "https://c1:6443", "--request-timeout="+limit.String(), "-n", ns, "create",
			"configmap", "x")
		var exit *testbed.ExitError
		if !errors.As(err, &exit) {
			t.Fatalf("the command succeeded: %v\n%s", err, out)
		}
		if !strings.Contains(exit.Stderr, "the write") {
			return err
		}
		t.Logf("after %v: %s", time.Since(begun).Round(time.Millisecond), strings.TrimSpace(exit.Stderr))
		return nil
	})
	if err := harness.Shared.Start(t.Context(), harness.Members[1], ""); err != nil {
		t.Fatal(err)
	}
	harness.Created(t, harness.Kube(t, "c1").CoreV1().ConfigMaps(ns).Create, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "y"}})
}

// TestMemberStopped stops a member with SIGTERM, as an upgrade does: writes must continue, and no
// acknowledged write may be lost. raftstore's TestCloseHandsOver checks that no election timeout passes.
func TestMemberStopped(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	w := startWriter(t, ns, "w")
	for range 3 {
		more(t, w, 30)
		was := harness.Leader(t)
		begun := time.Now()
		if err := harness.Shared.Stop(t.Context(), was, ""); err != nil {
			t.Fatal(err)
		}
		t.Logf("%s stopped in %v", was, time.Since(begun).Round(time.Millisecond))
		more(t, w, 10)
		if err := harness.Shared.Start(t.Context(), was, ""); err != nil {
			t.Fatal(err)
		}
		harness.Eventually(t, func() error { return harness.CheckMembers(t.Context()) })
	}
	w.end()
	w.check(t)
	t.Logf("%d writes, %d failed, longest pause %v", len(w.acked), len(w.errs), w.worst.Round(time.Millisecond))
	if len(w.errs) > 0 {
		t.Logf("%q", w.errs[:min(5, len(w.errs))])
	}
}
