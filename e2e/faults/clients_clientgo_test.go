package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit"
)

const (
	protobufType = "application/vnd.kubernetes.protobuf"
	syncWrites   = 10_000
	syncWriters  = 20
)

// plainLists makes a reflector use list and watch separately, as before client-go 1.35.
type plainLists struct{ *cache.ListWatch }

// IsWatchListSemanticsUnSupported is the method by which reflectors detect this.
func (plainLists) IsWatchListSemanticsUnSupported() bool { return true }

// seen is an informer under test and the events that its handlers received.
type seen struct {
	name     string
	cut      *cutter
	informer cache.SharedIndexInformer

	mu   sync.Mutex
	last map[string]uint64 // revision by name, 0 when deleted
	errs []error
}

func revisionIn(obj any) (name string, n uint64, err error) {
	if gone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
		obj = gone.Obj
	}
	m, err := meta.Accessor(obj)
	if err != nil {
		return "", 0, err
	}
	n, err = strconv.ParseUint(m.GetResourceVersion(), 10, 64)
	return m.GetName(), n, err
}

// note checks that an object's revisions only increase, and that creations and
// deletions alternate.
func (s *seen) note(what string, obj any) {
	name, n, err := revisionIn(obj)
	s.mu.Lock()
	defer s.mu.Unlock()
	was, there := s.last[name]
	switch {
	case err != nil:
	case what == "add" && there, what != "add" && !there:
		err = fmt.Errorf("%s of %s at %d: existed before: %v", what, name, n, there)
	case what == "update" && n < was: // a new list repeats known objects
		err = fmt.Errorf("%s of %s from %d to %d", what, name, was, n)
	}
	if err != nil && len(s.errs) < 10 {
		s.errs = append(s.errs, err)
	}
	s.last[name] = n
	if what == "delete" {
		delete(s.last, name)
	}
}

// inform starts an informer for a namespace's ConfigMaps.
func inform(t *testing.T, ns, media string, plain bool) *seen {
	t.Helper()
	config, err := harness.Shared.RESTConfig(testbed.Client, "")
	if err != nil {
		t.Fatal(err)
	}
	s := &seen{name: media, cut: &cutter{bodies: map[*cutBody]bool{}}, last: map[string]uint64{}}
	config.ContentType, config.AcceptContentTypes = media, media
	config.Wrap(func(rt http.RoundTripper) http.RoundTripper {
		s.cut.RoundTripper = rt
		return s.cut
	})
	k, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	lw := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			return k.CoreV1().ConfigMaps(ns).List(ctx, o)
		},
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			return k.CoreV1().ConfigMaps(ns).Watch(ctx, o)
		},
	}
	var from cache.ListerWatcher = lw
	if plain {
		s.name += " plain"
		from = plainLists{lw}
	}
	s.informer = cache.NewSharedIndexInformer(from, &corev1.ConfigMap{}, 0, nil)
	if _, err := s.informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(obj any) { s.note("add", obj) },
		UpdateFunc: func(_, obj any) { s.note("update", obj) },
		DeleteFunc: func(obj any) { s.note("delete", obj) },
	}); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); s.informer.RunWithContext(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
	harness.Eventually(t, func() error {
		if !s.informer.HasSynced() {
			return errors.New("the informer is not in sync")
		}
		return nil
	})
	return s
}

// busy creates, updates and deletes ConfigMaps, each name by one goroutine, and records
// the acknowledged revisions.
type busy struct {
	k     *kubernetes.Clientset
	ns    string
	count atomic.Int64

	mu    sync.Mutex
	acked map[uint64]string
	lost  int // writes without a response
}

func (b *busy) ack(m *corev1.ConfigMap, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil {
		b.lost++
		return
	}
	n, _ := strconv.ParseUint(m.ResourceVersion, 10, 64)
	b.acked[n] = m.Name
	b.count.Add(1)
}

// latest returns the last acknowledged revision.
func (b *busy) latest() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Max(slices.Collect(maps.Keys(b.acked)))
}

