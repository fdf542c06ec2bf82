package controllers_test

import (
	"fmt"
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/controllers/replicaset"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestReplicaSetRetriesAfterMissingObjects checks that a ReplicaSet whose pods were
// refused because of a missing ServiceAccount or class creates them as soon as
// that object exists, without waiting for its next retry.
func TestReplicaSetRetriesAfterMissingObjects(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	const set = `{metadata: {name: web, namespace: default}, spec: {replicas: 1, selector: {matchLabels: {app: web}},
		template: {metadata: {labels: {app: web}}, spec: {serviceAccountName: late, priorityClassName: late, runtimeClassName: late, containers: [{name: c, image: web}]}}}}`
	c.make(&appsv1.ReplicaSet{}, set)
	inputs := replicaset.New(nil, nil).Inputs
	for _, missing := range []api.Object{
		c.make(&schedulingv1.PriorityClass{}, `{metadata: {name: late}, value: 1}`),
		c.make(&nodev1.RuntimeClass{}, `{metadata: {name: late}, handler: runc}`),
		c.make(&corev1.ServiceAccount{}, `{metadata: {name: late, namespace: default}}`),
	} {
		k, _ := c.api.Kinds().Of(missing)
		snap := c.store.Mem().Snapshot()
		r, _ := snap.Get(k.Key(missing.GetNamespace(), "late"))
		i := slices.IndexFunc(inputs, func(in reconcile.Input) bool { return in.Resource == k.KeyResource() })
		if i < 0 {
			t.Errorf("changes of %s are not looked at", k.KeyResource())
			continue
		}
		if keys := inputs[i].Keys(store.Event{New: r}, snap); !slices.Equal(keys, []reconcile.Key{{Namespace: "default", Name: "web"}}) {
			t.Errorf("%s concerns %v, want default/web", r.Key, keys)
		}
	}
	testkit.Eventually(t, patience, func() error {
		rs, err := get[*appsv1.ReplicaSet](c, "replicasets.apps", "default", "web")
		if err == nil && rs.Status.ReadyReplicas != 1 {
			err = fmt.Errorf("status is %+v", rs.Status)
		}
		return err
	})
}
