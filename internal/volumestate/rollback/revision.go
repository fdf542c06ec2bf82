package rollback

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/safejson"
)

// RevisionTemplate returns the pod template that a ControllerRevision holds.
func RevisionTemplate(r *appsv1.ControllerRevision) (*corev1.PodTemplateSpec, error) {
	var patch struct {
		Spec struct{ Template corev1.PodTemplateSpec }
	}
	if err := safejson.Unmarshal(r.Data.Raw, &patch); err != nil {
		return nil, fmt.Errorf("read revision %s: %w", r.Name, err)
	}
	return &patch.Spec.Template, nil
}

// ReplicaSetTemplate returns the template of a ReplicaSet as its Deployment had it.
func ReplicaSetTemplate(set *appsv1.ReplicaSet) *corev1.PodTemplateSpec {
	template := set.Spec.Template.DeepCopy()
	delete(template.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
	return template
}

// templateOf returns the template of one of the workload's revisions, or nil.
func (w Workload) templateOf(revision string, lookup Lookup) *corev1.PodTemplateSpec {
	key := api.Key{Resource: "replicasets.apps", Namespace: w.GetNamespace(), Name: revision}
	if w.set != nil {
		key.Resource = "controllerrevisions.apps"
	}
	obj := lookup(key)
	if obj == nil || !metav1.IsControlledBy(obj, w) {
		return nil
	}
	switch r := obj.(type) {
	case *appsv1.ReplicaSet:
		return ReplicaSetTemplate(r)
	case *appsv1.ControllerRevision:
		template, _ := RevisionTemplate(r) // no pod can run a revision that cannot be read
		return template
	default:
		return nil
	}
}

// Withheld reports whether the record keeps the workload's template from running. subject is then the subject of the request Proceed
// that lets it run, or "" if the record does not name the template's revision.
func (w Workload) Withheld(r Record, lookup Lookup) (subject string, withheld bool) {
	switch {
	case !r.Pinned:
		return "", false
	case r.Update != nil:
		return r.Update.ID, true
	case SameVersion(w.templateOf(r.Current, lookup), w.Template):
		return "", false
	case r.Delay != nil:
		return r.Delay.Revision, true
	case r.Rejected():
		return r.Failure.Revision, true
	default:
		return "", true
	}
}
