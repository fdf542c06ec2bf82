package apps

import (
	"fmt"
	"slices"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api/podspec"
)

func annotationPath(key string) *field.Path { return field.NewPath("metadata", "annotations").Key(key) }

func invalidAnnotation(meta *metav1.ObjectMeta, key, problem string) *field.Error {
	return field.Invalid(annotationPath(key), meta.Annotations[key], problem)
}

func validateRollbackValue(meta *metav1.ObjectMeta) field.ErrorList {
	if value, ok := meta.Annotations[podspec.AutoRollback]; ok && !slices.Contains([]string{"true", "false", podspec.WithData}, value) {
		return field.ErrorList{invalidAnnotation(meta, podspec.AutoRollback, `must be "true", "false" or "data"`)}
	}
	return nil
}

func validateDeploymentRollback(d *appsv1.Deployment) field.ErrorList {
	errs := validateRollbackValue(&d.ObjectMeta)
	if d.Annotations[podspec.AutoRollback] == podspec.WithData && d.Spec.Strategy.Type != appsv1.RecreateDeploymentStrategyType {
		errs = append(errs, invalidAnnotation(&d.ObjectMeta, podspec.AutoRollback, "the old pods must stop before the snapshot: "+
			`set spec.strategy.type to Recreate and remove spec.strategy.rollingUpdate, or use the value "true"`))
	}
	if metav1.HasAnnotation(d.ObjectMeta, podspec.ProgressDeadline) {
		errs = append(errs, field.Forbidden(annotationPath(podspec.ProgressDeadline),
			"is for StatefulSets: set spec.progressDeadlineSeconds"))
	}
	return errs
}

func validateSetRollback(set *appsv1.StatefulSet) field.ErrorList {
	errs := validateRollbackValue(&set.ObjectMeta)
	rollsBack := podspec.Enabled(set, podspec.AutoRollback) || set.Annotations[podspec.AutoRollback] == podspec.WithData
	if rollsBack && set.Spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType {
		errs = append(errs, invalidAnnotation(&set.ObjectMeta, podspec.AutoRollback,
			"the strategy OnDelete has no rollout to roll back: set spec.updateStrategy.type to RollingUpdate, or remove the annotation"))
	}
	if value, ok := set.Annotations[podspec.ProgressDeadline]; ok {
		if seconds, err := strconv.ParseInt(value, 10, 32); err != nil || seconds <= int64(max(set.Spec.MinReadySeconds, 0)) {
			errs = append(errs, invalidAnnotation(&set.ObjectMeta, podspec.ProgressDeadline,
				`must be a number of seconds, such as "600", and greater than spec.minReadySeconds`))
		}
	}
	return errs
}

// warnRollback warns about a template whose rollout could not be rolled back with its data. old is nil for a new workload.
func warnRollback(meta, old *metav1.ObjectMeta, t *corev1.PodTemplateSpec) []string {
	unchanged := old != nil && old.Generation == meta.Generation && old.Annotations[podspec.AutoRollback] == podspec.WithData
	if meta.Annotations[podspec.AutoRollback] != podspec.WithData || unchanged {
		return nil
	}
	var out []string
	warn := func(text string) {
		out = append(out, fmt.Sprintf("%s: %s", annotationPath(podspec.AutoRollback), text))
	}
	if !podspec.WaitsForReadiness(&t.Spec) {
		warn("the pods have no readiness probe, so a broken version is Ready at once and is never rolled back: add a readinessProbe")
	}
	if podspec.ReachableUnready(&t.Spec) {
		warn("clients can reach the pods through the host's network or ports before they are Ready, " +
			"so a failed update gets a snapshot but no automatic rollback: use a Service instead")
	}
	return out
}
