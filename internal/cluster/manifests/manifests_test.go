package manifests

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// testCluster is an API server without controllers, and the names of its members.
type testCluster struct {
	*testing.T
	store   store.Store
	api     *apiserver.Server
	members []string
	events  []string
}

func newCluster(t *testing.T) *testCluster {
	codec := api.NewCodec(kinds.Table(), 0)
	c := &testCluster{T: t, store: store.NewLocal(codec), members: []string{"c1", "c2"}}
	c.api = testcluster.New(t, apiserver.Config{Store: c.store, Codec: codec})
	return c
}

func (c *testCluster) check(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

// install returns a newly installed member.
func (c *testCluster) install(name string) *syncer {
	dir := c.TempDir()
	return newSyncer(Config{
		Dir: filepath.Join(dir, "manifests"), Inventory: filepath.Join(dir, "inventory"), Member: name, API: c.api,
		IsMember: func(_ context.Context, name string) (bool, error) { return slices.Contains(c.members, name), nil },
		Event:    func(_, _, message string) { c.events = append(c.events, message) }, Log: slog.New(slog.DiscardHandler),
	})
}

func (c *testCluster) write(s *syncer, name, text string) {
	c.Helper()
	path := filepath.Join(s.Dir, name)
	c.check(os.MkdirAll(filepath.Dir(path), 0o755))
	c.check(os.WriteFile(path, []byte(text), 0o600))
}

func (c *testCluster) remove(s *syncer, name string) {
	c.Helper()
	c.check(os.RemoveAll(filepath.Join(s.Dir, name)))
}

// settle makes enough passes for Events and removals.
func (c *testCluster) settle(s *syncer) {
	for range 3 {
		s.sync(c.Context(), func(string) {})
		time.Sleep(removalDelay)
	}
}

func (c *testCluster) lookup(key api.Key) api.Object {
	snap, err := c.store.Snapshot(c.Context(), store.At{})
	c.check(err)
	return snap.Lookup(key)
}

// data returns the data of a ConfigMap in the default namespace.
func (c *testCluster) data(name string) string {
	if m, ok := c.lookup(api.Key{Resource: "configmaps", Namespace: "default", Name: name}).(*corev1.ConfigMap); ok {
		return fmt.Sprint(m.Data)
	}
	return "missing"
}

func (c *testCluster) expect(name, want string) {
	c.Helper()
	if got := c.data(name); got != want {
		c.Errorf("ConfigMap %s: %s, want %s; Events: %q", name, got, want, c.events)
	}
}

// expectEvent checks that exactly one Event since the last call has the text.
func (c *testCluster) expectEvent(text string) {
	c.Helper()
	if n := strings.Count(strings.Join(c.events, "\n"), text); n != 1 {
		c.Errorf("%d Events with %q: %q", n, text, c.events)
	}
	c.events = nil
}

func configMap(name, data string) string {
	return "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: " + name + "}, data: {" + data + "}}\n"
}

func withCluster(t *testing.T, test func(c *testCluster, c1 *syncer)) {
	faketime.Test(t, func(t *testing.T) {
		c := newCluster(t)
		test(c, c.install("c1"))
	})
}

func TestUnservedVersionNamesTheServedOne(t *testing.T) {
	withCluster(t, func(c *testCluster, c1 *syncer) {
		c.write(c1, "a.yaml", "{apiVersion: networking.k8s.io/v1beta1, kind: Ingress, metadata: {name: a}}")
		c.settle(c1)
		c.expectEvent("change its apiVersion to networking.k8s.io/v1")
	})
}

func TestMissingGatewayKindNamesTheCommand(t *testing.T) {
	withCluster(t, func(c *testCluster, c1 *syncer) {
		c.write(c1, "a.yaml", "{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: a}}")
		c.write(c1, "b.yaml", "{apiVersion: networking.istio.io/v1, kind: Gateway, metadata: {name: b}}")
		c.settle(c1)
		c.expectEvent("wherry ingress install-gateway-api")
	})
}

func TestMissingSnapshotKindNamesTheSetting(t *testing.T) {
	withCluster(t, func(c *testCluster, c1 *syncer) {
		c.write(c1, "a.yaml", "{apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: a}}")
		c.settle(c1)
		c.expectEvent("the setting volume-snapshots")
	})
}

func TestApplyChangeRemove(t *testing.T) {
	withCluster(t, func(c *testCluster, c1 *syncer) {
		c.write(c1, "sub/a.yaml", configMap("a", "p: one, q: one")+"---\n# nothing\n"+configMap("b", "p: one"))
		c.write(c1, "list.json",
			`{"apiVersion":"v1","kind":"List","items":[{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"l"}}]}`)
		c.write(c1, "a.yaml.bak", "not YAML: [")
		c.settle(c1)
		c.expect("a", "map[p:one q:one]")
		c.expect("l", "map[]")

		c.write(c1, "sub/a.yaml", configMap("a", "p: two"))
		c1 = newSyncer(c1.Config) // a restart
		c1.sync(c.Context(), func(string) {})
		c.expect("a", "map[p:two]")
		c.expect("b", "map[p:one]") // the file may be about to come back
		c.settle(c1)
		c.expect("b", "missing")

		c.check(c.api.As(testcluster.Admin).Delete(c.Context(), api.Key{Resource: "configmaps", Namespace: "default", Name: "a"},
			metav1.DeleteOptions{}))
		if c1.sync(c.Context(), func(string) {}) {
			c.Error("work is left")
		}
		c.expect("a", "map[p:two]")
	})
}

func TestBadFilesStopOnlyRemovals(t *testing.T) {
	withCluster(t, func(c *testCluster, c1 *syncer) {
		c.write(c1, "old.yaml", configMap("old", ""))
		c.settle(c1)
		c.remove(c1, "")
		c.settle(c1)
		c.expect("old", "map[]")
		for i, tt := range []struct{ text, event string }{
			{"a: [", "bad.yaml: document 1"},
			{"", "the file is empty"},
			{"kind: ConfigMap", "apiVersion: must be"},
			{"{apiVersion: v1, kind: ConfigMap, metadata: {name: x, annotations: {a: 1}}}", "must be strings"},
			{"{apiVersion: v1, kind: ConfgMap, metadata: {name: old}}", "no kind ConfgMap in v1"},
		} {
			c.write(c1, "bad.yaml", tt.text)
			c.write(c1, "good.yaml", configMap("good", fmt.Sprintf("p: v%d", i)))
			c.settle(c1)
			c.expectEvent(tt.event)
			c.expect("good", fmt.Sprintf("map[p:v%d]", i))
			c.expect("old", "map[]")
		}
		c.remove(c1, "bad.yaml")
		c.check(os.Symlink("/nonexistent", filepath.Join(c1.Dir, "unmounted")))
		c.settle(c1)
		c.expectEvent("unmounted")
		c.expect("old", "map[]")

		c.remove(c1, "unmounted")
		c.write(c1, "good.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: good}, date: {}}")
		c.settle(c1)
		c.expectEvent("good.yaml: configmaps/default/good")
		c.expect("good", "map[p:v4]")
		c.expect("old", "missing")
	})
}

func TestSeveralMembers(t *testing.T) {
	withCluster(t, func(c *testCluster, c1 *syncer) {
		c2 := c.install("c2")
		c.write(c1, "a.yaml", configMap("a", "p: one")+configMap("same", "")+configMap("former", ""))
		c.write(c2, "a.yaml", configMap("a", "q: two")+configMap("same", ""))
		c.settle(c1)
		c.settle(c2)
		c.expect("a", "map[p:one]")
		c.expectEvent("member c1 has applied a different version")

		c.write(c2, "a.yaml", configMap("a", "q: two"))
		c.settle(c2)
		c.expect("same", "map[]")

		reinstalled := c.install("c1")
		c.write(reinstalled, "other.yaml", configMap("other", ""))
		c.settle(reinstalled)
		c.expect("former", "map[]")

		c.members = []string{"c2"}
		c.settle(c2)
		c.expect("a", "map[q:two]")
		c.remove(c1, "a.yaml")
		c.settle(c1)
		c.expect("a", "map[q:two]")
	})
}

func TestDataStays(t *testing.T) {
	withCluster(t, func(c *testCluster, c1 *syncer) {
		admin := c.api.As(testcluster.Admin)
		_, err := admin.Create(c.Context(), &corev1.ConfigMap{
			ObjectMeta: metav1.ObjectMeta{Namespace: settings.Key.Namespace, Name: settings.Key.Name},
			Data:       map[string]string{"api-address": "192.168.1.10"},
		})
		c.check(err)
		c.write(c1, "a.yaml", configMap("database", "")+`---
{apiVersion: v1, kind: ConfigMap, metadata: {name: wherry, namespace: kube-system}, data: {ingress: "false"}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data, namespace: app},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: app}}
---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {a: b}},
 persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete},
 template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}}
`)
		if c1.sync(c.Context(), func(string) {}) {
			c.Fatalf("one pass does not apply all objects: %v", c1.reported)
		}
		claimKey := api.Key{Resource: "persistentvolumeclaims", Namespace: "app", Name: "data"}
		setKey := api.Key{Resource: "statefulsets.apps", Namespace: "default", Name: "db"}
		ownedBy := func(name string, owner api.Object) metav1.ObjectMeta {
			ref := metav1.NewControllerRef(owner, owner.GetObjectKind().GroupVersionKind())
			return metav1.ObjectMeta{Namespace: "default", Name: name, OwnerReferences: []metav1.OwnerReference{*ref}}
		}
		databaseKey := api.Key{Resource: "configmaps", Namespace: "default", Name: "database"}
		_, err = admin.Create(c.Context(), &corev1.ConfigMap{ObjectMeta: ownedBy("child", c.lookup(databaseKey))})
		c.check(err)
		spec := c.lookup(claimKey).(*corev1.PersistentVolumeClaim).Spec
		child := c.lookup(api.Key{Resource: "configmaps", Namespace: "default", Name: "child"})
		_, err = admin.Create(c.Context(), &corev1.PersistentVolumeClaim{ObjectMeta: ownedBy("grandchild", child), Spec: spec})
		c.check(err)
		ofSet, err := admin.Create(c.Context(), &corev1.PersistentVolumeClaim{ObjectMeta: ownedBy("db-0", c.lookup(setKey)), Spec: spec})
		c.check(err)

		c.remove(c1, "a.yaml")
		c.settle(c1)
		for _, key := range []api.Key{claimKey, setKey, databaseKey, {Resource: "namespaces", Name: "app"}} {
			if obj := c.lookup(key); obj == nil || obj.GetDeletionTimestamp() != nil {
				c.Fatalf("%s was deleted", key)
			}
		}
		c.expectEvent("would also delete persistentvolumeclaims/default/grandchild")
		if got := fmt.Sprint(c.lookup(settings.Key).(*corev1.ConfigMap).Data); got != "map[api-address:192.168.1.10]" {
			c.Errorf("settings: %s", got)
		}
		if p := c.lookup(setKey).(*appsv1.StatefulSet).Spec.PersistentVolumeClaimRetentionPolicy; p.WhenDeleted != "Retain" {
			c.Errorf("whenDeleted: %s", p.WhenDeleted)
		}
		released := ofSet.DeepCopyObject().(api.Object) // as the StatefulSet controller does
		released.SetOwnerReferences(nil)
		_, err = admin.Update(c.Context(), released)
		c.check(err)
		c.settle(c1)
		if c.lookup(setKey) != nil {
			c.Error("the StatefulSet stays although it owns no claim")
		}
	})
}

// TestRunNoticesNewFolder depends on inotify: without a folder, Run has no timer.
func TestRunNoticesNewFolder(t *testing.T) {
	c := newCluster(t)
	c1 := c.install("c1")
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- Run(ctx, c1.Config) }()
	defer func() { cancel(); c.check(<-ended) }()
	time.Sleep(100 * time.Millisecond) // usually lets the first pass find no folder
	c.write(c1, "sub/a.yaml", configMap("a", ""))
	testkit.Eventually(t, 2*time.Minute, func() error {
		if got := c.data("a"); got != "map[]" {
			return fmt.Errorf("ConfigMap a: %s", got)
		}
		return nil
	})
}
