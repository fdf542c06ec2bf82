// Package savedobjects brings back the objects of a restore point. It has the rules for which objects return, and in which form and
// order. Each of its writes can be repeated, and none deletes an object.
package savedobjects

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Object is an object of a restore point.
type Object struct {
	// Saved is the object as it was. The caller must not change it.
	Saved api.Object

	kind   *api.Kind
	fields *unstructured.Unstructured
}

// Key returns the object's key.
func (o Object) Key() api.Key { return o.kind.Key(o.Saved.GetNamespace(), o.Saved.GetName()) }

// String returns the object as KIND/NAME.
func (o Object) String() string { return strings.ToLower(o.kind.Kind) + "/" + o.Saved.GetName() }

// Select returns the objects that can return, in the order of their creation.
func Select(kinds *api.Kinds, saved []api.Object) ([]Object, error) {
	var all []Object
	for _, obj := range saved {
		kind, served := kinds.Of(obj)
		if !served {
			return nil, fmt.Errorf("the cluster no longer serves %s, the kind of %s: install its definition",
				obj.GetObjectKind().GroupVersionKind(), obj.GetName())
		}
		fields, err := fieldsOf(kind, obj)
		if err != nil {
			return nil, err
		}
		if !derived(fields) || IsServiceJob(obj) { // `compose start` would run an ended Job of the later version again
			all = append(all, Object{Saved: obj, kind: kind, fields: fields})
		}
	}
	slices.SortStableFunc(all, func(a, b Object) int {
		return cmp.Or(rank(a.groupKind())-rank(b.groupKind()), strings.Compare(a.Key().String(), b.Key().String()))
	})
	return all, nil
}

func fieldsOf(kind *api.Kind, obj api.Object) (*unstructured.Unstructured, error) {
	typed := obj.DeepCopyObject()
	typed.GetObjectKind().SetGroupVersionKind(kind.GVK())
	text, err := json.Marshal(typed)
	if err != nil {
		return nil, err
	}
	fields := &unstructured.Unstructured{}
	return fields, fields.UnmarshalJSON(text)
}

// decodeInto sets the given fields of an object.
func decodeInto(obj api.Object, fields map[string]any) error {
	text, err := json.Marshal(fields)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, obj)
}

// unbound returns the object's fields without what ties it to its former life.
func (o Object) unbound() map[string]any {
	fields := o.fields.DeepCopy()
	unbind(fields)
	return fields.Object
}

// New returns the object to create. Its fields keep their managers, so that the next apply of a manifest works as before.
func (o Object) New() (api.Object, error) {
	obj := o.kind.New()
	return obj, decodeInto(obj, o.unbound())
}

// Creator creates objects. apiserver.Direct provides it.
type Creator interface {
	Recreate(ctx context.Context, obj api.Object) error
}

// Create creates the result of Object.New. A Service whose address or ports are taken gets others; reassigned has their fields.
func Create(ctx context.Context, w Creator, obj api.Object) (reassigned []string, err error) {
	for { // each round removes a field
		err := w.Recreate(ctx, obj.DeepCopyObject().(api.Object))
		service, isService := obj.(*corev1.Service)
		if !isService || !errors.Is(err, apierr.ErrInvalid) || apierr.StatusOf(err).Details == nil {
			return reassigned, err
		}
		before := len(reassigned)
		for _, cause := range apierr.StatusOf(err).Details.Causes {
			if field := release(service, cause.Field); field != "" {
				reassigned = append(reassigned, field)
			}
		}
		if len(reassigned) == before {
			return nil, err
		}
	}
}

// IsLimit reports whether the object confines the users and pods of its namespace.
func (o Object) IsLimit() bool {
	return slices.Contains([]string{"LimitRange", "NetworkPolicy.networking.k8s.io", "ResourceQuota"}, o.groupKind())
}

// NeedsLimits reports whether the object may give rights or start pods, and so must not return without the limits.
func (o Object) NeedsLimits() bool { return rank(o.groupKind()) > rank("ResourceQuota") }

// groupKind returns the object's kind as KIND.GROUP, because a custom resource can have the kind of a built-in resource.
func (o Object) groupKind() string { return o.fields.GroupVersionKind().GroupKind().String() }

// IsDefaultAccount reports whether the object is the ServiceAccount that a controller creates in each namespace.
func (o Object) IsDefaultAccount() bool {
	return o.kind.Kind == "ServiceAccount" && o.Saved.GetName() == "default"
}

// Completed returns a copy of an object that a controller has created anew, with the saved fields that it lacks, and their managers.
// It returns nil if the object lacks none.
func (o Object) Completed(present api.Object) (api.Object, error) {
	has, err := fieldsOf(o.kind, present)
	if err != nil {
		return nil, err
	}
	missing := missingFields(o.unbound(), has.Object)
	if len(missing) == 0 || present.GetUID() == o.Saved.GetUID() {
		return nil, nil
	}
	next := present.DeepCopyObject().(api.Object)
	if err := decodeInto(next, missing); err != nil {
		return nil, err
	}
	managers := next.GetManagedFields()
	for _, former := range o.Saved.GetManagedFields() {
		if !slices.ContainsFunc(managers, func(e metav1.ManagedFieldsEntry) bool { return e.Manager == former.Manager }) {
			managers = append(managers, former)
		}
	}
	next.SetManagedFields(managers)
	return next, nil
}

// Owned returns a copy of a created object with its former owners, as far as they exist, or nil if it needs no change. uids maps
// former UIDs to present UIDs. Claims get no owners: an operator recognizes restored data by a claim without one, and adopts it.
func (o Object) Owned(present api.Object, uids map[types.UID]types.UID) api.Object {
	var owners []metav1.OwnerReference
	for _, owner := range o.Saved.GetOwnerReferences() {
		owner.UID = uids[owner.UID]
		if owner.UID != "" {
			owners = append(owners, owner)
		}
	}
	if len(owners) == 0 || len(present.GetOwnerReferences()) > 0 || o.kind.Kind == "PersistentVolumeClaim" {
		return nil
	}
	next := present.DeepCopyObject().(api.Object)
	next.SetOwnerReferences(owners)
	return next
}

// Reverted returns a copy of an existing object with the saved template or data, or nil if it needs no change. All other fields,
// such as the replicas, stay as they are.
func (o Object) Reverted(present api.Object) api.Object {
	next := present.DeepCopyObject().(api.Object)
	switch saved := o.Saved.DeepCopyObject().(type) {
	case *corev1.ConfigMap:
		if saved.Name != "kube-root-ca.crt" {
			next.(*corev1.ConfigMap).Data = saved.Data
			next.(*corev1.ConfigMap).BinaryData = saved.BinaryData
		}
	case *corev1.Secret:
		// Certificates and tokens are renewed, and no data depend on them.
		if saved.Type != corev1.SecretTypeTLS && saved.Type != corev1.SecretTypeServiceAccountToken {
			next.(*corev1.Secret).Data = saved.Data
		}
	case *appsv1.Deployment, *appsv1.StatefulSet, *appsv1.DaemonSet, *batchv1.CronJob:
		*TemplateOf(next) = *TemplateOf(saved.(api.Object))
		keepNode(&TemplateOf(next).Spec, TemplateOf(present).Spec)
	}
	if IsService(o.Saved) && IsService(present) {
		revertService(next, present, o.Saved.DeepCopyObject().(api.Object))
	}
	if equality.Semantic.DeepEqual(next, present) {
		return nil
	}
	return next
}