func (b *busy) write(ctx context.Context, writer int) {
	maps := b.k.CoreV1().ConfigMaps(b.ns)
	for i := 0; b.count.Load() < syncWrites && ctx.Err() == nil; i++ {
		m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("w%02d-%d", writer, i%10)},
			Data: map[string]string{"i": strconv.Itoa(i)}}
		within, cancel := context.WithTimeout(ctx, harness.Attempt)
		switch i / 10 % 5 {
		case 0:
			made, err := maps.Create(within, m, metav1.CreateOptions{})
			if !apierrors.IsAlreadyExists(err) { // created without a response, or not deleted
				b.ack(made, err)
			}
		case 4:
			if err := maps.Delete(within, m.Name, metav1.DeleteOptions{}); err == nil {
				b.count.Add(1)
			}
		default:
			made, err := maps.Update(within, m, metav1.UpdateOptions{})
			if !apierrors.IsNotFound(err) {
				b.ack(made, err)
			}
		}
		cancel()
	}
}

// follow records every revision that a retrying watch receives.
func follow(ctx context.Context, t *testing.T, k *kubernetes.Clientset, ns, from string) (told func() (map[uint64]int, []error)) {
	t.Helper()
	w, err := watchtools.NewRetryWatcherWithContext(ctx, from,
		&cache.ListWatch{WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			return k.CoreV1().ConfigMaps(ns).Watch(ctx, o)
		}})
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	var errs []error
	revisions, last := map[uint64]int{}, uint64(0)
	go func() {
		for e := range w.ResultChan() {
			_, n, err := revisionIn(e.Object)
			mu.Lock()
			if err == nil && n <= last {
				err = fmt.Errorf("%s at %d after %d", e.Type, n, last)
			}
			if err != nil {
				errs = append(errs, err)
			}
			last = n
			revisions[n]++
			mu.Unlock()
		}
	}()
	t.Cleanup(func() { w.Stop(); <-w.Done() })
	return func() (map[uint64]int, []error) {
		mu.Lock()
		defer mu.Unlock()
		out := map[uint64]int{}
		for n, times := range revisions {
			out[n] = times
		}
		return out, errs
	}
}

// TestClientGoInformers checks that informers stay in sync over many writes, while the
// leader is killed and while the server discards the revisions that they saw last.
func TestClientGoInformers(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	k := harness.Kube(t, "")
	list, err := k.CoreV1().ConfigMaps(ns).List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	told := follow(t.Context(), t, k, ns, list.ResourceVersion)
	var all []*seen
	for _, media := range []string{"application/json", protobufType} {
		all = append(all, inform(t, ns, media, false), inform(t, ns, media, true))
	}
	b := &busy{k: k, ns: ns, acked: map[uint64]string{}}
	var writing sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	defer writing.Wait()
	defer cancel()
	began := time.Now()
	for i := range syncWriters {
		writing.Go(func() { b.write(ctx, i) })
	}
	reach := func(n int64) {
		t.Helper()
		harness.Eventually(t, func() error {
			if got := b.count.Load(); got < n {
				return fmt.Errorf("%d writes, want %d", got, n)
			}
			return nil
		})
	}
	reach(syncWrites / 4)
	was := harness.Leader(t)
	if err := harness.Shared.Kill(t.Context(), was, ""); err != nil {
		t.Fatal(err)
	}
	reach(syncWrites / 2)
	if err := harness.Shared.Start(t.Context(), was, ""); err != nil {
		t.Fatal(err)
	}
	written := b.latest()
	for _, s := range all {
		harness.Eventually(t, func() error { // each informer must follow the changes before it is interrupted
			at, err := strconv.ParseUint(s.informer.LastSyncResourceVersion(), 10, 64)
			if !s.cut.watching() || at < written {
				return fmt.Errorf("%s does not watch: it is at %d of %d, %w", s.name, at, written, err)
			}
			return nil
		})
		s.cut.cut()
	}
	forget(t, k, ns, func(revision uint64) error {
		if got, errs := told(); got[revision] == 0 {
			return fmt.Errorf("the retrying watch has not received revision %d: %v", revision, errs)
		}
		return nil
	})
	for _, s := range all {
		s.cut.resume()
	}
	reach(syncWrites)
	writing.Wait()
	took := time.Since(began)
	for _, s := range all {
		s.check(t, k, ns)
	}
	harness.Eventually(t, func() error {
		got, _ := told()
		for n, name := range b.acked {
			if got[n] != 1 {
				return fmt.Errorf("%s at %d was reported %d times", name, n, got[n])
			}
		}
		return nil
	})
	if _, errs := told(); len(errs) > 0 {
		t.Errorf("the retrying watch: %v", errs[:min(len(errs), 5)])
	}
	t.Logf("%d writes in %v, %d without a response", b.count.Load(), took.Round(time.Millisecond), b.lost)
}

