package rollback

import (
	"encoding/json"
	"maps"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
)

// The resources of the workloads, as in api.Key.
const (
	Deployments  = "deployments.apps"
	StatefulSets = "statefulsets.apps"
)

// ChangeCause is the description of a revision in `kubectl rollout history`.
const ChangeCause = "kubernetes.io/change-cause"

// defaultDeadline is the progress deadline of a StatefulSet, in seconds. It equals the default of a Deployment.
const defaultDeadline = 600

// Lookup returns an object, or nil. store.Snapshot has such a method.
type Lookup func(api.Key) api.Object

// Workload is what Deployments and StatefulSets have in common. It points into its object.
type Workload struct {
	api.Object
	// Kind is Deployment or StatefulSet.
	Kind     string
	Template *corev1.PodTemplateSpec
	Replicas int
	Paused   bool

	MinReadySeconds int32
	Deadline        time.Duration

	// set is nil for a Deployment.
	set *appsv1.StatefulSet
}

// Of returns the workload of an object, and reports whether the object is a Deployment or StatefulSet.
func Of(obj api.Object) (Workload, bool) {
	switch o := obj.(type) {
	case *appsv1.Deployment:
		return Workload{
			Object:          o,
			Kind:            "Deployment",
			Template:        &o.Spec.Template,
			Replicas:        int(ptr.Deref(o.Spec.Replicas, 1)),
			Paused:          o.Spec.Paused,
			MinReadySeconds: o.Spec.MinReadySeconds,
			Deadline:        time.Duration(ptr.Deref(o.Spec.ProgressDeadlineSeconds, defaultDeadline)) * time.Second,
		}, true
	case *appsv1.StatefulSet:
		seconds, err := strconv.ParseInt(o.Annotations[podspec.ProgressDeadline], 10, 32)
		if err != nil {
			seconds = defaultDeadline + int64(o.Spec.MinReadySeconds)
		}
		return Workload{
			Object:          o,
			Kind:            "StatefulSet",
			Template:        &o.Spec.Template,
			Replicas:        int(ptr.Deref(o.Spec.Replicas, 1)),
			MinReadySeconds: o.Spec.MinReadySeconds,
			Deadline:        time.Duration(seconds) * time.Second,
			set:             o,
		}, true
	default:
		return Workload{}, false
	}
}

// Key returns the workload's key.
func (w Workload) Key() api.Key {
	return api.Key{Resource: podstate.WorkloadResource(w.Kind), Namespace: w.GetNamespace(), Name: w.GetName()}
}

// String returns the workload as an argument of a command, such as "deployment/web".
func (w Workload) String() string { return strings.ToLower(w.Kind) + "/" + w.GetName() }

// WithData reports whether the workload asks for rollbacks with data.
func (w Workload) WithData() bool {
	return w.GetAnnotations()[podspec.AutoRollback] == podspec.WithData && w.rollsOut()
}

// NeedsRecord reports whether the workload asks for rollbacks, with or without data.
func (w Workload) NeedsRecord() bool {
	withoutData := podspec.Enabled(w, podspec.AutoRollback) && w.rollsOut()
	return withoutData || w.WithData()
}

// rollsOut reports whether a change of the template replaces the pods.
func (w Workload) rollsOut() bool {
	return w.set == nil || w.set.Spec.UpdateStrategy.Type != appsv1.OnDeleteStatefulSetStrategyType
}

// AwaitsRecord reports whether the workload's controller must change nothing yet. The first record notes the revision to
// return to.
func (w Workload) AwaitsRecord() bool {
	if !w.NeedsRecord() || w.GetDeletionTimestamp() != nil {
		return false
	}
	if w.GetAnnotations()[RecordAnnotation] == "" {
		return true
	}
	return w.WithData() && !RecordOf(w).Data // the record does not cover the claims yet
}

// Ordinals returns the range of the wanted ordinals, without end. An update leaves the ordinals below partition alone.
func (w Workload) Ordinals() (first, partition, end int) {
	if w.set == nil {
		return 0, 0, min(w.Replicas, 1)
	}
	if o := w.set.Spec.Ordinals; o != nil {
		first = int(o.Start)
	}
	partition = first
	if r := w.set.Spec.UpdateStrategy.RollingUpdate; r != nil {
		partition += int(ptr.Deref(r.Partition, 0))
	}
	return first, partition, first + w.Replicas
}

