package history

import (
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	claimsResource = "persistentvolumeclaims"
	claimKind      = "PersistentVolumeClaim"
)

// targetOf returns the object that a subject names.
func targetOf(namespace string, subject *wherryv1.HistorySubject) (api.Target, error) {
	t := api.Target{Version: "v1", Namespace: namespace, Name: subject.GetName(), Resource: strings.ToLower(subject.GetKind()) + "s"}
	switch subject.GetKind() {
	case claimKind, "Pod":
	case "Deployment", "StatefulSet", "DaemonSet":
		t.Group = appsv1.GroupName
	case "CronJob", "Job":
		t.Group = batchv1.GroupName
	default:
		return t, apierr.BadField("subject.kind",
			"must be %s, Deployment, StatefulSet, DaemonSet, CronJob, Job or Pod, not %q", claimKind, subject.GetKind())
	}
	if t.Name == "" {
		return t, apierr.BadField("subject.name", "must name the %s", subject.GetKind())
	}
	return t, nil
}

// claimsOf returns a function that reports whether a claim belongs to a claim or a workload.
func claimsOf(snap *store.Snapshot, t api.Target) (func(claim string) bool, error) {
	if t.Resource == claimsResource {
		return func(claim string) bool { return claim == t.Name }, nil
	}
	resource := strings.TrimSuffix(t.Resource+"."+t.Group, ".")
	workload := snap.Lookup(api.Key{Resource: resource, Namespace: t.Namespace, Name: t.Name})
	if workload == nil {
		return nil, apierr.New(apierr.ErrNotFound, "%s %q not found: for the history of a deleted workload, name one of its claims, "+
			"or only the namespace", resource, t.Name)
	}
	return func(claim string) bool { return uses(workload, claim) }, nil
}

// uses reports whether the pods of a workload use a claim.
func uses(workload api.Object, claim string) bool {
	var spec corev1.PodSpec
	switch w := workload.(type) {
	case *corev1.Pod:
		spec = w.Spec
	case *appsv1.Deployment:
		spec = w.Spec.Template.Spec
	case *appsv1.DaemonSet:
		spec = w.Spec.Template.Spec
	case *batchv1.Job:
		spec = w.Spec.Template.Spec
	case *batchv1.CronJob:
		spec = w.Spec.JobTemplate.Spec.Template.Spec
	case *appsv1.StatefulSet:
		spec = w.Spec.Template.Spec
		for _, template := range w.Spec.VolumeClaimTemplates {
			ordinal, derived := strings.CutPrefix(claim, template.Name+"-"+w.Name+"-")
			if _, err := strconv.ParseUint(ordinal, 10, 32); derived && err == nil {
				return true
			}
		}
	}
	return slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim
	})
}
