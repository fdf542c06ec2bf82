package problems

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// podWorkload suggests the commands that change a pod through its workload.
type podWorkload struct {
	search *search
	// key is the object that remedies change. It is the pod itself if the pod has no controller.
	key    api.Key
	pod    *corev1.Pod
	podKey api.Key
}

// outdated reports whether the pod's Deployment or StatefulSet has changed, and is to replace the pod.
func (w podWorkload) outdated() bool {
	switch owner := w.search.lookup(w.key).(type) {
	case *appsv1.Deployment:
		set := w.search.lookup(keyOf(replicaSets, w.pod.Namespace, metav1.GetControllerOf(w.pod).Name))
		return set != nil && set.GetAnnotations()[revisionAnnotation] != owner.Annotations[revisionAnnotation]
	case *appsv1.StatefulSet:
		rolling := owner.Spec.UpdateStrategy.RollingUpdate
		partitioned := rolling != nil && ptr.Deref(rolling.Partition, 0) > 0
		return !partitioned && w.pod.Labels[appsv1.StatefulSetRevisionLabel] != owner.Status.UpdateRevision
	default:
		return false
	}
}

// suggestEdit suggests editing the pod's template.
func (w podWorkload) suggestEdit(f *Finding, advice string) {
	w.suggestChange(f, advice, editObject(w.key))
}

// suggestResources suggests setting a request or a limit of a container by a flag of `wherry set resources`.
func (w podWorkload) suggestResources(f *Finding, advice, container string, flag remedy.Value) {
	w.suggestChange(f, advice, remedy.Wherry(w.podKey.Namespace, "set resources %s -c %s %s", target(w.key), remedy.Name(container), flag))
}

// suggestImage suggests another image for a container. Unlike other fields, the image of a pod can be
// changed.
func (w podWorkload) suggestImage(f *Finding, advice, container string) {
	command := remedy.Wherry(w.podKey.Namespace, "set image %s %s=IMAGE", target(w.key), remedy.Name(container))
	if w.key.Resource == pods {
		f.suggest(advice, w.search.changing(w.key, command))
		return
	}
	w.suggestChange(f, advice, command)
}

// suggestChange suggests a command that changes the pod's template, and whatever else it takes to
// replace the pod.
func (w podWorkload) suggestChange(f *Finding, advice string, command *remedy.Remedy) {
	switch kind := w.key.Resource; {
	case kind == jobs, kind == pods:
		command = w.search.changingOr(w.key, advice, deleteObject(w.key))
		f.suggest(advice+". It cannot be changed, so delete it before you apply its manifest again", command)
		return
	case kind == statefulSets && w.outdated() && !podstate.Ready(w.pod):
		command = w.search.ending("", deleteObject(w.podKey), w.podKey)
		f.suggest("Its StatefulSet has changed since, but waits for this pod. Replace it", command)
		return
	case kind == cronJobs:
		command = command.Then(remedy.Wherry(w.podKey.Namespace, "delete %s", targetAs("job", metav1.GetControllerOf(w.pod).Name)))
	case kind == replicaSets, kind == replicationControllers, kind == statefulSets && !podstate.Ready(w.pod):
		command = command.Then(deleteObject(w.podKey))
	}
	f.suggest(advice, w.search.changing(w.key, command))
}
