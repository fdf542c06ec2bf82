package workload

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/rand"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile/owner"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// revisions is the resource of ControllerRevisions as in api.Key.
const revisions = "controllerrevisions.apps"

// Hash returns a suffix for the name of an object that is made from data. collisions is the
// controller's status.collisionCount, which changes the suffix after a name collision.
func Hash(data []byte, collisions *int32) string {
	h := fnv.New32a()
	h.Write(data)
	if collisions != nil {
		fmt.Fprint(h, *collisions)
	}
	return rand.SafeEncodeString(strconv.FormatUint(uint64(h.Sum32()), 10))
}

// History returns the object's ControllerRevisions, oldest first; the last revision holds its current
// template. If a former revision has that template, that revision becomes the newest again, as after
// `kubectl rollout undo`. Otherwise a revision is created. collisions is status.collisionCount, and
// the second result is its new value.
func (s *Sync[T]) History(ctx context.Context, collisions *int32) ([]*appsv1.ControllerRevision, *int32, error) {
	all, err := store.List[*appsv1.ControllerRevision](s.Snapshot, revisions, s.Object.GetNamespace())
	if err != nil {
		return nil, collisions, err
	}
	history, err := Claim(ctx, s.write, s.kind, s.Object, all)
	if err != nil {
		return nil, collisions, err
	}
	slices.SortFunc(history, func(a, b *appsv1.ControllerRevision) int {
		return cmp.Or(cmp.Compare(a.Revision, b.Revision), a.CreationTimestamp.Compare(b.CreationTimestamp.Time),
			cmp.Compare(a.Name, b.Name))
	})
	next := int64(1)
	if len(history) > 0 {
		next = history[len(history)-1].Revision + 1
	}
	current, err := asRecorded(s.kind.Template(s.Object))
	if err != nil {
		return nil, collisions, fmt.Errorf("encode the template: %w", err)
	}
	for i, r := range slices.Backward(history) {
		t, err := rollback.RevisionTemplate(r)
		switch {
		case err != nil || !equality.Semantic.DeepEqual(t, current):
			continue // a revision that cannot be read holds another template
		case i == len(history)-1:
			return history, collisions, nil
		}
		r = r.DeepCopy()
		r.Revision = next
		obj, err := s.write.Update(ctx, r)
		if err != nil {
			return nil, collisions, fmt.Errorf("renew revision %s: %w", r.Name, err)
		}
		return append(slices.Delete(history, i, i+1), obj.(*appsv1.ControllerRevision)), collisions, nil
	}
	made, collisions, err := s.record(ctx, next, collisions)
	if err != nil {
		return nil, collisions, fmt.Errorf("create a revision: %w", err)
	}
	return append(history, made), collisions, nil
}

// record creates a revision that holds the current template. If the name is taken, it counts a
// collision and tries the next name.
func (s *Sync[T]) record(ctx context.Context, number int64, collisions *int32) (*appsv1.ControllerRevision, *int32, error) {
	template := s.kind.Template(s.Object)
	data, err := patchOf(template)
	if err != nil {
		return nil, collisions, err
	}
	for {
		hash := Hash(data, collisions)
		labels := maps.Clone(template.Labels)
		if labels == nil {
			labels = map[string]string{}
		}
		labels[appsv1.ControllerRevisionHashLabelKey] = hash
		r := &appsv1.ControllerRevision{
			ObjectMeta: metav1.ObjectMeta{
				Namespace: s.Object.GetNamespace(), Name: s.Object.GetName() + "-" + hash, Labels: labels,
				Annotations:     maps.Clone(s.Object.GetAnnotations()),
				OwnerReferences: []metav1.OwnerReference{owner.Ref(s.Object, s.kind.GroupVersionKind)},
			},
			Data: runtime.RawExtension{Raw: data}, Revision: number,
		}
		delete(r.Annotations, rollback.RecordAnnotation)
		if err := s.kind.CheckSelects(s.Object, r); err != nil {
			s.events.Event(s.Object, corev1.EventTypeWarning, "FailedCreate", err.Error())
			return nil, collisions, err
		}
		obj, err := s.write.Create(ctx, r)
		if err == nil {
			return obj.(*appsv1.ControllerRevision), collisions, nil
		}
		_, known := s.Snapshot.Get(api.Key{Resource: revisions, Namespace: r.Namespace, Name: r.Name})
		if !errors.Is(err, apierr.ErrAlreadyExists) || !known {
			return nil, collisions, err // a revision that the snapshot lacks may hold this template
		}
		n := int32(1)
		if collisions != nil {
			n = *collisions + 1
		}
		collisions = &n
	}
}

// asRecorded returns a template as it is read back from a revision. JSON does not preserve everything, such as the order of keys
// in managedFields, and a template that equals none of its revisions would get new ones without end.
func asRecorded(t *corev1.PodTemplateSpec) (*corev1.PodTemplateSpec, error) {
	data, err := patchOf(t)
	if err != nil {
		return nil, err
	}
	return rollback.RevisionTemplate(&appsv1.ControllerRevision{Data: runtime.RawExtension{Raw: data}})
}

// patchOf returns the data of a revision: a strategic merge patch that replaces the template. kubectl
// applies it to the object for `rollout history` and `rollout undo`.
func patchOf(t *corev1.PodTemplateSpec) ([]byte, error) {
	template, err := runtime.DefaultUnstructuredConverter.ToUnstructured(t)
	if err != nil {
		return nil, err
	}
	template["$patch"] = "replace"
	return json.Marshal(map[string]any{"spec": map[string]any{"template": template}})
}

// unused returns the revisions that are not in use, oldest first. A revision is in use if it is the newest, is listed in current, or
// is named (by name or hash) in a pod's controller-revision-hash label.
func (s *Sync[T]) unused(history []*appsv1.ControllerRevision, current ...string) []*appsv1.ControllerRevision {
	used := map[string]bool{}
	for _, name := range current {
		used[name] = true
	}
	for _, p := range s.Pods {
		used[p.Labels[appsv1.ControllerRevisionHashLabelKey]] = true
	}
	var unused []*appsv1.ControllerRevision
	for _, r := range history[:max(len(history)-1, 0)] {
		if !used[r.Name] && !used[r.Labels[appsv1.ControllerRevisionHashLabelKey]] {
			unused = append(unused, r)
		}
	}
	return unused
}

// TruncateOld deletes a DaemonSet's oldest unused revisions until at most limit old revisions remain. An old revision that a pod uses
// counts against the limit, but is never deleted.
func (s *Sync[T]) TruncateOld(ctx context.Context, history []*appsv1.ControllerRevision, limit int32) error {
	oldInUse := max(len(history)-1, 0) - len(s.unused(history))
	return s.Truncate(ctx, history, max(limit-int32(oldInUse), 0))
}

// Truncate deletes the oldest unused revisions until limit unused revisions remain. It keeps the newest revision, the revisions in
// current, and the revisions of the pods.
func (s *Sync[T]) Truncate(ctx context.Context, history []*appsv1.ControllerRevision, limit int32, current ...string) error {
	if limit < 0 { // only StatefulSets allow this, and then keep all revisions
		return nil
	}
	unused := s.unused(history, current...)
	for _, r := range unused[:max(len(unused)-int(limit), 0)] {
		o := metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(r.UID))}
		if err := s.write.Delete(ctx, api.Key{Resource: revisions, Namespace: r.Namespace, Name: r.Name}, o); err != nil &&
			!errors.Is(err, apierr.ErrNotFound) {
			return fmt.Errorf("delete old revision %s: %w", r.Name, err)
		}
	}
	return nil
}
