package view

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/store"
)

func TestReferencesShareAnUncachedObject(t *testing.T) {
	codec := api.NewCodec(kinds.Table(), 0)
	k, _ := codec.Kinds().ByKey("services")
	r, err := k.Record(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "web"}})
	if err != nil {
		t.Fatal(err)
	}
	o := &objects{snapshot: store.NewLocal(codec).Mem().Snapshot(), decoded: map[version]api.Object{}}
	first := o.decode(r)
	if second := o.decode(r); o.err != nil || first != second {
		t.Errorf("got the objects %p and %p and the error %v, want the same object twice", first, second, o.err)
	}
}
