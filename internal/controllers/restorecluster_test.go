package controllers_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/history"
	"github.com/wherry-project/wherry/internal/cluster/restorer"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/fakebackups"
	"github.com/wherry-project/wherry/internal/testkit/fakedisks"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// shopCluster has the namespace shop, whose workload app has the claims a and b and owns a Secret. Its backup has version 1 of the
// data, the template and the Secret, and version 2 is running. The test fails if a pod starts with parts of different versions.
type shopCluster struct {
	*cluster
	resource string
	n1       *apiserver.Direct
	disk     *fakedisks.Disk
	backups  *fakebackups.Repository
	// data has the version of each claim's data. With migrates, a pod that starts changes that to its own version.
	data     map[string]string
	migrates bool
	// damaged is the claim whose backup cannot be restored, and slow makes all backups wait.
	damaged string
	slow    bool
	// transfers counts the backups that the node has restored.
	transfers int
	// writesLeft is the number of the restorer's writes after which the leader dies. It is negative for no limit.
	writesLeft atomic.Int64
}

// byRestorer is the key of a context value that marks the restorer's writes.
type byRestorer struct{}

// dyingStore loses the answer to the restorer's last write, and refuses its later writes.
type dyingStore struct {
	store.Store
	left *atomic.Int64
}

func (s dyingStore) Commit(ctx context.Context, c store.Command) (uint64, error) {
	dead := apierr.Unavailable("the leader has died")
	if ctx.Value(byRestorer{}) == nil {
		return s.Store.Commit(ctx, c)
	}
	if s.left.Load() == 0 {
		return 0, dead
	}
	revision, err := s.Store.Commit(ctx, c)
	if err == nil && s.left.Add(-1) == 0 {
		return 0, dead
	}
	return revision, err
}

// addRestorer changes the leader. Each later leader also runs the restorer.
func (c *cluster) addRestorer(st store.Store, backups *fakebackups.Repository) {
	r := &restorer.Restorer{
		Store:      st,
		API:        c.api,
		Repository: backups,
		Self:       testcluster.Admin,
		Rewound:    func(*store.Snapshot) uint64 { return c.rewound },
	}
	lead := c.lead
	c.lead = func() {
		lead()
		ctx, cancel := context.WithCancel(context.WithValue(context.Background(), byRestorer{}, true))
		done := make(chan error, 1)
		go func() { done <- r.Controller().Run(ctx, c.store, slog.New(slog.DiscardHandler)) }()
		resign := c.resign
		c.resign = func() {
			cancel()
			if err := <-done; err != nil {
				c.t.Error(err)
			}
			resign()
		}
	}
	c.resign()
	c.lead()
	c.make(&rbacv1.ClusterRoleBinding{},
		"{metadata: {name: jane}, roleRef: {kind: ClusterRole, name: cluster-admin}, subjects: [{kind: User, name: jane}]}")
}

func (c *cluster) offerRoom(node string) {
	change(c, "nodes", "", node, func(n *corev1.Node) {
		metav1.SetMetaDataAnnotation(&n.ObjectMeta, claims.LocalCapacity, "10000000000")
	})
}

// history returns the service for the administrator jane.
func (c *cluster) history(disk *fakedisks.Disk, backups *fakebackups.Repository) *history.Server {
	return &history.Server{
		Store:      c.store,
		Nodes:      fakedisks.Nodes{"n1": disk, "n2": disk},
		Repository: backups,
		As:         func(u api.User) transfers.Objects { return c.api.As(u) },
		Identify:   func(context.Context) (api.User, error) { return api.User{Name: "jane"}, nil },
		Authorize:  c.api.Authorize,
	}
}

// restoreCall is a call of RestoreApplication whose responses are discarded.
type restoreCall struct {
	grpc.ServerStream
	t      testing.TB
	result chan error
}

func (c restoreCall) Context() context.Context                      { return c.t.Context() }
func (restoreCall) Send(*wherryv1.RestoreApplicationResponse) error { return nil }

func callRestore(t testing.TB, s *history.Server, r *wherryv1.RestoreApplicationRequest, point string) restoreCall {
	r.Moment = &wherryv1.RestoreApplicationRequest_Point{Point: point}
	c := restoreCall{t: t, result: make(chan error, 1)}
	go func() { c.result <- s.RestoreApplication(r, c) }()
	synctest.Wait()
	return c
}

// ends lets time pass until the call ends. Its error must have the words, or be nil if words is empty.
func (c restoreCall) ends(run func(time.Duration), words string) {
	c.t.Helper()
	for deadline := time.Now().Add(3 * time.Minute); len(c.result) == 0; run(time.Second) {
		if time.Now().After(deadline) {
			c.t.Fatal("the restore does not end")
		}
	}
	if err := <-c.result; (err == nil) != (words == "") || !strings.Contains(fmt.Sprint(err), words) {
		c.t.Fatalf("the restore has ended with the error %v, want %q", err, words)
	}
	run(5 * time.Second)
}

func withShop(t *testing.T, name, resource string, test func(*shopCluster)) {
	t.Run(name, func(t *testing.T) {
		faketime.Test(t, func(t *testing.T) {
			w := &shopCluster{resource: resource, disk: &fakedisks.Disk{Volumes: map[string]int64{}}, data: map[string]string{}}
			w.writesLeft.Store(-1)
			dying := func(st store.Store) store.Store { return dyingStore{st, &w.writesLeft} }
			w.cluster = stoppedCluster(t, dying, func(cfg *controllers.Config) { cfg.Nodes = newSnapshotDisks() })
			w.backups = &fakebackups.Repository{Store: w.store}
			w.addRestorer(dying(w.store), w.backups)
			w.n1 = w.register("n1")
			w.offerRoom("n1")
			w.migrates = true
			w.install()
			w.backups.BackUp(t, "shop", "a", "b")
			w.upgrade()
			w.migrates = false
			test(w)
		})
	})
}

