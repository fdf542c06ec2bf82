package controllers_test

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// TestBudgetOfCustomResource checks that no pod may be evicted while the custom resource that controls it does not
// report its desired replicas. The pod's owner reference uses a version other than the storage version, and the
// pod must not be collected.
func TestBudgetOfCustomResource(t *testing.T) {
	c := newCluster(t, nil)
	const version = `subresources: {scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}},
		schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {size: {type: integer}}}}}}`
	c.serve(version + "}, {name: v2, served: true, storage: false, " + version)
	owner, err := c.admin.Create(t.Context(), &api.Dynamic{
		TypeMeta:   metav1.TypeMeta{APIVersion: "example.com/v1", Kind: "Widget"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "w"},
	})
	if err != nil {
		t.Fatal(err)
	}
	c.make(&corev1.Pod{}, fmt.Sprintf(`{metadata: {name: w-0, namespace: default, labels: {app: w}, ownerReferences: [
		{apiVersion: example.com/v2, kind: Widget, name: w, uid: %s, controller: true}]},
		spec: {containers: [{name: a, image: a}]}}`, owner.GetUID()))
	c.make(&policyv1.PodDisruptionBudget{}, `{metadata: {name: w, namespace: default},
		spec: {maxUnavailable: 1, selector: {matchLabels: {app: w}}}}`)
	testkit.Eventually(t, patience, func() error {
		b, err := get[*policyv1.PodDisruptionBudget](c, "poddisruptionbudgets.policy", "default", "w")
		if err == nil && !strings.Contains(fmt.Sprint(b.Status.Conditions), `".spec.size" does not exist`) {
			err = fmt.Errorf("the status is %+v", b.Status)
		}
		return err
	})
}

// TestDisruptionBudget checks that evictions of a Deployment's pods follow its budget: refused while all
// pods are needed, and granted after a change of the budget.
func TestDisruptionBudget(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	c.make(&policyv1.PodDisruptionBudget{}, `{metadata: {name: web, namespace: default},
	  spec: {maxUnavailable: 0, selector: {matchLabels: {app: web}}}}`)
	c.make(&appsv1.Deployment{}, fmt.Sprintf(deployed, 3))
	status := func(want string) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			b, err := get[*policyv1.PodDisruptionBudget](c, "poddisruptionbudgets.policy", "default", "web")
			if err != nil {
				return err
			}
			s := b.Status
			got := fmt.Sprintf("%d of %d healthy, %d needed, %d allowed",
				s.CurrentHealthy, s.ExpectedPods, s.DesiredHealthy, s.DisruptionsAllowed)
			if len(s.Conditions) > 0 {
				got += ", " + s.Conditions[0].Reason
			}
			if got != want || s.ObservedGeneration != b.Generation {
				return fmt.Errorf("status is %s at generation %d of %d, want %s", got, s.ObservedGeneration, b.Generation, want)
			}
			return nil
		})
	}
	evict := func() error {
		var pod string
		for _, p := range list[*corev1.Pod](c, "pods", "default") {
			if podstate.Active(p) && podstate.Ready(p) {
				pod = p.Name
			}
		}
		at := api.Target{Version: "v1", Resource: "pods", Namespace: "default", Name: pod, Subresource: "eviction"}
		e := &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Name: pod}}
		_, err := c.api.Create(t.Context(), testcluster.Admin, at, e, api.WriteOptions{})
		return err
	}
	status("3 of 3 healthy, 3 needed, 0 allowed, InsufficientPods")
	const cause = "The disruption budget web needs 3 healthy pods and has 3 currently"
	if st := apierr.StatusOf(evict()); st.Code != 429 || len(st.Details.Causes) != 1 || st.Details.Causes[0].Message != cause {
		t.Errorf("the eviction ended with %+v", st)
	}
	change(c, "poddisruptionbudgets.policy", "default", "web", func(b *policyv1.PodDisruptionBudget) {
		single := intstr.FromInt32(1)
		b.Spec.MaxUnavailable = &single
	})
	status("3 of 3 healthy, 2 needed, 1 allowed, SufficientPods")
	if err := evict(); err != nil {
		t.Error(err)
	}
	status("3 of 3 healthy, 2 needed, 1 allowed, SufficientPods") // the pod was replaced

	// The pods of a DaemonSet have no scale.
	c.make(&appsv1.DaemonSet{}, `{metadata: {name: agent, namespace: default}, spec: {selector: {matchLabels: {app: agent}},
	  template: {metadata: {labels: {app: agent, all: "yes"}}, spec: {containers: [{name: c, image: "agent:1"}]}}}}`)
	change(c, "poddisruptionbudgets.policy", "default", "web", func(b *policyv1.PodDisruptionBudget) {
		b.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"all": "yes"}}
	})
	testkit.Eventually(t, patience, func() error {
		b := must(get[*policyv1.PodDisruptionBudget](c, "poddisruptionbudgets.policy", "default", "web"))
		if cond := b.Status.Conditions[0]; b.Status.DisruptionsAllowed != 0 || cond.Reason != "SyncFailed" ||
			!strings.HasPrefix(cond.Message, `found no controllers for pod "agent-`) {
			return fmt.Errorf("status is %+v", b.Status)
		}
		return nil
	})
}

func TestBudgetOfDeploymentThatOwnsItself(t *testing.T) {
	c := newCluster(t, nil)
	c.make(&appsv1.Deployment{}, fmt.Sprintf(deployed, 3))
	change(c, "deployments.apps", "default", "web", func(d *appsv1.Deployment) {
		d.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(d, appsv1.SchemeGroupVersion.WithKind("Deployment"))}
	})
	c.make(&policyv1.PodDisruptionBudget{}, `{metadata: {name: web, namespace: default},
		spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}}`)
	testkit.Eventually(t, patience, func() error {
		b, err := get[*policyv1.PodDisruptionBudget](c, "poddisruptionbudgets.policy", "default", "web")
		if err == nil && b.Status.ExpectedPods != 3 {
			err = fmt.Errorf("the status is %+v, want 3 expected pods", b.Status)
		}
		return err
	})
}
