package ui

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/safejson"
)

// family is a workload with the objects that it controls, directly or through others.
type family struct {
	// pods has those in trouble first, and revisions the newest first.
	pods      []pod
	revisions []revision
	uids      map[types.UID]bool
	// creators has the names of the objects that create the pods.
	creators []string
}

// revision is a row of the rollout history.
type revision struct {
	Number  int64
	Created metav1.Time
	Images  []string
	Cause   string
}

func (v *view) familyOf(ctx context.Context, a *application) *family {
	f := &family{uids: map[types.UID]bool{a.meta.UID: true}}
	var selected metav1.ListOptions
	if a.selector != nil {
		selected.LabelSelector = metav1.FormatLabelSelector(a.selector)
	}
	kube := v.clients.Kube
	switch a.Kind {
	case "Deployment":
		f.addReplicaSets(list(ctx, v, kube.AppsV1().ReplicaSets(a.Namespace).List, selected).Items)
	case "StatefulSet", "DaemonSet":
		f.addControllerRevisions(list(ctx, v, kube.AppsV1().ControllerRevisions(a.Namespace).List, selected).Items)
		f.creators = []string{a.Name}
	case "CronJob":
		f.addJobs(list(ctx, v, kube.BatchV1().Jobs(a.Namespace).List, selected).Items)
	}
	f.addPods(list(ctx, v, kube.CoreV1().Pods(a.Namespace).List, selected).Items)

	sortPods(f.pods)
	slices.SortFunc(f.revisions, func(a, b revision) int { return cmp.Compare(b.Number, a.Number) })
	return f
}

// belongs reports whether an object or its controller is in the family.
func (f *family) belongs(meta *metav1.ObjectMeta) bool {
	owner := metav1.GetControllerOf(meta)
	controllerBelongs := owner != nil && f.uids[owner.UID]
	return f.uids[meta.UID] || controllerBelongs
}

// includes reports whether a reference is to an object of the family, or to one of its pods that are gone.
func (f *family) includes(o corev1.ObjectReference) bool {
	if f.uids[o.UID] {
		return true
	}
	suffix := strings.LastIndexByte(o.Name, '-')
	return o.Kind == "Pod" && suffix > 0 && slices.Contains(f.creators, o.Name[:suffix])
}

func (f *family) addReplicaSets(sets []appsv1.ReplicaSet) {
	for _, s := range sets {
		if !f.belongs(&s.ObjectMeta) {
			continue
		}
		f.uids[s.UID] = true
		f.creators = append(f.creators, s.Name)
		// A set without a valid number is shown as revision 0.
		number, _ := strconv.ParseInt(s.Annotations["deployment.kubernetes.io/revision"], 10, 64)
		f.addRevision(number, s.ObjectMeta, s.Spec.Template.Spec)
	}
}

func (f *family) addControllerRevisions(revisions []appsv1.ControllerRevision) {
	for _, r := range revisions {
		if !f.belongs(&r.ObjectMeta) {
			continue
		}
		f.uids[r.UID] = true
		var patch appsv1.DaemonSet // a StatefulSet has its template at the same place
		if err := safejson.Unmarshal(r.Data.Raw, &patch); err == nil {
			f.addRevision(r.Revision, r.ObjectMeta, patch.Spec.Template.Spec)
		}
	}
}

func (f *family) addRevision(number int64, meta metav1.ObjectMeta, spec corev1.PodSpec) {
	f.revisions = append(f.revisions, revision{
		Number:  number,
		Created: meta.CreationTimestamp,
		Images:  images(spec),
		Cause:   annotations(meta)["kubernetes.io/change-cause"],
	})
}

func (f *family) addJobs(jobs []batchv1.Job) {
	for _, j := range jobs {
		if f.belongs(&j.ObjectMeta) {
			f.uids[j.UID] = true
			f.creators = append(f.creators, j.Name)
		}
	}
}

func (f *family) addPods(pods []corev1.Pod) {
	for _, p := range pods {
		if f.belongs(&p.ObjectMeta) {
			f.uids[p.UID] = true
			f.pods = append(f.pods, podOf(&p))
		}
	}
}
