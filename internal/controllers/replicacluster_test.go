package controllers_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	protocol "github.com/wherry-project/wherry/internal/volumestate/replicas"
)

const (
	// replicaTick is the time that a simulated node needs for one change of a record.
	replicaTick = time.Second
	// mountTime is the time from the permission to promote until pods can use the volume.
	mountTime = 4 * time.Second
	// resyncTime is the time of every resync.
	resyncTime = 5 * time.Second
)

// replicaCluster is a cluster whose simulated nodes follow the replication protocol. They act only in run.
type replicaCluster struct {
	*cluster
	test *testing.T
	// devices has the state of the nodes' devices, by NODE/VOLUME.
	devices map[string]*replicaDevice
	// hung holds the nodes that send heartbeats, but do nothing for their volumes. failed holds the nodes whose disks have failed.
	hung, failed map[string]bool
	calls        *replicaCalls
	slow         *slowStore
}

// slowStore holds some writes back until their callers give up, as a webhook on a lost node does.
type slowStore struct {
	store.Store
	holds atomic.Pointer[func(api.Key) bool]
}

// Commit implements store.Writer.
func (s *slowStore) Commit(ctx context.Context, c store.Command) (uint64, error) {
	holds := s.holds.Load()
	if holds != nil && slices.ContainsFunc(c.Changes, func(each store.Change) bool { return (*holds)(each.Key) }) {
		<-ctx.Done()
		return 0, ctx.Err()
	}
	return s.Store.Commit(ctx, c)
}

// replicaDevice is what a reboot makes a node forget.
type replicaDevice struct {
	// mounted is when the promoted device becomes usable, or zero. joined is when the node has joined with secret.
	mounted, joined time.Time
	secret          string
}

// replicaCalls answers the calls to the nodes, and records the nodes that were told to discard a copy.
type replicaCalls struct {
	// mounted means that the nodes have not unmounted their volumes yet.
	mounted atomic.Bool

	mu    sync.Mutex
	nodes []string
}

func (c *replicaCalls) Client(node string) internalv1.NodeClient {
	return replicaDisk{calls: c, node: node}
}

func (c *replicaCalls) trash() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(c.nodes))), " ")
}

func (c *replicaCalls) discard(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = append(c.nodes, node)
}

type replicaDisk struct {
	internalv1.NodeClient
	calls *replicaCalls
	node  string
}

func (d replicaDisk) DiscardVolume(
	context.Context, *internalv1.DiscardVolumeRequest, ...grpc.CallOption,
) (*internalv1.DiscardVolumeResponse, error) {
	d.calls.discard(d.node)
	return &internalv1.DiscardVolumeResponse{}, nil
}

func (d replicaDisk) ReadVolume(
	context.Context, *internalv1.ReadVolumeRequest, ...grpc.CallOption,
) (internalv1.Node_ReadVolumeClient, error) {
	if d.calls.mounted.Load() {
		return nil, apierr.ErrConflict
	}
	return nil, apierr.NotFound(pvs, "any")
}

// withReplicas runs a test on nodes n1, n2, … with a grace period of 10 s. A node has 1 GiB less space than the node before.
func withReplicas(t *testing.T, nodes int, test func(*replicaCluster)) {
	t.Helper()
	faketime.Test(t, func(t *testing.T) {
		w := &replicaCluster{
			devices: map[string]*replicaDevice{}, hung: map[string]bool{}, failed: map[string]bool{}, calls: &replicaCalls{},
		}
		w.test = t
		wrap := func(s store.Store) store.Store {
			w.slow = &slowStore{Store: s}
			return w.slow
		}
		w.cluster = stoppedCluster(t, wrap, func(cfg *controllers.Config) { cfg.Nodes = w.calls })
		w.lead()
		w.make(&corev1.ConfigMap{}, `{metadata: {name: wherry, namespace: kube-system}, data: {node-monitor-grace-period: 10s}}`)
		for i := range nodes {
			w.addNode(fmt.Sprint("n", i+1), 20-i)
		}
		pass(time.Second)
		test(w)
	})
}

// withReplicatedApp is withReplicas after startApp.
func withReplicatedApp(t *testing.T, nodes int, test func(*replicaCluster)) {
	t.Helper()
	withReplicas(t, nodes, func(w *replicaCluster) {
		w.startApp("")
		test(w)
	})
}

func (w *replicaCluster) addNode(name string, gibibytes int) {
	w.node(name)
	w.annotateNode(name, claims.LocalCapacity, fmt.Sprint(gibibytes<<30))
	w.annotateNode(name, claims.ReplicaSupport, claims.ReplicasSupported)
}

func (w *replicaCluster) annotateNode(name, key, value string) {
	change(w.cluster, "nodes", "", name, func(n *corev1.Node) {
		if n.Annotations == nil {
			n.Annotations = map[string]string{}
		}
		n.Annotations[key] = value
	})
}

func (w *replicaCluster) cordon(nodes ...string)   { w.setUnschedulable(nodes, true) }
func (w *replicaCluster) uncordon(nodes ...string) { w.setUnschedulable(nodes, false) }

