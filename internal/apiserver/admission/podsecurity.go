package admission

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"
	standards "k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/policy"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// podSecurityPrefix is the prefix of the plug-in's annotations in the audit log.
	podSecurityPrefix = "pod-security.kubernetes.io/"
	// maxExistingPods and existingPodsTimeout limit the check of a namespace's pods against a new level, as in Kubernetes.
	maxExistingPods     = 3000
	existingPodsTimeout = time.Second
)

// PodSecurity returns the plug-in that enforces the Pod Security Standards, as the labels of a
// namespace demand. The setting default-pod-security-level applies to other namespaces. It runs on valid objects.
//
// It answers like k8s.io/pod-security-admission/admission, which would link all of client-go's API versions.
func PodSecurity() Plugin {
	checks, err := policy.NewEvaluator(policy.DefaultChecks(), nil)
	if err != nil {
		panic(fmt.Sprintf("the library's own checks are invalid: %v", err))
	}
	return Plugin{Name: "PodSecurity", Admit: Only(podSecurity{checks}.admit)}
}

// CheckPodSecurity returns an error unless an existing pod meets the level that its namespace enforces now.
func CheckPodSecurity(s *store.Snapshot, pod *corev1.Pod) error {
	checks, err := policy.NewEvaluator(policy.DefaultChecks(), nil)
	if err != nil {
		return err
	}
	ns, err := store.Get[*corev1.Namespace](s, api.Key{Resource: "namespaces", Name: pod.Namespace})
	if err != nil {
		return err
	}
	levels, _ := levelsOf(s, ns) // an invalid label counts as restricted
	t := &corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec}
	if v := (podSecurity{checks}).violation(levels.Enforce, t); v != "" {
		return apierr.Forbidden("pods", pod.Name, fmt.Errorf("violates %s", v))
	}
	return nil
}

type podSecurity struct{ checks policy.Evaluator }

func (p podSecurity) admit(r *Request) error {
	// These subresources cannot change what a pod may do. Every other write of a pod is checked.
	keepsPrivileges := r.Subresource == "status" || r.Subresource == "binding" || r.Subresource == "eviction"
	if pod, ok := r.Object.(*corev1.Pod); ok && !keepsPrivileges {
		return p.admitPod(r, pod)
	}
	if r.Subresource != "" {
		return nil
	}
	if ns, ok := r.Object.(*corev1.Namespace); ok {
		return p.admitNamespace(r, ns)
	}
	if t := podspec.TemplateOf(r.Object); t != nil {
		p.reviewTemplate(r, t)
	}
	return nil
}

// levelsOf returns the levels that the labels of a namespace or else the cluster's settings set, and the errors in the labels.
func levelsOf(s *store.Snapshot, ns metav1.Object) (standards.Policy, field.ErrorList) {
	open := standards.LevelVersion{Level: standards.LevelPrivileged, Version: standards.LatestVersion()}
	usual := open
	if _, own := ns.GetLabels()[standards.EnforceLevelLabel]; !own && ns.GetName() != metav1.NamespaceSystem {
		usual.Level = standards.Level(settings.Read(s).DefaultPodSecurityLevel)
	}
	return standards.PolicyToEvaluate(ns.GetLabels(), standards.Policy{Enforce: usual, Audit: open, Warn: usual})
}

func namespaceOf(r *Request) (*corev1.Namespace, error) {
	return store.Get[*corev1.Namespace](r.Snapshot, api.Key{Resource: "namespaces", Name: r.Object.GetNamespace()})
}

func (p podSecurity) admitPod(r *Request, pod *corev1.Pod) error {
	const enforced = podSecurityPrefix + standards.EnforcedPolicyAnnotationKey
	ns, err := namespaceOf(r)
	if err != nil {
		refusal := apierr.Internal(fmt.Errorf("failed to lookup namespace %q", pod.Namespace))
		r.Annotate(podSecurityPrefix+"error", fmt.Sprintf("%v: %v", refusal, err))
		return refusal
	}
	levels, invalid := levelsOf(r.Snapshot, ns)
	if len(invalid) == 0 && levels.FullyPrivileged() {
		r.Annotate(enforced, "privileged:latest")
		return nil
	}
	if old, ok := r.Old.(*corev1.Pod); ok && !changesImages(&pod.Spec, &old.Spec) {
		return nil
	}
	r.Annotate(enforced, levels.Enforce.String())
	t := &corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec}
	p.audit(r, levels.Audit, invalid, t)
	if v := p.violation(levels.Enforce, t); v != "" {
		return apierr.Forbidden("pods", pod.Name, fmt.Errorf("violates %s", v))
	}
	p.warn(r, levels.Warn, t)
	return nil
}

// changesImages reports whether an update adds a container or changes an image. Other updates are not checked.
func changesImages(spec, old *corev1.PodSpec) bool {
	same := func(a, b corev1.Container) bool { return a.Image == b.Image }
	return !slices.EqualFunc(spec.Containers, old.Containers, same) || !slices.EqualFunc(spec.InitContainers, old.InitContainers, same) ||
		slices.ContainsFunc(spec.EphemeralContainers, func(c corev1.EphemeralContainer) bool {
			return !slices.ContainsFunc(old.EphemeralContainers, func(o corev1.EphemeralContainer) bool {
				return o.Name == c.Name && o.Image == c.Image
			})
		})
}

