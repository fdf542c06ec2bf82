package apiserver_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// interrupted is a store that runs a function before the next commit.
type interrupted struct {
	store.Store
	before func()
}

func (s *interrupted) Commit(ctx context.Context, c store.Command) (uint64, error) {
	if f := s.before; f != nil {
		s.before = nil
		f()
	}
	return s.Store.Commit(ctx, c)
}

// TestOtherServersAreAskedOnce checks that a plug-in that calls another server is called once for a
// request, however often the server tries to store it, unless the stored object changes.
func TestOtherServersAreAskedOnce(t *testing.T) {
	codec := api.NewCodec(kinds.Table(), 1<<20)
	local := store.NewLocal(codec)
	c := open(t, codec, local, apiserver.Config{}) // writes without interruption
	s := &interrupted{Store: local}
	asked := apiserver.New(apiserver.Config{Store: s, Codec: codec, Alloc: testcluster.Alloc()})
	calls := 0
	asked.Plug(admission.Plugin{Name: "Remote", Call: func(_ context.Context, r *admission.Request) error {
		calls++
		if r.Object == nil {
			return nil
		}
		r.Object.SetAnnotations(map[string]string{"call": fmt.Sprint(calls)})
		if r.Object.GetLabels()["bad"] != "" {
			return apierr.Forbidden(r.Kind.KeyResource(), r.Object.GetName(), errors.New("it is bad"))
		}
		return nil
	}})
	label := func(resource, namespace, name, patch string) func() {
		return func() {
			_, err := c.api.Patch(t.Context(), admin, c.at(resource, namespace, name, ""), types.MergePatchType, []byte(patch),
				api.WriteOptions{})
			if err != nil {
				t.Error(err)
			}
		}
	}
	create := func(resource, text string) func() (api.Value, error) {
		return func() (api.Value, error) {
			return asked.Create(t.Context(), admin, c.at(resource, "demo", "", ""), c.read(resource, text), api.WriteOptions{})
		}
	}
	patch := func(text string) func() (api.Value, error) {
		return func() (api.Value, error) {
			return asked.Patch(t.Context(), admin, c.at("configmaps", "demo", "m", ""), types.MergePatchType, []byte(text),
				api.WriteOptions{})
		}
	}
	touch := label("namespaces", "", "demo", `{"metadata": {"labels": {"touched": "yes"}}}`)
	c.must(c.create("configmaps", "demo", `metadata: {name: m}`))
	for _, step := range []struct {
		name    string
		before  func()
		do      func() (api.Value, error)
		calls   int
		refused error
	}{
		{"a pod, while the namespace changes", touch, create("pods", aPod), 1, nil},
		{"a generated name, while the namespace changes", label("namespaces", "", "demo", `{"metadata": {"labels": {"touched": "again"}}}`),
			create("configmaps", `metadata: {generateName: g-}`), 1, nil},
		{"a refusal, which is confirmed on current data", nil, create("configmaps", `metadata: {name: x, labels: {bad: "yes"}}`), 1,
			apierr.ErrForbidden},
		{"an update", nil, patch(`{"data": {"a": "1"}}`), 1, nil},
		{"an update, while the object changes", label("configmaps", "demo", "m", `{"data": {"b": "1"}}`),
			patch(`{"data": {"a": "2"}}`), 2, nil},
		{"a delete, while the object changes", label("configmaps", "demo", "m", `{"data": {"b": "2"}}`), func() (api.Value, error) {
			_, err := asked.Delete(t.Context(), admin, c.at("configmaps", "demo", "m", ""), metav1.DeleteOptions{})
			return api.Value{}, err
		}, 2, nil},
	} {
		calls, s.before = 0, step.before
		v, err := step.do()
		if calls != step.calls || !errors.Is(err, step.refused) || s.before != nil {
			t.Errorf("%s: %d calls, %v; want %d, %v", step.name, calls, err, step.calls, step.refused)
		}
		if v.Record == nil {
			continue
		}
		if got := c.object(v).GetAnnotations()["call"]; got != fmt.Sprint(step.calls) {
			t.Errorf("%s: the object has the result of call %q, want %d", step.name, got, step.calls)
		}
	}
}

// TestRemovalFreesWhatWasStored checks that an update that both releases the last finalizer of a
// deleted service and changes its node port removes the service and frees the port that it had.
func TestRemovalFreesWhatWasStored(t *testing.T) {
	c := local(t)
	svc := c.must(c.create("services", "demo",
		`{metadata: {name: s, finalizers: [example.org/x]}, spec: {type: NodePort, ports: [{port: 80, nodePort: 30100}]}}`))
	if _, err := c.delete("services", "demo", "s", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	next := svc.DeepCopyObject().(*corev1.Service)
	next.ResourceVersion, next.Finalizers, next.Spec.Ports[0].NodePort = "", nil, 30200
	if _, err := c.update("services", next, ""); err != nil {
		t.Fatal(err)
	}
	if _, err := c.get("services", "demo", "s"); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("the service: %v", err)
	}
	for _, port := range []int{30100, 30200} {
		c.must(c.create("services", "demo",
			fmt.Sprintf(`{metadata: {name: s%d}, spec: {type: NodePort, ports: [{port: 80, nodePort: %d}]}}`, port, port)))
	}
}
