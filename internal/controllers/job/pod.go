package job

import (
	"fmt"
	"slices"
	"strconv"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
)

const (
	indexVariable = "JOB_COMPLETION_INDEX"
	// maxPrefix is the length to which the API server cuts the prefix of a
	// generated name.
	maxPrefix = 58
)

// newPod describes a pod to create.
type newPod struct {
	// index is the completion index, for indexed jobs.
	index int
	// last is the failed pod of the index that the new pod replaces, or nil. It is
	// set only if the job has a back-off limit per index.
	last *corev1.Pod
}

// indexOf returns a pod's completion index, or -1 if the index is missing or invalid.
func indexOf(p *corev1.Pod) int {
	if i, err := strconv.Atoi(p.Annotations[batchv1.JobCompletionIndexAnnotation]); err == nil && i >= 0 {
		return i
	}
	return -1
}

// annotation returns the number in an annotation, or 0.
func annotation(p *corev1.Pod, name string) int {
	n, err := strconv.Atoi(p.Annotations[name])
	if err != nil {
		return 0
	}
	return max(n, 0)
}

// attempts returns how many pods of the same index had failed before p.
func attempts(p *corev1.Pod) int {
	return annotation(p, batchv1.JobIndexFailureCountAnnotation) + annotation(p, batchv1.JobIndexIgnoredFailureCountAnnotation)
}

// complete adds the index-specific fields to a pod made from the job's template.
func (n newPod) complete(job *batchv1.Job, p *corev1.Pod) {
	index := strconv.Itoa(n.index)
	end := "-" + index + "-"
	p.GenerateName = job.Name[:min(len(job.Name), maxPrefix-len(end))] + end
	p.Spec.Hostname = job.Name + "-" + index
	set(&p.Labels, batchv1.JobCompletionIndexAnnotation, index)
	set(&p.Annotations, batchv1.JobCompletionIndexAnnotation, index)
	for _, list := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
		for i := range list {
			addVariable(&list[i])
		}
	}
	if job.Spec.BackoffLimitPerIndex == nil {
		return
	}
	failed := 0
	ignored := 0
	if n.last != nil {
		failed = annotation(n.last, batchv1.JobIndexFailureCountAnnotation)
		ignored = annotation(n.last,
			batchv1.JobIndexIgnoredFailureCountAnnotation)
		if action, _ := handle(job.Spec.PodFailurePolicy, n.last); action == batchv1.PodFailurePolicyActionIgnore {
			ignored++
		} else {
			failed++
		}
	}
	set(&p.Annotations, batchv1.JobIndexFailureCountAnnotation, strconv.Itoa(failed))
	if ignored > 0 {
		set(&p.Annotations, batchv1.JobIndexIgnoredFailureCountAnnotation, strconv.Itoa(ignored))
	}
}

func set(m *map[string]string, key, value string) {
	if *m == nil {
		*m = map[string]string{}
	}
	(*m)[key] = value
}

// addVariable adds the variable with the completion index, unless the template
// defines it.
func addVariable(c *corev1.Container) {
	if slices.ContainsFunc(c.Env, func(v corev1.EnvVar) bool { return v.Name == indexVariable }) {
		return
	}
	c.Env = append(c.Env, corev1.EnvVar{Name: indexVariable, ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{
		FieldPath: fmt.Sprintf("metadata.labels['%s']", batchv1.JobCompletionIndexAnnotation),
	}}})
}