// reviewTemplate audits and warns. Only the pods that are created from a template can be refused.
func (p podSecurity) reviewTemplate(r *Request, t *corev1.PodTemplateSpec) {
	ns, err := namespaceOf(r)
	if err != nil {
		r.Annotate(podSecurityPrefix+"error", fmt.Sprintf("failed to lookup namespace %q: %v", r.Object.GetNamespace(), err))
		return
	}
	levels, invalid := levelsOf(r.Snapshot, ns)
	p.audit(r, levels.Audit, invalid, t)
	p.warn(r, levels.Warn, t)
}

func (p podSecurity) audit(r *Request, level standards.LevelVersion, invalid field.ErrorList, t *corev1.PodTemplateSpec) {
	if len(invalid) > 0 {
		r.Annotate(podSecurityPrefix+"error", fmt.Sprintf("Failed to parse policy: %v", invalid.ToAggregate()))
	}
	if v := p.violation(level, t); v != "" {
		r.Annotate(podSecurityPrefix+standards.AuditViolationsAnnotationKey, "would violate "+v)
	}
}

func (p podSecurity) warn(r *Request, level standards.LevelVersion, t *corev1.PodTemplateSpec) {
	if v := p.violation(level, t); v != "" {
		r.Warnings = append(r.Warnings, "would violate "+v)
	}
}

func (p podSecurity) evaluate(level standards.LevelVersion, meta *metav1.ObjectMeta, spec corev1.PodSpec) policy.AggregateCheckResult {
	results := p.checks.EvaluatePod(level, meta, &spec)
	if level.Level != standards.LevelPrivileged {
		results = append(results, checkOptions(meta.Annotations, &spec)...)
	}
	return policy.AggregateCheckResults(results)
}

// violation describes how a pod violates a level. It returns "" if the pod complies.
func (p podSecurity) violation(level standards.LevelVersion, t *corev1.PodTemplateSpec) string {
	result := p.evaluate(level, &t.ObjectMeta, t.Spec)
	if result.Allowed {
		return ""
	}
	return fmt.Sprintf("PodSecurity %q: %s", level.String(), result.ForbiddenDetail())
}

// admitNamespace refuses newly invalid labels, and warns about the pods that violate a stricter level.
func (p podSecurity) admitNamespace(r *Request, ns *corev1.Namespace) error {
	levels, invalid := levelsOf(r.Snapshot, ns)
	before := levels
	invalidBefore := field.ErrorList(nil)
	if r.Old != nil {
		before, invalidBefore = levelsOf(r.Snapshot, r.Old)
	}
	if len(invalid) > 0 && !reflect.DeepEqual(invalid, invalidBefore) {
		return apierr.Invalid("Namespace", ns.Name, invalid)
	}
	now := levels.Enforce
	was := before.Enforce
	mayBeStricter := now.Version != was.Version || standards.CompareLevels(now.Level, was.Level) > 0
	if now.Level != standards.LevelPrivileged && mayBeStricter {
		r.Warnings = append(r.Warnings, p.reviewPods(r.Snapshot, ns.Name, now)...)
	}
	return nil
}

// reviewPods returns warnings about the pods of a namespace that violate a level. Pods with the same violations share a warning.
func (p podSecurity) reviewPods(s *store.Snapshot, namespace string, level standards.LevelVersion) (warnings []string) {
	deadline := time.Now().Add(existingPodsTimeout)
	pods, err := distinctPodsFirst(s, namespace)
	if err != nil {
		return []string{"failed to list pods while checking new PodSecurity enforce level"}
	}
	names := map[string][]string{} // by violation
	for i, pod := range pods {
		outOfTime := i > 0 && time.Now().After(deadline) // the first pod is always checked
		if i == maxExistingPods || outOfTime {
			warnings = append(warnings,
				fmt.Sprintf("new PodSecurity enforce level only checked against the first %d of %d existing pods", i, len(pods)))
			break
		}
		if result := p.evaluate(level, &pod.ObjectMeta, pod.Spec); !result.Allowed {
			names[result.ForbiddenReason()] = append(names[result.ForbiddenReason()], pod.Name)
		}
	}
	if len(names) == 0 {
		return warnings
	}
	var lines []string
	for reason, list := range names {
		others := ""
		if len(list) == 2 {
			others = " (and 1 other pod)"
		} else if len(list) > 2 {
			others = fmt.Sprintf(" (and %d other pods)", len(list)-1)
		}
		lines = append(lines, slices.Min(list)+others+": "+reason)
	}
	slices.Sort(lines)
	heading := fmt.Sprintf("existing pods in namespace %q violate the new PodSecurity enforce level %q", namespace, level.String())
	return slices.Concat(warnings, []string{heading}, lines)
}

// distinctPodsFirst returns the pods of a namespace, with the further replicas of each controller at the end.
func distinctPodsFirst(s *store.Snapshot, namespace string) ([]*corev1.Pod, error) {
	var distinct, replicas []*corev1.Pod
	seen := map[types.UID]bool{}
	for record := range s.Scan("pods", namespace, api.Key{}) {
		pod, err := store.Decode[*corev1.Pod](s, record)
		if err != nil {
			return nil, err
		}
		if owner := metav1.GetControllerOfNoCopy(pod); owner != nil {
			if seen[owner.UID] {
				replicas = append(replicas, pod)
				continue
			}
			seen[owner.UID] = true
		}
		distinct = append(distinct, pod)
	}
	return append(distinct, replicas...), nil
}