func (w *shopCluster) install() {
	w.make(&corev1.Namespace{}, "{metadata: {name: shop}}")
	for _, name := range []string{"a", "b"} {
		w.make(&corev1.PersistentVolumeClaim{}, "{metadata: {namespace: shop, name: "+name+
			"}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}")
	}
	pass(time.Second)
	kind, _ := w.api.Kinds().ByKey(w.resource)
	app := w.make(kind.New(), `{metadata: {namespace: shop, name: app}, spec: {selector: {matchLabels: {app: app}},
template: {metadata: {labels: {app: app}}, spec: {containers: [{name: c, image: "1", envFrom: [{secretRef: {name: login}}]}],
volumes: [{name: a, persistentVolumeClaim: {claimName: a}}, {name: b, persistentVolumeClaim: {claimName: b}}]}}}}`)
	w.make(&corev1.Secret{}, fmt.Sprintf(`{stringData: {version: "1"}, metadata: {namespace: shop, name: login,
ownerReferences: [{apiVersion: apps/v1, kind: %s, name: app, uid: %q}]}}`, kind.Kind, app.GetUID()))
	w.run(5 * time.Second)
	w.wantRunning("1")
}

func (w *shopCluster) upgrade() {
	change(w.cluster, "secrets", "shop", "login", func(s *corev1.Secret) { s.Data["version"] = []byte("2") })
	change(w.cluster, w.resource, "shop", "app", func(app api.Object) { savedobjects.TemplateOf(app).Spec.Containers[0].Image = "2" })
	w.run(5 * time.Second)
	w.wantRunning("2")
}

func (w *shopCluster) loseNamespace() {
	w.succeeds(w.admin.Delete(w.t.Context(), api.Key{Resource: "namespaces", Name: "shop"}, metav1.DeleteOptions{}))
	w.run(30 * time.Second)
	if _, err := get[api.Object](w.cluster, "namespaces", "", "shop"); err == nil {
		w.t.Fatal("the namespace stays")
	}
	clear(w.data)
}

func (w *shopCluster) succeeds(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *shopCluster) restore(point string) restoreCall {
	return callRestore(w.t, w.history(w.disk, w.backups), &wherryv1.RestoreApplicationRequest{Namespace: "shop"}, point)
}

func (w *shopCluster) cancel() {
	must(w.history(w.disk, w.backups).CancelRestore(w.t.Context(), &wherryv1.CancelRestoreRequest{Namespace: "shop"}))
	w.run(5 * time.Second)
}

// run lets time pass while the node works. The node writes only while the control loops wait, so it has no conflicts.
func (w *shopCluster) run(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); pass(250 * time.Millisecond) {
		synctest.Wait()
		w.advancePod()
		synctest.Wait()
		w.advanceVolume()
	}
}

// advancePod starts or stops at most one pod.
func (w *shopCluster) advancePod() {
	for _, p := range list[*corev1.Pod](w.cluster, "pods", "shop") {
		if p.DeletionTimestamp == nil {
			if p.Spec.NodeName == "" || isRunning(p) || w.usableVolumes() < 2 {
				continue
			}
			w.checkStart(p.Spec.Containers[0].Image)
		}
		w.succeeds(w.work(w.t.Context(), w.n1, p))
		return
	}
}

func (w *shopCluster) volumes() []*corev1.PersistentVolume {
	return list[*corev1.PersistentVolume](w.cluster, pvs, "")
}

func (w *shopCluster) usableVolumes() int {
	return len(slices.DeleteFunc(w.volumes(), func(v *corev1.PersistentVolume) bool { return claims.Arriving(v) != "" }))
}

func (w *shopCluster) secret() *corev1.Secret {
	return must(get[*corev1.Secret](w.cluster, "secrets", "shop", "login"))
}

func (w *shopCluster) checkStart(version string) {
	if w.migrates {
		for _, v := range w.volumes() {
			w.data[v.Spec.ClaimRef.Name] = version
			w.disk.Volumes[v.Name] = 0
		}
	}
	if secret := string(w.secret().Data["version"]); w.data["a"] != version || w.data["b"] != version || secret != version {
		w.t.Errorf("version %s starts on the data %v, with the Secret of version %s", version, w.data, secret)
	}
}

// advanceVolume removes or restores the data of at most one volume.
func (w *shopCluster) advanceVolume() {
	for _, v := range w.volumes() {
		next := v.DeepCopy()
		switch claim := v.Spec.ClaimRef.Name; {
		case v.DeletionTimestamp != nil:
			next.Finalizers = nil
		case claims.TransferOf(v).State != claims.Restoring, w.slow:
			continue
		case claim == w.damaged:
			next = claims.GiveUp(v, "a pack is damaged")
		default:
			w.wantRunning()
			w.data[claim] = "1"
			w.transfers++
			next = claims.Advance(v)
		}
		must(w.admin.Update(w.t.Context(), next))
		return
	}
}

// wantRunning checks the versions of the running pods.
func (w *shopCluster) wantRunning(want ...string) {
	w.t.Helper()
	var got []string
	for _, p := range list[*corev1.Pod](w.cluster, "pods", "shop") {
		if isRunning(p) {
			got = append(got, p.Spec.Containers[0].Image)
		}
	}
	if !slices.Equal(got, want) {
		w.t.Fatalf("the pods run the versions %v, want %v", got, want)
	}
}
