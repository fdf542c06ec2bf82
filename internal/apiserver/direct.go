package apiserver

import (
	"context"
	"errors"
	"fmt"
	"slices"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Direct is the in-process API, used as one user. Controllers, the scheduler and
// node sessions write through it. It implements reconcile.Writer.
type Direct struct {
	s    *Server
	user api.User
	// keepOwners means that Update does not record who owns the fields that it changes.
	keepOwners bool
}

// As returns the in-process API for a user.
func (s *Server) As(u api.User) *Direct {
	u.InProcess = true
	return &Direct{s: s, user: u}
}

// KeepOwners returns an API whose updates do not change the managers of fields, so
// that a later server-side apply of the changed fields has no conflict. Unowned fields
// in a pod template's spec go to the manager that applied the rest of that spec.
func (d *Direct) KeepOwners() *Direct { return &Direct{s: d.s, user: d.user, keepOwners: true} }

func (d *Direct) target(obj api.Object, sub string) (api.Target, error) {
	k, ok := d.s.Kinds().Of(obj)
	if !ok {
		return api.Target{}, fmt.Errorf("%T is not a served kind", obj)
	}
	return api.Target{Group: k.Group, Version: k.Version, Resource: k.Resource, Namespace: obj.GetNamespace(),
		Name: obj.GetName(), Subresource: sub}, nil
}

func (d *Direct) object(v api.Value, err error) (api.Object, error) {
	if err != nil {
		return nil, err
	}
	return d.s.codec.Decode(v.Record)
}

// Get returns an object, which the caller must not change.
func (d *Direct) Get(ctx context.Context, t api.Target) (api.Object, error) {
	return d.object(d.s.Get(ctx, d.user, t, api.GetOptions{}))
}

// CheckUpdate returns the error with which Update would fail. It changes nothing.
func (d *Direct) CheckUpdate(ctx context.Context, obj api.Object) error {
	t, err := d.target(obj, "")
	if err != nil {
		return err
	}
	_, err = d.s.Update(ctx, d.user, t, obj, api.WriteOptions{DryRun: true})
	return err
}

// Create implements reconcile.Writer.
func (d *Direct) Create(ctx context.Context, obj api.Object) (api.Object, error) {
	t, err := d.target(obj, "")
	if err != nil {
		return nil, err
	}
	return d.object(d.s.Create(ctx, d.user, t, obj, api.WriteOptions{}))
}

// CheckCreate returns the error with which Create would fail. It changes nothing.
func (d *Direct) CheckCreate(ctx context.Context, obj api.Object) error {
	t, err := d.target(obj, "")
	if err != nil {
		return err
	}
	_, err = d.s.Create(ctx, d.user, t, obj, api.WriteOptions{DryRun: true})
	return err
}

// Recreate creates an object that has existed before. If it has managedFields, they stay as they are.
func (d *Direct) Recreate(ctx context.Context, obj api.Object) error {
	return d.recreate(ctx, obj, api.WriteOptions{})
}

// CheckRecreate returns the error with which Recreate would fail once the present object with the name has
// been deleted. It changes nothing.
func (d *Direct) CheckRecreate(ctx context.Context, obj api.Object) error {
	err := d.recreate(ctx, obj, api.WriteOptions{DryRun: true})
	if errors.Is(err, apierr.ErrAlreadyExists) { // the name is checked after admission
		return nil
	}
	return err
}

func (d *Direct) recreate(ctx context.Context, obj api.Object, o api.WriteOptions) error {
	t, err := d.target(obj, "")
	if err != nil {
		return err
	}
	if len(obj.GetManagedFields()) > 0 {
		o.FieldManager = claims.RestoreManager
	}
	_, err = d.s.Create(ctx, d.user, t, obj, o)
	return err
}

// Restore updates an object, which gets the managedFields that obj has.
func (d *Direct) Restore(ctx context.Context, obj api.Object) error {
	t, err := d.target(obj, "")
	if err != nil {
		return err
	}
	_, err = d.s.Update(ctx, d.user, t, obj, api.WriteOptions{FieldManager: claims.RestoreManager})
	return err
}

// Update implements reconcile.Writer.
func (d *Direct) Update(ctx context.Context, obj api.Object) (api.Object, error) {
	if !d.keepOwners {
		return d.UpdateSubresource(ctx, obj, "")
	}
	return d.modify(ctx, obj, "", true, func(api.Object, api.Object) {})
}

// authorizeUpdate returns the target and the kind of an object or its subresource, if the user may update it.
func (d *Direct) authorizeUpdate(obj api.Object, sub string) (api.Target, *api.Kind, error) {
	t, err := d.target(obj, sub)
	if err != nil {
		return t, nil, err
	}
	k, err := d.s.authorizedKind(d.user, t, "update")
	return t, k, err
}

// modify updates an object or a subresource and keeps its managed fields. owned means that the changed
// fields keep their owners. adjust may change the new object.
func (d *Direct) modify(
	ctx context.Context, obj api.Object, sub string, owned bool, adjust func(next, old api.Object),
) (api.Object, error) {
	t, k, err := d.authorizeUpdate(obj, sub)
	if err != nil {
		return nil, err
	}
	change := func(old api.Object) (api.Object, []string, error) {
		next, err := stored(ctx, k, obj.DeepCopyObject().(api.Object), old)
		if err != nil {
			return nil, nil, err
		}
		adjust(next, old)
		next.SetManagedFields(slices.Clone(old.GetManagedFields()))
		if owned {
			err = d.s.merge.Restore(k, old, next)
		}
		return next, nil, err
	}
	return d.object(d.s.writer.modify(ctx, d.user, k, write{target: t, applied: owned, change: change}))
}

// UpdateStatus implements reconcile.Writer. It writes the status alone: a
// controller's copy of the metadata may be stale.
func (d *Direct) UpdateStatus(ctx context.Context, obj api.Object) (api.Object, error) {
	return d.modify(ctx, obj, "status", false, api.KeepMeta)
}

// UpdateSubresource implements reconcile.Writer.
func (d *Direct) UpdateSubresource(ctx context.Context, obj api.Object, sub string) (api.Object, error) {
	t, err := d.target(obj, sub)
	if err != nil {
		return nil, err
	}
	return d.object(d.s.Update(ctx, d.user, t, obj, api.WriteOptions{}))
}

// Evict evicts a pod, unless a PodDisruptionBudget forbids it. It fails with a conflict if another pod has the name.
func (d *Direct) Evict(ctx context.Context, pod *corev1.Pod) error {
	t, err := d.target(pod, "eviction")
	if err != nil {
		return err
	}
	eviction := &policyv1.Eviction{
		ObjectMeta:    metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name},
		DeleteOptions: metav1.NewPreconditionDeleteOptions(string(pod.UID)),
	}
	_, err = d.s.Create(ctx, d.user, t, eviction, api.WriteOptions{})
	return err
}