func (w *replicaCluster) setUnschedulable(nodes []string, on bool) {
	for _, name := range nodes {
		change(w.cluster, "nodes", "", name, func(n *corev1.Node) { n.Spec.Unschedulable = on })
	}
}

// appTemplate returns a pod template that prefers n1. more is YAML of the pod's spec, with a comma at its end.
func appTemplate(name, more string, claimNames ...string) string {
	var volumes []string
	for _, claim := range claimNames {
		volumes = append(volumes, fmt.Sprintf("{name: %s, persistentVolumeClaim: {claimName: %[1]s}}", claim))
	}
	return fmt.Sprintf(`selector: {matchLabels: {app: %s}}, template: {metadata: {labels: {app: %[1]s}}, spec: {%s
affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, preference: {matchFields:
[{key: metadata.name, operator: In, values: [n1]}]}}]}}, containers: [{name: c, image: i}], volumes: [%s]}}`,
		name, more, strings.Join(volumes, ", "))
}

// deploy creates a Deployment, and the replicated claims that are missing.
func (w *replicaCluster) deploy(name, strategy, more string, claimNames ...string) {
	w.t.Helper()
	for _, claim := range claimNames {
		if _, err := get[api.Object](w.cluster, pvcs, "default", claim); err != nil {
			w.claim(claim, "storageClassName: replicated")
		}
	}
	w.make(&appsv1.Deployment{}, fmt.Sprintf(`{metadata: {name: %s, namespace: default}, spec: {strategy: {type: %s}, %s}}`,
		name, strategy, appTemplate(name, more, claimNames...)))
}

// startApp runs the Deployment app on n1, with the claim data and its second copy on n2.
func (w *replicaCluster) startApp(more string) {
	w.t.Helper()
	w.deploy("app", "Recreate", more, "data")
	w.run(20 * time.Second)
	w.wantStarted(more)
}

// wantStarted checks that app runs on n1, and that its claim is in sync. more is as for appTemplate.
func (w *replicaCluster) wantStarted(more string) {
	w.t.Helper()
	reason := claims.ReplicaInSync
	if strings.Contains(more, "nodeName:") {
		reason = claims.ReplicaPinned
	}
	w.wantRoles("data", "n1 n2 "+reason)
	w.wantServing("app", "n1")
}

// powerOff stops a node, which forgets its devices.
func (w *replicaCluster) powerOff(node string) {
	w.stop(node, 0)
	w.reboot(node)
}

func (w *replicaCluster) reboot(node string) {
	for key := range w.devices {
		if strings.HasPrefix(key, node+"/") {
			delete(w.devices, key)
		}
	}
}

// resume lets a node reach the control plane again.
func (w *replicaCluster) resume(node string) {
	w.start(node)
	w.report(node)
	w.workOnce(w.t.Context(), w.admin, node, w.store.Mem().Snapshot())
}

func (w *replicaCluster) silent(node string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.stuck[node]
}

// run lets the nodes work for a while.
func (w *replicaCluster) run(d time.Duration) {
	for range d / replicaTick {
		pass(replicaTick)
		for _, v := range list[*corev1.PersistentVolume](w.cluster, pvs, "") {
			r, _ := claims.ReplicationOf(v)
			for _, node := range r.Nodes() {
				w.step(v.Name, node)
			}
		}
	}
	pass(0)
}

// step lets a node make its next change and its report, as dispatch would store them.
func (w *replicaCluster) step(name, node string) {
	pass(0)
	v, err := get[*corev1.PersistentVolume](w.cluster, pvs, "", name)
	if err != nil || w.silent(node) || w.hung[node] {
		return
	}
	r, _ := claims.ReplicationOf(v)
	if !r.Has(node) {
		return
	}
	own := w.deviceOn(node, name)
	c := protocol.Change{Kind: w.nextChange(r, node, name), Node: node, Epoch: r.Epoch, Secret: rand.Text()}
	secondary, _ := get[*corev1.Node](w.cluster, "nodes", "", r.Secondary) // nil if it was removed
	if record, err := r.Apply(c, r.SecondaryReady(secondary)); err == nil {
		r.Record = record
		if c.Kind == protocol.Start || c.Kind == protocol.Promote {
			*own = replicaDevice{mounted: time.Now().Add(mountTime)}
		} else if c.Kind == protocol.Join {
			*own = replicaDevice{secret: c.Secret, joined: time.Now()}
		}
	}
	if node != r.Primary {
		own.mounted = time.Time{}
	}
	if r.Reports == nil {
		r.Reports = map[string]claims.Report{}
	}
	r.Reports[node] = claims.Report{
		Epoch: r.Epoch, Promoted: !own.mounted.IsZero(), DiskFailed: w.failed[node], Complete: true,
		Syncing: own.secret != "" && own.secret == r.Secret && !r.InSync,
	}
	next := claims.WithReplication(v, r)
	if node == r.Primary && claims.Abandoned(v) {
		w.calls.discard(node)
		next.Finalizers = slices.DeleteFunc(next.Finalizers, func(f string) bool { return f == claims.DataFinalizer })
	}
	if next.Annotations[claims.ReplicationAnnotation] == v.Annotations[claims.ReplicationAnnotation] && !claims.Abandoned(v) {
		return
	}
	dispatch := w.api.As(api.User{Name: admission.ReplicaCalls, Groups: []string{authz.Masters}})
	if _, err := dispatch.Update(w.t.Context(), next); err != nil && !errors.Is(err, apierr.ErrNotFound) {
		w.t.Fatalf("node %s writes volume %s: %v", node, name, err)
	}
}

