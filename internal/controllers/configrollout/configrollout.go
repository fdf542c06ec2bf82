// Package configrollout restarts the pods of workloads when a ConfigMap or Secret that their template
// names has changed. It acts only on workloads with the annotation wherry.dev/rollout-on-config, or with Reloader's.
package configrollout

import (
	"context"
	"errors"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("config-rollout").
	Allow("update", "apps", "deployments statefulsets daemonsets").
	Events("config-rollout-controller")

// kind is a kind of workload.
type kind struct {
	resource string
	template func(api.Object) *corev1.PodTemplateSpec
}

func kinds() []kind {
	return []kind{
		{"deployments.apps", func(o api.Object) *corev1.PodTemplateSpec { return &o.(*appsv1.Deployment).Spec.Template }},
		{"statefulsets.apps", func(o api.Object) *corev1.PodTemplateSpec { return &o.(*appsv1.StatefulSet).Spec.Template }},
		{"daemonsets.apps", func(o api.Object) *corev1.PodTemplateSpec { return &o.(*appsv1.DaemonSet).Spec.Template }},
	}
}

// ClusterKey returns a secret that no user can read, and that never changes.
type ClusterKey func(*store.Snapshot) ([]byte, error)

type controller struct {
	kind
	write      reconcile.Writer
	events     reconcile.Recorder
	clusterKey ClusterKey
	paces      paces // used by the single worker only
}

// New returns a controller for each kind of workload. w must not take ownership of the fields that it
// changes, because users apply the same templates. A restart is delayed by settle, which is usually
// Settle.
func New(w reconcile.Writer, events reconcile.Recorder, clusterKey ClusterKey, settle time.Duration) []reconcile.Controller {
	var out []reconcile.Controller
	for _, k := range kinds() {
		c := &controller{k, w, events, clusterKey, paces{settle, map[reconcile.Key]pace{}}}
		out = append(out, reconcile.Controller{
			Name: Identity.Name + " of " + k.resource, Reconcile: c.reconcile,
			Inputs: []reconcile.Input{{Resource: k.resource}, {Resource: "configmaps", Keys: c.inNamespace},
				{Resource: "secrets", Keys: c.inNamespace}},
		})
	}
	return out
}

// inNamespace returns all workloads in the namespace of a changed object. It decodes none of them, because it runs for every change
// while all namespaces wait, whereas the queue merges repeated keys.
func (c *controller) inNamespace(e store.Event, s *store.Snapshot) (keys []reconcile.Key) {
	for r := range s.Scan(c.resource, e.Key().Namespace, api.Key{}) {
		keys = append(keys, reconcile.KeyOf(r))
	}
	return keys
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	o, err := store.Get[api.Object](s, api.Key{Resource: c.resource, Namespace: key.Namespace, Name: key.Name})
	if errors.Is(err, apierr.ErrNotFound) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	selected := selectionOf(o, c.template(o))
	if !selected.enabled() || o.GetDeletionTimestamp() != nil {
		return 0, nil
	}
	clusterKey, err := c.clusterKey(s)
	if err != nil {
		return 0, err
	}
	now, err := configOf(s, clusterKey, key.Namespace, selected.sources(s))
	if err != nil || now.missing {
		return 0, err // pods that wait for the object read it when they start
	}
	was := o.GetAnnotations()[podspec.ConfigHash]
	if was == now.String() {
		return 0, nil
	}
	next := o.DeepCopyObject().(api.Object)
	annotate(next, now.String())
	restart := now.changedSince(was)
	if restart {
		if left := c.paces.left(key, time.Now()); left > 0 {
			return left, nil
		}
		t := c.template(next)
		value := now.String()
		if t.Annotations[podspec.ConfigHash] == value { // `kubectl rollout undo` has restored an old template
			value += "-" + o.GetResourceVersion()
		}
		annotate(t, value)
	}
	if _, err := c.write.Update(ctx, next); err != nil {
		return 0, err
	}
	if restart {
		c.paces.restarted(key, time.Now())
		c.events.Event(o, corev1.EventTypeNormal, "ConfigChanged",
			"Restarting the pods: a ConfigMap or Secret of their template has changed")
	}
	return 0, nil
}

func annotate(o metav1.Object, value string) {
	all := map[string]string{podspec.ConfigHash: value}
	for k, v := range o.GetAnnotations() {
		if k != podspec.ConfigHash {
			all[k] = v
		}
	}
	o.SetAnnotations(all)
}
