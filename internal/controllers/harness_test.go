package controllers_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/aggregation"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/kubeapi/openapi"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// patience is generous, for busy machines.
const patience = 2 * time.Minute

// cluster is a real API server over an in-memory store, with all control loops
// and simulated nodes.
type cluster struct {
	t     testing.TB
	store *store.Local
	api   *apiserver.Server
	kinds *catalog.Catalog
	admin *apiserver.Direct
	ca    *pki.Authority
	// tokens has its signing keys from the start.
	tokens *authn.Accounts
	// resign stops the control loops. lead restarts them, as a new leader does.
	lead, resign func()

	mu   sync.Mutex
	seen map[string]time.Time
	// stuck holds the nodes that have stopped working.
	stuck map[string]bool
	// sick holds the images whose pods never become ready.
	sick map[string]bool
	// codes maps images whose pods end at once to their exit codes.
	codes   map[string]int32
	started map[string]int // pods, by node
	// rejects makes the nodes reject new pods, which rejected counts.
	rejects  bool
	rejected int
	// rewound is the revision of the last restore. Change it only while there is no leader.
	rewound uint64
}

// newCluster starts a cluster. more changes the configuration of the control
// loops.
func newCluster(t testing.TB, more func(*controllers.Config)) *cluster {
	t.Helper()
	c := stoppedCluster(t, nil, more)
	c.lead()
	return c
}

// stoppedCluster returns a cluster whose control loops have not started. If wrap is not nil, the API server uses the
// store that wrap returns.
func stoppedCluster(t testing.TB, wrap func(store.Store) store.Store, more func(*controllers.Config)) *cluster {
	t.Helper()
	served := catalog.New(kinds.Table())
	codec := api.NewCodec(served, 64<<20)
	st := store.NewLocal(codec)
	c := &cluster{t: t, store: st, kinds: served, seen: map[string]time.Time{}, stuck: map[string]bool{}, sick: map[string]bool{},
		codes: map[string]int32{}}
	c.tokens = authn.NewAccounts(authn.AccountsConfig{State: st, Issuer: "https://test"})
	definitions := customresource.Follow(st, served, webhook.New(nil))
	var written store.Store = st
	if wrap != nil {
		written = wrap(st)
	}
	c.api = testcluster.New(t, apiserver.Config{Store: written, Codec: codec, Tokens: c.tokens, Roles: controllers.Roles()})
	c.admin = c.api.As(testcluster.Admin)
	var err error
	if c.ca, err = pki.NewAuthority("test", time.Now()); err != nil {
		t.Fatal(err)
	}
	if err := c.tokens.MaintainKeys(t.Context(), st); err != nil {
		t.Fatal(err)
	}
	documents, err := openapi.New(served)
	if err != nil {
		t.Fatal(err)
	}
	aggregated := aggregation.New(aggregation.Config{Store: st})
	cfg := controllers.Config{
		Source: st, Tokens: c.tokens, API: c.api, LastSeen: c.lastSeen, Metrics: aggregated, EmptyAggregated: aggregated.Empty,
		CA:        func(*store.Snapshot) (string, error) { return "the certificate", nil },
		Schemas:   documents.V3,
		Rewound:   func(*store.Snapshot) uint64 { return c.rewound },
		Domain:    "cluster.test",
		Lag:       func(string) (time.Duration, string, bool) { return 0, "", true },
		Authority: func(*store.Snapshot) (*pki.Authority, error) { return c.ca, nil }, Host: "test", Log: slog.New(slog.DiscardHandler),
		Fixtures: bootstrap.Fixtures(testcluster.Bootstrap(codec.Kinds())),
		Serving: func(context.Context) []netip.AddrPort {
			return []netip.AddrPort{netip.MustParseAddrPort("192.0.2.1:6443")}
		},
	}
	if testing.Verbose() {
		cfg.Log = slog.New(slog.NewTextHandler(t.Output(), nil))
	}
	if more != nil {
		more(&cfg)
	}
	c.lead = func() {
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan error, 1)
		parts := append(controllers.All(cfg), daemon.Ready("custom resources", func(ctx context.Context) error {
			return definitions.Run(ctx, cfg.Log)
		}))
		go func() { done <- daemon.Run(ctx, cfg.Log, nil, parts...) }()
		c.resign = func() {
			cancel()
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
	}
	c.resign = func() {}
	t.Cleanup(func() { c.resign() })
	return c
}

// inFakeTime runs a test on a cluster whose clock advances only while everything waits.
func inFakeTime(t *testing.T, test func(*testing.T, *cluster)) {
	t.Helper()
	faketime.Test(t, func(t *testing.T) { test(t, newCluster(t, nil)) })
}