func (w *replicaCluster) deviceOn(node, volume string) *replicaDevice {
	key := node + "/" + volume
	if w.devices[key] == nil {
		w.devices[key] = &replicaDevice{}
	}
	return w.devices[key]
}

// nextChange returns the change that a node asks for, or "".
func (w *replicaCluster) nextChange(r claims.Replication, node, volume string) protocol.Kind {
	second := w.deviceOn(r.Secondary, volume)
	joined := r.Secret != "" && second.secret == r.Secret && !w.failed[r.Secondary]
	switch primary := node == r.Primary; {
	case primary && w.failed[node] && !r.Failed:
		return protocol.Fail
	case w.failed[node]:
		return ""
	case primary && w.deviceOn(node, volume).mounted.IsZero():
		return protocol.Start
	case primary && r.Secret != "" && (!joined || r.Wanted):
		return protocol.Alone
	case primary && joined && !r.InSync && time.Since(second.joined) >= resyncTime:
		return protocol.Synced
	case primary:
		return ""
	case !joined && r.InSync:
		return protocol.Leave
	case !joined:
		return protocol.Join
	case r.Wanted:
		return protocol.Promote
	}
	return ""
}

func (w *replicaCluster) claimNamed(name string) *corev1.PersistentVolumeClaim {
	return must(get[*corev1.PersistentVolumeClaim](w.cluster, pvcs, "default", name))
}

func (w *replicaCluster) volumeOf(claim string) *corev1.PersistentVolume {
	w.t.Helper()
	v, err := admission.VolumeOf(w.store.Mem().Snapshot(), w.claimNamed(claim))
	if err != nil {
		w.t.Fatalf("claim %s: %v", claim, err)
	}
	return v
}

func (w *replicaCluster) replication(claim string) claims.Replication {
	w.t.Helper()
	r, _ := claims.ReplicationOf(w.volumeOf(claim))
	return r
}

// wantRoles checks "PRIMARY SECONDARY REASON: MESSAGE" of a claim by a prefix.
func (w *replicaCluster) wantRoles(claim, want string) {
	w.t.Helper()
	r := w.replication(claim)
	got := r.Primary + " " + r.Secondary
	if c := claims.ReplicatedConditionOf(w.claimNamed(claim)); c != nil {
		got += " " + c.Reason + ": " + c.Message
	}
	if !strings.HasPrefix(got, want) {
		w.t.Fatalf("claim %s is %q, want %q", claim, got, want)
	}
}

func (w *replicaCluster) podsOfApp(app string) []*corev1.Pod {
	return slices.DeleteFunc(list[*corev1.Pod](w.cluster, "pods", "default"), func(p *corev1.Pod) bool { return p.Labels["app"] != app })
}

// serving returns the node on which a pod of an application runs with all its volumes, or "".
func (w *replicaCluster) serving(app string) string {
	for _, p := range w.podsOfApp(app) {
		node := p.Spec.NodeName
		missing := slices.ContainsFunc(claims.OfPod(p), func(u claims.Use) bool {
			if node == "" {
				return true
			}
			v := w.volumeOf(u.Claim)
			rules := placement.RulesOfVolume(v)
			mounted := w.deviceOn(node, v.Name).mounted
			usable := !claims.Replicated(v) || !mounted.IsZero() && !mounted.After(time.Now()) && !w.failed[node]
			return !usable || !rules.Allow(must(get[*corev1.Node](w.cluster, "nodes", "", node)))
		})
		if isRunning(p) && podstate.Active(p) && !w.silent(node) && !missing {
			return node
		}
	}
	return ""
}

func (w *replicaCluster) wantServing(app, want string) {
	w.t.Helper()
	if got := w.serving(app); got != want {
		var pods []string
		for _, p := range w.podsOfApp(app) {
			pods = append(pods, fmt.Sprint(p.Name, " on ", p.Spec.NodeName, ": ", p.Status.Phase, p.Status.Conditions))
		}
		w.t.Fatalf("%s runs on %q, want %q; its pods: %q", app, got, want, pods)
	}
}

// downtimes runs until all applications serve, and returns the time that each has needed.
func (w *replicaCluster) downtimes(apps ...string) map[string]time.Duration {
	w.t.Helper()
	began := time.Now()
	times := map[string]time.Duration{}
	for len(times) < len(apps) {
		if time.Since(began) > 10*time.Minute {
			w.t.Fatalf("of %q, only these serve again: %v", apps, times)
		}
		w.run(replicaTick)
		for _, app := range apps {
			if times[app] == 0 && w.serving(app) != "" {
				times[app] = time.Since(began)
			}
		}
	}
	return times
}
