package statefulset

import (
	"context"
	"errors"
	"fmt"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// refusingAPI refuses to create anything, and counts the attempts and the Events.
type refusingAPI struct {
	reconcile.Writer
	attempts, events int
}

func (a *refusingAPI) Create(context.Context, api.Object) (api.Object, error) {
	a.attempts++
	return nil, apierr.ErrForbidden
}

func (a *refusingAPI) Event(api.Object, string, string, string) { a.events++ }

func TestRefusedClaimEndsTheClaimsOfItsPod(t *testing.T) {
	set := &appsv1.StatefulSet{Spec: appsv1.StatefulSetSpec{Selector: &metav1.LabelSelector{}}}
	for i := range 500 {
		template := corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("v", i)}}
		set.Spec.VolumeClaimTemplates = append(set.Spec.VolumeClaimTemplates, template)
	}
	empty, err := store.NewLocal(api.NewCodec(kinds.Table(), 1<<20)).Snapshot(t.Context(), store.At{Level: store.Any})
	if err != nil {
		t.Fatal(err)
	}
	server := &refusingAPI{}
	c := &controller{write: server, events: server}
	err = c.provide(t.Context(), &sync{Object: set, Snapshot: empty}, &corev1.Pod{})
	if !errors.Is(err, apierr.ErrForbidden) || server.attempts != 1 || server.events != 1 {
		t.Errorf("got %.200v after %d attempts and %d Events, want one refusal", err, server.attempts, server.events)
	}
}
