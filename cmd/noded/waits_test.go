package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// expectEvent waits for an Event with this reason and text.
func (c *cluster) expectEvent(reason, text string) {
	c.t.Helper()
	c.eventually(func() error {
		snap, err := c.store.Snapshot(c.t.Context(), store.At{Level: store.Any})
		if err != nil {
			return err
		}
		all, err := store.List[*corev1.Event](snap, "events", "")
		if err != nil {
			return err
		}
		var seen []string
		for _, e := range all {
			if e.Reason == reason && strings.Contains(e.Message, text) {
				return nil
			}
			seen = append(seen, e.Reason+": "+e.Message)
		}
		return fmt.Errorf("no event %s with %q, only %q", reason, text, seen)
	})
}

// TestPodForAMissingRuntime: a pod is bound to its node without a scheduler, is rejected there
// because of its RuntimeClass, and runs once the class has a handler that nodes support.
func TestPodForAMissingRuntime(t *testing.T) {
	c := up(t, 1)
	class := func(handler string) *nodev1.RuntimeClass {
		return &nodev1.RuntimeClass{ObjectMeta: metav1.ObjectMeta{Name: "safe"}, Handler: handler}
	}
	c.create(class("gvisor"))
	name := "safe"
	c.create(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "p"}, Spec: corev1.PodSpec{
		NodeName: "n1", RuntimeClassName: &name,
		Containers: []corev1.Container{{Name: "a", Image: "example.test/tool:1", Command: []string{"serve"}}},
	}})
	c.expectEvent("FailedCreatePodSandBox", `no runtime for "gvisor" is configured`)
	p := c.is("p", corev1.PodPending, false)
	c.eventually(func() (err error) {
		if p, err = c.get("p"); err == nil && podstate.Condition(p, corev1.PodScheduled) == nil {
			err = fmt.Errorf("conditions are %+v", p.Status.Conditions)
		}
		return err
	})
	if got := podstate.Condition(p, corev1.PodScheduled); got.Status != corev1.ConditionTrue {
		t.Errorf("PodScheduled is %+v", got)
	}
	if err := c.api.As(testcluster.Admin).Delete(t.Context(), api.Key{Resource: "runtimeclasses.node.k8s.io", Name: "safe"},
		metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	c.create(class("runc"))
	c.is("p", corev1.PodRunning, true)
}

// TestLogsOfAWaitingPod: if a log cannot be read, the response is an error with the reason and
// not an interrupted stream.
func TestLogsOfAWaitingPod(t *testing.T) {
	c := up(t, 1)
	logs := func(pod string) error {
		log, err := c.members[0].calls.Streams.Logs(t.Context(), testcluster.Admin, "demo", pod, &corev1.PodLogOptions{})
		if err == nil {
			err = log.Close()
		}
		return err
	}
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "waits"}}
	p.Spec.Containers = []corev1.Container{{Name: "a", Image: "example.test/none:1", ImagePullPolicy: corev1.PullNever}}
	c.bound(p)
	if err := logs("waits"); !errors.Is(err, apierr.ErrBadRequest) ||
		!strings.Contains(err.Error(), `container "a" in pod "waits" is waiting to start: `) {
		t.Errorf("log of a pod that waits: %v", err)
	}
	made := c.pod("p", "serve")
	c.is("p", corev1.PodRunning, true)
	// Only the node knows that the log was deleted.
	if err := os.RemoveAll(filepath.Join(c.dir, "logs", "demo_p_"+string(made.UID))); err != nil {
		t.Fatal(err)
	}
	if err := logs("p"); !errors.Is(err, apierr.ErrNotFound) ||
		!strings.Contains(err.Error(), `the log of container "a" in pod "p" does not exist`) {
		t.Errorf("log that was removed: %v", err)
	}
}
