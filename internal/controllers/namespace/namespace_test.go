package namespace

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
)

func TestConditionNamesFewFinalizers(t *testing.T) {
	obj := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "x", DeletionTimestamp: new(metav1.Now())}}
	for i := range maxFinalizers + 3 {
		obj.Finalizers = append(obj.Finalizers, fmt.Sprint("example.com/f", i))
	}
	codec := api.NewCodec(kinds.Table(), 0)
	kind, _ := codec.Kinds().Of(obj)
	r, err := kind.Record(obj)
	if err != nil {
		t.Fatal(err)
	}
	got := held(codec, map[string][]*api.Record{"configmaps": {r}})
	if len(got) != maxFinalizers+1 || got[maxFinalizers] != "and 3 more finalizers" {
		t.Errorf("got %q", got)
	}
}
