package node

import (
	"log/slog"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/node/nodelink"
)

func TestNamespacesOfEndedLogs(t *testing.T) {
	n := New(Config{Name: "n1", LogDir: t.TempDir()}, Parts{Log: slog.New(slog.DiscardHandler)})
	namespace := func(uid types.UID) api.Object {
		return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "demo", UID: uid}}
	}
	pod := func(uid types.UID) *corev1.Pod {
		return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "web", UID: uid}}
	}
	steps := []struct {
		name      string
		update    nodelink.Update
		wantKnown bool
		wantOwner string
	}{
		{"before a full update", nodelink.Update{Put: []api.Object{namespace("first"), pod("old")}}, false, "first"},
		{"from an older member", nodelink.Update{Full: true, Put: []api.Object{namespace(""), pod("old")}}, false, ""},
		{"a full update", nodelink.Update{Full: true, Put: []api.Object{namespace("first"), pod("old")}}, true, "first"},
		{"both are created again", nodelink.Update{Put: []api.Object{namespace("second"), pod("new")}}, true, ""},
	}
	for _, step := range steps {
		n.Apply(step.update)
		_, known := n.namespaces()
		if owner := n.cache.namespaceOf(pod("old")); known != step.wantKnown || owner != step.wantOwner {
			t.Errorf("%s: known %v, the pod's namespace %q; want %v, %q", step.name, known, owner, step.wantKnown, step.wantOwner)
		}
	}
}
