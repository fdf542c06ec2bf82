package apiserver_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestWatchOfANodeEndsWithItsPod(t *testing.T) {
	c := local(t)
	ctx := t.Context()
	secret := c.must(c.create("secrets", "demo", `{metadata: {name: db}, stringData: {p: old}}`)).(*corev1.Secret).DeepCopy()
	c.boundPod(`{metadata: {name: p}, spec: {containers: [{name: c, image: i, envFrom: [{secretRef: {name: db}}]}]}}`, "n1")
	w, err := c.api.Watch(ctx, node("n1"), c.at("secrets", "demo", "db", ""), api.WatchOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	_, err = w.Next(ctx)
	wants(t, err, nil, "")

	_, err = c.delete("pods", "demo", "p", grace(0))
	wants(t, err, nil, "")
	secret.Data["p"] = []byte("new")
	c.must(c.update("secrets", secret, ""))
	if events, err := w.Next(ctx); len(events) > 0 || !errors.Is(err, apierr.ErrForbidden) {
		t.Errorf("after the pod's end, the watch returns %d events and %v, want Forbidden", len(events), err)
	}
}

func TestNodeCannotAwaitAnotherNodesPod(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := local(t)
		c.boundPod(aPod, "n2")
		future := api.GetOptions{ResourceVersion: fmt.Sprint(c.snapshot().Revision() + 1)}
		result := make(chan error, 1)
		go func() {
			_, err := c.api.Get(t.Context(), node("n1"), c.at("pods", "demo", "db-0", ""), future)
			result <- err
		}()
		synctest.Wait()
		c.must(c.create("pods", "demo", `{metadata: {name: db-0}, spec: {nodeName: n2, containers: [{name: c, image: i}]}}`))
		if err := <-result; !errors.Is(err, apierr.ErrForbidden) {
			t.Errorf("a get that began before the pod existed returns %v, want Forbidden", err)
		}
	})
}