// Disrupt sets a pod's DisruptionTarget condition and deletes the pod, regardless of PodDisruptionBudgets. The condition is added
// to the stored status, so pod may be stale. It fails with a conflict if another pod has the name.
func (d *Direct) Disrupt(ctx context.Context, pod *corev1.Pod, reason, message string) error {
	t, k, err := d.authorizeUpdate(pod, "status")
	if err != nil {
		return err
	}
	_, err = d.s.writer.modify(ctx, d.user, k, write{target: t, change: func(old api.Object) (api.Object, []string, error) {
		next := old.DeepCopyObject().(*corev1.Pod)
		next.UID = pod.UID // a precondition
		podstate.SetDisrupted(next, reason, message, d.s.now())
		return next, nil, nil
	}})
	// The pod's node writes the rest of the status, which therefore must not prevent the deletion.
	if err != nil && !errors.Is(err, apierr.ErrInvalid) {
		return err
	}
	return d.Delete(ctx, k.Key(pod.Namespace, pod.Name), *metav1.NewPreconditionDeleteOptions(string(pod.UID)))
}

// Rescale sets the number of replicas of an object through its scale subresource. It fails with a
// conflict if the object was scaled or replaced after it was read.
func (d *Direct) Rescale(ctx context.Context, obj api.Object, replicas int32) error {
	t, k, err := d.authorizeUpdate(obj, "scale")
	if err != nil {
		return err
	}
	read := k.ScaleOf(obj)
	change := func(now *autoscalingv1.Scale) (*autoscalingv1.Scale, []string, error) {
		if now.UID != read.UID || now.Spec != read.Spec {
			return nil, nil, apierr.Conflict(k.KeyResource(), t.Name, nil)
		}
		now.Spec.Replicas = replicas
		return now, nil, nil
	}
	_, err = d.s.scaler.rescale(ctx, d.user, k, t, api.WriteOptions{}, change)
	return err
}

// List returns the selected objects of a resource. The caller must not change them.
func (d *Direct) List(ctx context.Context, t api.Target, sel api.Selection) ([]api.Object, error) {
	p, err := d.s.List(ctx, d.user, t, api.ListOptions{Selection: sel})
	if err != nil {
		return nil, err
	}
	out := make([]api.Object, len(p.Records))
	for i, r := range p.Records {
		if out[i], err = d.s.codec.Decode(r); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// Bind assigns a pod to a node.
func (d *Direct) Bind(ctx context.Context, pod *corev1.Pod, node string) error {
	t := api.Target{Version: "v1", Resource: "pods", Namespace: pod.Namespace, Name: pod.Name, Subresource: "binding"}
	b := &corev1.Binding{
		ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID},
		Target:     corev1.ObjectReference{Kind: "Node", Name: node},
	}
	_, err := d.s.Create(ctx, d.user, t, b, api.WriteOptions{})
	return err
}

// Delete implements reconcile.Writer.
func (d *Direct) Delete(ctx context.Context, key api.Key, o metav1.DeleteOptions) error {
	k, ok := d.s.Kinds().ByKey(key.Resource)
	if !ok {
		return fmt.Errorf("%s is not a served resource", key.Resource)
	}
	t := api.Target{Group: k.Group, Version: k.Version, Resource: k.Resource, Namespace: key.Namespace, Name: key.Name}
	_, err := d.s.Delete(ctx, d.user, t, o)
	return err
}