// pass lets fake time pass, and waits until the control loops have done what is due.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (c *cluster) lastSeen(node string) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stuck[node] {
		return c.seen[node]
	}
	return time.Now()
}

// stop stops a node, as if its last heartbeat had been some time ago.
func (c *cluster) stop(node string, ago time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stuck[node], c.seen[node] = true, time.Now().Add(-ago)
}

func (c *cluster) start(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.stuck, node)
}

// node adds a simulated node. It reports its pods as Running and Ready at once,
// and removes them when they are deleted.
func (c *cluster) node(name string) {
	c.t.Helper()
	as := c.register(name)
	testkit.Eventually(c.t, patience, func() error { // the scheduler ignores the node while it is tainted
		n, err := get[*corev1.Node](c, "nodes", "", name)
		if err == nil && len(n.Spec.Taints) > 0 {
			err = fmt.Errorf("%s has the taints %v", name, n.Spec.Taints)
		}
		return err
	})
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	all.Go(func() { c.run(ctx, as, name) })
	c.t.Cleanup(func() { cancel(); all.Wait() })
}

// register adds a Node that is ready, and returns the API as that node.
func (c *cluster) register(name string) *apiserver.Direct {
	c.t.Helper()
	as := c.api.As(api.User{Name: authz.NodePrefix + name, Groups: []string{authz.Nodes}})
	want := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name}}}
	if _, err := as.RegisterNode(c.t.Context(), want); err != nil {
		c.t.Fatal(err)
	}
	c.report(name)
	return as
}

// report reports a node as ready.
func (c *cluster) report(name string) {
	c.t.Helper()
	as := c.api.As(api.User{Name: authz.NodePrefix + name, Groups: []string{authz.Nodes}})
	many := corev1.ResourceList{"cpu": qty("8"), "memory": qty("16Gi"), "pods": qty("110")}
	if err := as.ReportNode(c.t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{
		Capacity: many, Allocatable: many, Conditions: []corev1.NodeCondition{{
			Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "KubeletReady",
			LastTransitionTime: metav1.Now(), LastHeartbeatTime: metav1.Now(),
		}},
	}}); err != nil {
		c.t.Fatal(err)
	}
}

// run simulates a node: it processes its pods after every change.
func (c *cluster) run(ctx context.Context, as *apiserver.Direct, name string) {
	var w *store.Watch
	for {
		snap := c.store.Mem().Snapshot()
		if w == nil {
			var err error
			if w, err = c.store.Watch(ctx, store.Filter{Resource: "pods"}, snap.Revision()); err != nil {
				c.t.Error(err)
				return
			}
			defer w.Stop()
		}
		c.workOnce(ctx, as, name, snap)
		switch _, _, err := w.Next(ctx); {
		case errors.Is(err, apierr.ErrExpired): // the watch fell too far behind
			w = nil
		case err != nil:
			return
		}
	}
}

// workOnce advances each pod of a node by one step.
func (c *cluster) workOnce(ctx context.Context, as *apiserver.Direct, name string, snap *store.Snapshot) {
	for r := range snap.ByField("pods", "spec.nodeName", name) {
		p, err := store.Decode[*corev1.Pod](snap, r)
		if err == nil && !waitsForDevices(snap, p) {
			err = c.work(ctx, as, p)
		}
		_, exists := c.store.Mem().Snapshot().Get(api.Key{Resource: "nodes", Name: name})
		if !exists && errors.Is(err, apierr.ErrForbidden) {
			continue // the Node was deleted meanwhile, and its pod range with it
		}
		if err != nil && !errors.Is(err, apierr.ErrNotFound) && !errors.Is(err, apierr.ErrConflict) && ctx.Err() == nil {
			c.t.Error(err)
		}
	}
}

// waitsForDevices reports whether a new pod has a ResourceClaim that is not reserved for it. A real node does not start such a
// pod, and the controller reserves claims only for pending pods.
func waitsForDevices(snap *store.Snapshot, p *corev1.Pod) bool {
	if p.Status.Phase != corev1.PodPending || p.DeletionTimestamp != nil {
		return false
	}
	return slices.ContainsFunc(deviceclaims.OfPod(p), func(use deviceclaims.Use) bool {
		claim, exists := snap.Lookup(deviceclaims.Key(p.Namespace, use.Claim)).(*resourcev1.ResourceClaim)
		return exists && !deviceclaims.Reserved(claim, p.UID)
	})
}

