package deployment

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/reconcile/owner"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// These annotations record a ReplicaSet's place in the history of its
// deployment. kubectl reads them.
const (
	revisionKey = "deployment.kubernetes.io/revision"
	historyKey  = "deployment.kubernetes.io/revision-history"
	desiredKey  = "deployment.kubernetes.io/desired-replicas"
	maxKey      = "deployment.kubernetes.io/max-replicas"
	// historyChars bounds the length of the annotation with former revisions.
	historyChars = 2000
)

func number(n *int32) int32 { return ptr.Deref(n, 1) }

func rolling(d *appsv1.Deployment) bool {
	return d.Spec.Strategy.Type == appsv1.RollingUpdateDeploymentStrategyType
}

// limits returns maxSurge and maxUnavailable in pods. It rounds maxSurge up and
// maxUnavailable down. If both are 0, maxUnavailable becomes 1, because the
// rollout could not proceed otherwise.
func limits(d *appsv1.Deployment) (surge, unavailable int32) {
	if !rolling(d) || number(d.Spec.Replicas) == 0 || d.Spec.Strategy.RollingUpdate == nil {
		return 0, 0
	}
	total := int(number(d.Spec.Replicas))
	scaled := func(v *intstr.IntOrString, up bool) int32 {
		n, err := intstr.GetScaledValueFromIntOrPercent(intstr.ValueOrDefault(v, intstr.FromInt32(0)), total, up)
		if err != nil { // validation rejects such values
			return 0
		}
		return int32(min(n, math.MaxInt32))
	}
	surge = min(scaled(d.Spec.Strategy.RollingUpdate.MaxSurge, true), math.MaxInt32-number(d.Spec.Replicas)) // their sum must fit
	unavailable = scaled(d.Spec.Strategy.RollingUpdate.MaxUnavailable, false)
	if surge == 0 && unavailable == 0 {
		unavailable = 1
	}
	return surge, min(unavailable, number(d.Spec.Replicas))
}

// sameTemplate compares two templates without the hash label that this
// controller adds.
func sameTemplate(a, b *corev1.PodTemplateSpec) bool {
	x := *a
	y := *b
	x.Labels = maps.Clone(a.Labels)
	y.Labels = maps.Clone(b.Labels)
	delete(x.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
	delete(y.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
	return equality.Semantic.DeepEqual(&x, &y)
}

// hash returns a name for the template. It may differ between versions, because
// ReplicaSets are found by comparing templates.
func hash(d *appsv1.Deployment) (string, error) {
	b, err := d.Spec.Template.Marshal()
	if err != nil {
		return "", err
	}
	return workload.Hash(b, d.Status.CollisionCount), nil
}

func revision(o metav1.Object) int64 {
	n, err := strconv.ParseInt(o.GetAnnotations()[revisionKey], 10, 64)
	if err != nil {
		return 0
	}
	return n
}

// copied reports whether an annotation of the deployment is copied to its
// ReplicaSets.
func copied(key string) bool {
	switch key {
	case corev1.LastAppliedConfigAnnotation, revisionKey, historyKey, desiredKey, maxKey, appsv1.DeprecatedRollbackTo,
		podspec.RolledBack, podspec.ConfigHash, rollback.RecordAnnotation, rollback.RequestAnnotation:
		return false
	}
	return true
}

// annotate copies the deployment's annotations to a ReplicaSet, and sets its
// revision if newest is higher.
func annotate(rs *appsv1.ReplicaSet, d *appsv1.Deployment, newest int64) {
	out := maps.Clone(rs.Annotations)
	if out == nil {
		out = map[string]string{}
	}
	for k, v := range d.Annotations {
		if copied(k) {
			out[k] = v
		}
	}
	if had := revision(rs); had < newest {
		if had > 0 {
			out[historyKey] = history(out[historyKey], had)
		}
		out[revisionKey] = strconv.FormatInt(newest, 10)
	}
	rs.Annotations = out
}

// history appends a former revision and drops the oldest entries if the list is too long.
func history(list string, had int64) string {
	if list != "" {
		list += ","
	}
	list += strconv.FormatInt(had, 10)
	for len(list) > historyChars {
		_, list, _ = strings.Cut(list, ",")
	}
	return list
}

// annotateSize records the deployment size for which a ReplicaSet was scaled,
// which is needed for proportional scaling.
func annotateSize(rs *appsv1.ReplicaSet, d *appsv1.Deployment) {
	surge, _ := limits(d)
	out := maps.Clone(rs.Annotations)
	if out == nil {
		out = map[string]string{}
	}
	out[desiredKey] = strconv.Itoa(int(number(d.Spec.Replicas)))
	out[maxKey] = strconv.Itoa(int(number(d.Spec.Replicas) + surge))
	rs.Annotations = out
}

func annotated(rs *appsv1.ReplicaSet, key string) (int32, bool) {
	n, err := strconv.ParseInt(rs.Annotations[key], 10, 32)
	return int32(n), err == nil
}

// fresh returns a new ReplicaSet for the deployment's template.
func fresh(d *appsv1.Deployment, newest int64) (*appsv1.ReplicaSet, error) {
	name, err := hash(d)
	if err != nil {
		return nil, fmt.Errorf("name the template: %w", err)
	}
	template := *d.Spec.Template.DeepCopy()
	template.Labels = with(template.Labels, name)
	selector := d.Spec.Selector.DeepCopy()
	selector.MatchLabels = with(selector.MatchLabels, name)
	none := int32(0)
	rs := &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: d.Namespace, Name: d.Name + "-" + name, Labels: maps.Clone(template.Labels),
			OwnerReferences: []metav1.OwnerReference{owner.Ref(d, kind.GroupVersionKind)},
		},
		Spec: appsv1.ReplicaSetSpec{Replicas: &none, MinReadySeconds: d.Spec.MinReadySeconds, Selector: selector, Template: template},
	}
	annotate(rs, d, newest)
	return rs, nil
}

