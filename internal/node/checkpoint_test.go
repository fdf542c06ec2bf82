package node

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/node/checkpoint"
	"github.com/wherry-project/wherry/internal/node/nodelink"
)

// savingNode returns a node with the state in the checkpoint at path, if there is one.
func savingNode(t *testing.T, path string) *Node {
	t.Helper()
	file, err := checkpoint.Open(path, []byte("key"))
	if err != nil {
		t.Fatal(err)
	}
	n := New(Config{Name: "n1"}, Parts{Log: slog.New(slog.DiscardHandler), Checkpoint: file})
	if err := n.restore(); err != nil {
		t.Fatal(err)
	}
	return n
}

func numberedService(i, port int) api.Object {
	return &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: fmt.Sprint("s", i)},
		Spec:       corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: int32(port)}}},
	}
}

// withServices returns a node that has saved 100 services.
func withServices(t *testing.T) (n *Node, path string) {
	path = filepath.Join(t.TempDir(), "checkpoint")
	n = savingNode(t, path)
	n.Joined(nodelink.Cluster{NodeUID: "uid"})
	all := nodelink.Update{Revision: 1}
	for i := range 100 {
		all.Put = append(all.Put, numberedService(i, 80))
	}
	applyAndSave(t, n, path, all)
	return n, path
}

// applyAndSave reports whether the update made the node replace its whole checkpoint.
func applyAndSave(t *testing.T, n *Node, path string, u nodelink.Update) (replaced bool) {
	t.Helper()
	before, _ := os.ReadFile(path) // missing at first
	n.Apply(u)
	if err := n.checkpointer.save(); err != nil {
		t.Fatal(err)
	}
	after, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(after) != string(before)
}

// TestSavedChanges restarts a node after each random change. Most changes must go to the journal.
func TestSavedChanges(t *testing.T) {
	n, path := withServices(t)
	r := rand.New(rand.NewPCG(1, 2))
	replaced := 0
	for step := range 100 {
		u := nodelink.Update{Revision: uint64(2 + step), Put: []api.Object{numberedService(r.IntN(100), step)}}
		if r.IntN(2) == 0 {
			u.Remove = []*internalv1.ObjectName{{Resource: "services", Namespace: "demo", Name: fmt.Sprint("s", r.IntN(100))}}
		}
		n.Members([]string{fmt.Sprintf("c%d:7443", step)})
		if applyAndSave(t, n, path, u) {
			replaced++
		}
		next := savingNode(t, path)
		if !reflect.DeepEqual(next.cache.objects, n.cache.objects) ||
			next.cache.revision != n.cache.revision || next.cache.members[0] != n.cache.members[0] {
			t.Fatalf("step %d: a restart finds another state, at revision %d", step, next.cache.revision)
		}
	}
	if replaced == 0 || replaced > 5 {
		t.Errorf("100 changes replaced the checkpoint %d times", replaced)
	}
}

func TestWhatReplacesTheCheckpoint(t *testing.T) {
	n, path := withServices(t)
	for _, resource := range []string{"secrets", "pods"} {
		gone := []*internalv1.ObjectName{{Resource: resource, Namespace: "demo", Name: "a"}}
		if !applyAndSave(t, n, path, nodelink.Update{Revision: 2, Remove: gone}) {
			t.Errorf("removed %s stay in the checkpoint", resource)
		}
	}
	if applyAndSave(t, n, path, nodelink.Update{Revision: 3, Put: []api.Object{numberedService(1, 81)}}) {
		t.Error("one service replaces the checkpoint")
	}
	n.Apply(nodelink.Update{Revision: 4, Put: []api.Object{numberedService(1, 82)}})
	n.checkpointer.saveLast()
	if next := savingNode(t, path); next.cache.revision != 4 {
		t.Errorf("a node that has stopped saved revision %d", next.cache.revision)
	}
	n.synced = true // there are no orphans to look for
	applyAndSave(t, n, path, nodelink.Update{Revision: 5, Full: true})
	if left := savingNode(t, path).cache.objects; len(left) > 0 {
		t.Errorf("%d objects outlive a full update", len(left))
	}
}