// nextAddress returns the next address of the pod range of a pod's node, or "" if the pod does not use it.
func (c *cluster) nextAddress(p *corev1.Pod) string {
	node := p.Spec.NodeName
	n, ok := c.store.Mem().Snapshot().Lookup(api.Key{Resource: "nodes", Name: node}).(*corev1.Node)
	if !ok || p.Spec.HostNetwork {
		return ""
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.started == nil {
		c.started = map[string]int{}
	}
	c.started[node]++
	return fmt.Sprint(strings.TrimSuffix(n.Spec.PodCIDR, "0/24"), c.started[node]%254+1)
}

func (c *cluster) work(ctx context.Context, as *apiserver.Direct, p *corev1.Pod) error {
	c.mu.Lock()
	stuck, sick := c.stuck[p.Spec.NodeName], c.sick[p.Spec.Containers[0].Image]
	code, ends := c.codes[p.Spec.Containers[0].Image]
	rejects := c.rejects && p.Status.Phase == corev1.PodPending && c.rejected < 100 // an endless loop would stop the fake clock
	if rejects {
		c.rejected++
	}
	c.mu.Unlock()
	if p.DeletionTimestamp != nil && p.Status.Phase == corev1.PodRunning {
		code, ends = 143, true // by SIGTERM
	}
	switch {
	case stuck:
		return nil
	case rejects:
		return as.ReportPod(ctx, p.Namespace, p.Name, string(p.UID), &corev1.PodStatus{Phase: corev1.PodFailed, Reason: "SysctlForbidden"})
	case ends && p.Status.Phase == corev1.PodRunning:
		return as.ReportPod(ctx, p.Namespace, p.Name, string(p.UID), ended(p, code))
	case p.DeletionTimestamp != nil:
		zero := int64(0)
		return as.Delete(ctx, api.Key{Resource: "pods", Namespace: p.Namespace, Name: p.Name},
			metav1.DeleteOptions{GracePeriodSeconds: &zero, Preconditions: metav1.NewUIDPreconditions(string(p.UID))})
	case p.Status.Phase == corev1.PodPending:
		ready := corev1.ConditionTrue
		if sick {
			ready = corev1.ConditionFalse
		}
		now := metav1.Now()
		return as.ReportPod(ctx, p.Namespace, p.Name, string(p.UID), &corev1.PodStatus{
			Phase: corev1.PodRunning, PodIP: c.nextAddress(p), HostIP: "192.0.2.9", StartTime: &now,
			Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: ready, LastTransitionTime: now}},
		})
	}
	return nil
}

// ended returns the status of a pod whose containers have exited.
func ended(p *corev1.Pod, code int32) *corev1.PodStatus {
	st := p.Status.DeepCopy()
	st.Phase = corev1.PodSucceeded
	if code != 0 {
		st.Phase = corev1.PodFailed
	}
	for i := range st.Conditions {
		if st.Conditions[i].Type == corev1.PodReady {
			st.Conditions[i].Status, st.Conditions[i].LastTransitionTime = corev1.ConditionFalse, metav1.Now()
		}
	}
	st.ContainerStatuses = nil
	for _, c := range p.Spec.Containers {
		st.ContainerStatuses = append(st.ContainerStatuses, corev1.ContainerStatus{Name: c.Name, State: corev1.ContainerState{
			Terminated: &corev1.ContainerStateTerminated{ExitCode: code, FinishedAt: metav1.Now()},
		}})
	}
	return st
}

// make creates an object from a manifest.
func (c *cluster) make(obj api.Object, text string) api.Object {
	c.t.Helper()
	if err := yaml.UnmarshalStrict([]byte(text), obj); err != nil {
		c.t.Fatal(err)
	}
	out, err := c.admin.Create(c.t.Context(), obj)
	if err != nil {
		c.t.Fatal(err)
	}
	return out
}

// list returns the current objects.
func list[T api.Object](c *cluster, resource, namespace string) []T {
	c.t.Helper()
	out, err := store.List[T](c.store.Mem().Snapshot(), resource, namespace)
	if err != nil {
		c.t.Fatal(err)
	}
	return out
}

func get[T api.Object](c *cluster, resource, namespace, name string) (T, error) {
	return store.Get[T](c.store.Mem().Snapshot(), api.Key{Resource: resource, Namespace: namespace, Name: name})
}

// change updates an object and retries on conflict.
func change[T api.Object](c *cluster, resource, namespace, name string, how func(T)) {
	c.t.Helper()
	for {
		old, err := get[T](c, resource, namespace, name)
		if err != nil {
			c.t.Fatal(err)
		}
		obj := old.DeepCopyObject().(T)
		how(obj)
		if _, err = c.admin.Update(c.t.Context(), obj); err == nil {
			return
		} else if !errors.Is(err, apierr.ErrConflict) {
			c.t.Fatal(err)
		}
	}
}