func with(labels map[string]string, hash string) map[string]string {
	out := maps.Clone(labels)
	if out == nil {
		out = map[string]string{}
	}
	out[appsv1.DefaultDeploymentUniqueLabelKey] = hash
	return out
}

// proportions distributes a change of more replicas, which may be negative,
// over the ReplicaSets in proportion to their sizes. The rounding remainder
// goes to the largest ReplicaSet.
func proportions(d *appsv1.Deployment, active []*appsv1.ReplicaSet, more int32) map[string]int32 {
	out := map[string]int32{}
	if len(active) == 0 {
		return out
	}
	sorted := slices.Clone(active)
	slices.SortStableFunc(sorted, func(a, b *appsv1.ReplicaSet) int {
		if *a.Spec.Replicas != *b.Spec.Replicas {
			return int(*b.Spec.Replicas) - int(*a.Spec.Replicas)
		}
		if more > 0 {
			return byAge(b, a) // newer first when scaling up
		}
		return byAge(a, b)
	})
	added := int32(0)
	for _, rs := range sorted {
		share := int32(0)
		if more != 0 {
			share = proportion(d, rs, more, added)
		}
		out[rs.Name] = *rs.Spec.Replicas + share
		added += share
	}
	first := sorted[0].Name
	out[first] = max(0, out[first]+more-added)
	return out
}

// proportion returns one ReplicaSet's part of the replicas that remain to be
// distributed.
func proportion(d *appsv1.Deployment, rs *appsv1.ReplicaSet, more, added int32) int32 {
	left := more - added
	if *rs.Spec.Replicas == 0 || left == 0 {
		return 0
	}
	share := fraction(d, rs)
	if more > 0 {
		return min(share, left)
	}
	return max(share, left)
}

// fraction returns by how much a ReplicaSet must grow to keep its proportion of
// the total.
func fraction(d *appsv1.Deployment, rs *appsv1.ReplicaSet) int32 {
	size := *rs.Spec.Replicas
	if number(d.Spec.Replicas) == 0 {
		return -size
	}
	surge, _ := limits(d)
	before, ok := annotated(rs, maxKey)
	if !ok || before == 0 {
		before = d.Status.Replicas
	}
	if before == 0 {
		return 0
	}
	now := float64(size) * float64(number(d.Spec.Replicas)+surge) / float64(before)
	return int32(math.Round(now)) - size
}

// byAge sorts older ReplicaSets first.
func byAge(a, b *appsv1.ReplicaSet) int {
	if !a.CreationTimestamp.Equal(&b.CreationTimestamp) {
		return a.CreationTimestamp.Compare(b.CreationTimestamp.Time)
	}
	return strings.Compare(a.Name, b.Name)
}
