package scheduler

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// panicking panics on the Events and the binding of the pods whose names say so, and records the other writes.
type panicking struct {
	APIWriter
	bound, refused sync.Map // by the name of the pod
}

func (p *panicking) Event(about api.Object, _, _, _ string) {
	if about.GetName() == "bad-attempt" {
		panic("a fault in the loop")
	}
}

func (p *panicking) Bind(_ context.Context, pod *corev1.Pod, node string) error {
	if pod.Name == "bad-write" {
		panic("a fault in a write")
	}
	p.bound.Store(pod.Name, node)
	return nil
}

func (p *panicking) UpdateStatus(_ context.Context, obj api.Object) (api.Object, error) {
	p.refused.Store(obj.GetName(), obj.(*corev1.Pod).Status.Conditions[0].Reason)
	return obj, nil
}

func TestPanicDelaysOnlyItsPod(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		st := store.NewLocal(api.NewCodec(kinds.Table(), 1<<20))
		for _, obj := range []api.Object{
			node(t, "a", ""),
			pod(t, "bad-attempt", `{spec: {schedulerName: default-scheduler, nodeSelector: {disk: fast}}}`),
			pod(t, "bad-write", `{spec: {schedulerName: default-scheduler}}`),
			pod(t, "good", `{spec: {schedulerName: default-scheduler}}`),
		} {
			k, _ := kinds.Table().Of(obj)
			r, err := k.Record(obj)
			if err != nil {
				t.Fatal(err)
			}
			put := store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}
			if _, err := st.Commit(t.Context(), put); err != nil {
				t.Fatal(err)
			}
		}
		p := &panicking{}
		go func() { _ = New(st, p, p, slog.New(slog.DiscardHandler)).Run(t.Context()) }() // ends with the test
		synctest.Wait()
		if node, _ := p.bound.Load("good"); node != "a" {
			t.Errorf("the good pod is on node %v, want a", node)
		}
		if reason, _ := p.refused.Load("bad-attempt"); reason != corev1.PodReasonSchedulerError {
			t.Errorf("the bad pod has the reason %v, want %s", reason, corev1.PodReasonSchedulerError)
		}
	})
}
