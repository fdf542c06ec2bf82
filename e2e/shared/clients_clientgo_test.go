package shared

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	appsv1 "k8s.io/client-go/applyconfigurations/apps/v1"
	applycore "k8s.io/client-go/applyconfigurations/core/v1"
	applymeta "k8s.io/client-go/applyconfigurations/meta/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/metadata/metadatainformer"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestClientGoElection checks that two candidates hold a Lease one after the other.
func TestClientGoElection(t *testing.T) {
	ns := harness.Namespace(t)
	k := harness.Kube(t, "")
	leads := make(chan string, 4)
	run := func(ctx context.Context, id string) {
		leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
			Lock: &resourcelock.LeaseLock{LeaseMeta: metav1.ObjectMeta{Namespace: ns, Name: "boss"}, Client: k.CoordinationV1(),
				LockConfig: resourcelock.ResourceLockConfig{Identity: id}},
			LeaseDuration: harness.Patience, RenewDeadline: 2 * time.Minute, RetryPeriod: 200 * time.Millisecond, ReleaseOnCancel: true,
			Callbacks: leaderelection.LeaderCallbacks{OnStartedLeading: func(context.Context) { leads <- id }, OnStoppedLeading: func() {}},
		})
	}
	var running sync.WaitGroup
	defer running.Wait()
	first, resign := context.WithCancel(t.Context())
	defer resign()
	running.Go(func() { run(first, "one") })
	next := func(want string) {
		t.Helper()
		select {
		case got := <-leads:
			if got != want {
				t.Errorf("%s leads, want %s", got, want)
			}
		case <-time.After(2 * harness.Patience):
			t.Fatalf("%s does not lead", want)
		}
	}
	next("one")
	second, end := context.WithCancel(t.Context())
	defer end()
	running.Go(func() { run(second, "two") })
	resign()
	next("two")
	lease, err := k.CoordinationV1().Leases(ns).Get(t.Context(), "boss", metav1.GetOptions{})
	if err != nil || lease.Spec.HolderIdentity == nil || *lease.Spec.HolderIdentity != "two" || *lease.Spec.LeaseTransitions != 1 {
		t.Errorf("lease %+v, %v", lease.Spec, err)
	}
}

// TestClientGoDynamic creates an object with the dynamic client; a metadata-only
// informer must see it.
func TestClientGoDynamic(t *testing.T) {
	ns := harness.Namespace(t)
	config, err := harness.Shared.RESTConfig(testbed.Client, "")
	if err != nil {
		t.Fatal(err)
	}
	d, err := dynamic.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	m, err := metadata.NewForConfig(rest.CopyConfig(config))
	if err != nil {
		t.Fatal(err)
	}
	gvr := schema.GroupVersionResource{Group: "apps", Version: "v1", Resource: "deployments"}
	informer := metadatainformer.NewFilteredMetadataInformer(m, gvr, ns, 0, nil, nil).Informer()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); informer.RunWithContext(ctx) }()
	defer func() { cancel(); <-done }()
	obj := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "apps/v1", "kind": "Deployment", "metadata": map[string]any{"name": "web"},
		"spec": map[string]any{
			"replicas": int64(0), "selector": map[string]any{"matchLabels": map[string]any{"app": "web"}},
			"template": map[string]any{"metadata": map[string]any{"labels": map[string]any{"app": "web"}},
				"spec": map[string]any{"containers": []any{map[string]any{"name": "a", "image": "a:1"}}}},
		},
	}}
	c := d.Resource(gvr).Namespace(ns)
	made, err := c.Create(t.Context(), obj, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	w, err := c.Watch(t.Context(), metav1.ListOptions{ResourceVersion: made.GetResourceVersion()})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	if _, err := c.Patch(t.Context(), "web", types.MergePatchType, []byte(`{"metadata":{"labels":{"a":"b"}}}`),
		metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	if e := <-w.ResultChan(); e.Type != watch.Modified {
		t.Errorf("watched %v", e)
	}
	list, err := c.List(t.Context(), metav1.ListOptions{LabelSelector: "a=b"})
	if err != nil || len(list.Items) != 1 || list.GetKind() != "DeploymentList" || list.Items[0].GetKind() != "Deployment" {
		t.Errorf("list %+v, %v", list, err)
	}
	scale, err := c.Get(t.Context(), "web", metav1.GetOptions{}, "scale")
	if err != nil || scale.GetKind() != "Scale" {
		t.Errorf("scale %+v, %v", scale, err)
	}
	await := func(labels int) {
		t.Helper()
		harness.Eventually(t, func() error {
			for _, o := range informer.GetStore().List() {
				if p, ok := o.(*metav1.PartialObjectMetadata); ok && p.Name == "web" && len(p.Labels) == labels && p.UID == made.GetUID() {
					return nil
				}
			}
			return fmt.Errorf("the informer of metadata has not seen %d labels", labels)
		})
	}
	await(1)
	if err := c.DeleteCollection(t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{LabelSelector: "a=b"}); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, func() error {
		if n := len(informer.GetStore().List()); n > 0 {
			return fmt.Errorf("%d deployments in the cache", n)
		}
		return nil
	})
}