// PodsPerOrdinal returns how many pods each ordinal should have.
func (w Workload) PodsPerOrdinal() int {
	if w.set == nil {
		return w.Replicas
	}
	return 1
}

// Place is the position of a pod in its workload.
type Place struct {
	Ordinal  int
	Revision string
}

// OwnerOf returns the key of a pod's Deployment or StatefulSet, and the pod's place. It reports whether there is such an owner.
func OwnerOf(pod *corev1.Pod, lookup Lookup) (api.Key, Place, bool) {
	ref := metav1.GetControllerOfNoCopy(pod)
	switch {
	case ref == nil:
		return api.Key{}, Place{}, false
	case ref.Kind == "StatefulSet":
		ordinal, err := strconv.Atoi(strings.TrimPrefix(pod.Name, ref.Name+"-"))
		place := Place{Ordinal: ordinal, Revision: pod.Labels[appsv1.ControllerRevisionHashLabelKey]}
		return api.Key{Resource: StatefulSets, Namespace: pod.Namespace, Name: ref.Name}, place, err == nil
	case ref.Kind != "ReplicaSet":
		return api.Key{}, Place{}, false
	}
	kind, name := podstate.Workload(pod) // serves if the ReplicaSet is gone
	if set := lookup(api.Key{Resource: "replicasets.apps", Namespace: pod.Namespace, Name: ref.Name}); set != nil {
		above := ptr.Deref(metav1.GetControllerOfNoCopy(set), metav1.OwnerReference{})
		kind = above.Kind
		name = above.Name
	}
	return api.Key{Resource: Deployments, Namespace: pod.Namespace, Name: name}, Place{Revision: ref.Name}, kind == "Deployment"
}

// PlaceOf returns the place of a pod, and reports whether the pod belongs to the workload.
func (w Workload) PlaceOf(pod *corev1.Pod, lookup Lookup) (Place, bool) {
	owner, place, ok := OwnerOf(pod, lookup)
	return place, ok && owner == w.Key()
}

// restartedAt is the annotation of a template that `kubectl rollout restart` changes.
const restartedAt = "kubectl.kubernetes.io/restartedAt"

// SameVersion reports whether two templates differ at most by a restart. A nil template equals no other.
func SameVersion(a, b *corev1.PodTemplateSpec) bool {
	if a == nil || b == nil {
		return false
	}
	version := func(t corev1.PodTemplateSpec) *corev1.PodTemplateSpec {
		t.Annotations = maps.Clone(t.Annotations)
		delete(t.Annotations, podspec.ConfigHash)
		delete(t.Annotations, restartedAt)
		return &t
	}
	return equality.Semantic.DeepEqual(version(*a), version(*b))
}

// Downgrades reports whether the change from the template running to the template wanted returns to the version old: to its
// template, or at least to its images.
func Downgrades(running, wanted, old *corev1.PodTemplateSpec) bool {
	if old == nil || SameVersion(running, old) {
		return false
	}
	sameImages := func(t *corev1.PodTemplateSpec) bool {
		return t != nil && projects.VersionOf(t) == projects.VersionOf(old)
	}
	returnsToImages := sameImages(wanted) && !sameImages(running)
	return SameVersion(wanted, old) || returnsToImages
}

// RestoreAnnotations changes the annotations of a workload that returns to the template of an earlier revision.
func RestoreAnnotations(annotations map[string]string, revision metav1.Object, template *corev1.PodTemplateSpec) {
	if cause, ok := revision.GetAnnotations()[ChangeCause]; ok {
		annotations[ChangeCause] = cause
	} else {
		delete(annotations, ChangeCause)
	}
	if last, ok := annotations[corev1.LastAppliedConfigAnnotation]; ok {
		annotations[corev1.LastAppliedConfigAnnotation] = appliedAs(last, template)
	}
}

// appliedAs rewrites the last-applied annotation as if `kubectl apply` had applied template. Otherwise the
// next apply would keep the fields that only template has.
func appliedAs(last string, template *corev1.PodTemplateSpec) string {
	var all map[string]any
	if err := json.Unmarshal([]byte(last), &all); err != nil {
		return last // kubectl rejects it, too
	}
	spec, ok := all["spec"].(map[string]any)
	if !ok {
		return last
	}
	template = template.DeepCopy()
	delete(template.Annotations, podspec.ConfigHash) // set by a controller, never applied
	spec["template"] = template
	out, err := json.Marshal(all)
	if err != nil {
		return last
	}
	return string(out) + "\n" // as kubectl writes it
}
