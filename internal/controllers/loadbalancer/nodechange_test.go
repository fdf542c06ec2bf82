package loadbalancer

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/store"
)

func TestDeletionOfAnUnreadyNodeFreesItsAddress(t *testing.T) {
	st := store.NewLocal(api.NewCodec(catalog.New(kinds.Table()), 1<<20))
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "u"}}
	n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}}
	kind, _ := kinds.Table().ByKey("nodes")
	r, err := kind.Record(n)
	if err != nil {
		t.Fatal(err)
	}
	if !nodeChanged(store.Event{Old: r}, st.Mem().Snapshot()) {
		t.Error("the deletion causes no new plan")
	}
}