// forget writes until the servers have discarded all earlier revisions. It waits after
// each write until seen returns nil, so that the watches that must continue do not fall behind.
func forget(t *testing.T, k *kubernetes.Clientset, ns string, seen func(revision uint64) error) {
	t.Helper()
	big := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "big"}}
	var list *corev1.ConfigMapList
	harness.Eventually(t, func() (err error) {
		list, err = k.CoreV1().ConfigMaps(ns).List(t.Context(), metav1.ListOptions{})
		return err
	})
	harness.Created(t, k.CoreV1().ConfigMaps(ns).Create, big)
	for i := range 400 {
		big.Data = map[string]string{"k": strings.Repeat(strconv.Itoa(i%10), 900<<10)}
		testkit.Retry(t, harness.Patience, harness.Outage, func() error {
			made, err := k.CoreV1().ConfigMaps(ns).Update(t.Context(), big, metav1.UpdateOptions{})
			if err != nil {
				return err
			}
			_, revision, err := revisionIn(made)
			if err == nil {
				harness.Eventually(t, func() error { return seen(revision) })
			}
			return err
		})
		if i%10 == 9 && discarded(t, ns, list.ResourceVersion) {
			return
		}
	}
	t.Fatal("the servers have not discarded old revisions")
}

// discarded reports whether every member has discarded a revision.
func discarded(t *testing.T, ns, revision string) bool {
	t.Helper()
	at := metav1.ListOptions{ResourceVersion: revision, ResourceVersionMatch: metav1.ResourceVersionMatchExact, Limit: 1}
	for _, member := range harness.Members {
		if _, err := harness.Kube(t, member).CoreV1().ConfigMaps(ns).List(t.Context(), at); !apierrors.IsResourceExpired(err) {
			return false
		}
	}
	return true
}

// check compares the informer's cache with the stored objects.
func (s *seen) check(t *testing.T, k *kubernetes.Clientset, ns string) {
	t.Helper()
	harness.Eventually(t, func() error {
		list, err := k.CoreV1().ConfigMaps(ns).List(t.Context(), metav1.ListOptions{})
		if err != nil {
			return err
		}
		if got := len(s.informer.GetStore().List()); got != len(list.Items) {
			return fmt.Errorf("%s holds %d objects of %d", s.name, got, len(list.Items))
		}
		for i := range list.Items {
			obj, _, err := s.informer.GetStore().GetByKey(ns + "/" + list.Items[i].Name)
			got, ok := obj.(*corev1.ConfigMap)
			if err != nil || !ok || !reflect.DeepEqual(got.ObjectMeta, list.Items[i].ObjectMeta) ||
				!reflect.DeepEqual(got.Data, list.Items[i].Data) {
				return fmt.Errorf("%s holds another %s: %v", s.name, list.Items[i].Name, err)
			}
		}
		return nil
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.errs) > 0 {
		t.Errorf("%s: %v", s.name, errors.Join(s.errs...))
	}
	if !s.cut.expired.Load() {
		t.Errorf("%s never received an error for an expired revision", s.name)
	}
	if plain := strings.HasSuffix(s.name, "plain"); plain && (s.cut.lists.Load() < 2 || s.cut.initial.Load() > 0) ||
		!plain && s.cut.initial.Load() < 2 {
		t.Errorf("%s made %d lists and %d watches with initial events", s.name, s.cut.lists.Load(), s.cut.initial.Load())
	}
}