// TestClientGoApply applies typed configurations of two field managers that conflict on
// one field.
func TestClientGoApply(t *testing.T) {
	ns := harness.Namespace(t)
	c := harness.Kube(t, "").AppsV1().Deployments(ns)
	want := func(replicas int32, image string) *appsv1.DeploymentApplyConfiguration {
		labels := map[string]string{"app": "web"}
		return appsv1.Deployment("web", ns).WithSpec(appsv1.DeploymentSpec().WithReplicas(replicas).
			WithSelector(applymeta.LabelSelector().WithMatchLabels(labels)).
			WithTemplate(applycore.PodTemplateSpec().WithLabels(labels).WithSpec(applycore.PodSpec().
				WithContainers(applycore.Container().WithName("a").WithImage(image)))))
	}
	made, err := c.Apply(t.Context(), want(0, "a:1"), metav1.ApplyOptions{FieldManager: "one"})
	if err != nil {
		t.Fatal(err)
	}
	second, err := c.Apply(t.Context(), want(0, "a:1"), metav1.ApplyOptions{FieldManager: "one"})
	if err != nil || second.Generation != made.Generation {
		t.Errorf("applied again: %+v, %v", second, err)
	}
	_, err = c.Apply(t.Context(), want(0, "a:2"), metav1.ApplyOptions{FieldManager: "two"})
	var st apierrors.APIStatus
	if !apierrors.IsConflict(err) || !errors.As(err, &st) {
		t.Fatalf("a conflict: %v", err)
	}
	if s := st.Status(); s.Message != `Apply failed with 1 conflict: conflict with "one": .spec.template.spec.containers[name="a"].image` ||
		len(s.Details.Causes) != 1 || s.Details.Causes[0].Type != metav1.CauseTypeFieldManagerConflict ||
		s.Details.Causes[0].Message != `conflict with "one"` {
		t.Errorf("conflict %+v", s)
	}
	taken, err := c.Apply(t.Context(), want(0, "a:2"), metav1.ApplyOptions{FieldManager: "two", Force: true})
	if err != nil || taken.Spec.Template.Spec.Containers[0].Image != "a:2" {
		t.Fatalf("apply with force: %+v, %v", taken, err)
	}
	mine, err := appsv1.ExtractDeployment(taken, "two")
	if err != nil || mine.Spec == nil || *mine.Spec.Template.Spec.Containers[0].Image != "a:2" {
		t.Errorf("fields owned by manager two: %+v, %v", mine, err)
	}
	if _, err := c.Apply(t.Context(), appsv1.Deployment("web", ns).WithResourceVersion("1"),
		metav1.ApplyOptions{FieldManager: "one"}); !apierrors.IsConflict(err) {
		t.Errorf("a stale revision: %v", err)
	}
}
