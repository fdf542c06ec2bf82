package admission

import (
	"context"
	"fmt"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/pod-security-admission/admission"
	config "k8s.io/pod-security-admission/admission/api"
	podsecurity "k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/metrics"
	"k8s.io/pod-security-admission/policy"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// podSecurityPrefix is the prefix of the plug-in's annotations in the audit log.
const podSecurityPrefix = "pod-security.kubernetes.io/"

// PodSecurity returns the plug-in that enforces the Pod Security Standards, as the labels of a
// namespace demand. Namespaces without these labels allow everything. It runs on valid objects.
func PodSecurity() Plugin {
	checks, err := policy.NewEvaluator(policy.DefaultChecks(), nil)
	if err != nil {
		panic(fmt.Sprintf("the library's own checks are invalid: %v", err))
	}
	const level, version = string(podsecurity.LevelPrivileged), podsecurity.VersionLatest
	base := admission.Admission{
		Evaluator: checks, Metrics: noMetrics{},
		Configuration: &config.PodSecurityConfiguration{Defaults: config.PodSecurityDefaults{
			Enforce: level, EnforceVersion: version, Audit: level, AuditVersion: version, Warn: level, WarnVersion: version,
		}},
	}
	if err := base.CompleteConfiguration(); err != nil {
		panic(fmt.Sprintf("the default policy is invalid: %v", err))
	}
	return Plugin{Name: "PodSecurity", Admit: Only(func(r *Request) error { return checkPodSecurity(base, r) })}
}

func checkPodSecurity(a admission.Admission, r *Request) error {
	resource := schema.GroupResource{Group: r.Kind.Group, Resource: r.Kind.Resource}
	namespaces := schema.GroupResource{Resource: "namespaces"}
	if r.Object == nil || resource != namespaces && !a.PodSpecExtractor.HasPodSpec(resource) {
		return nil
	}
	view := namespaceView{r.Snapshot}
	a.NamespaceGetter, a.PodLister = view, view
	attributes := &podsecurity.AttributesRecord{
		Name: r.Object.GetName(), Namespace: r.Object.GetNamespace(), Username: r.User.Name,
		Kind: r.Kind.GVK(), Resource: resource.WithVersion(r.Kind.Version), Subresource: r.Subresource,
		Operation: admissionv1.Operation(r.Operation), Object: r.Object,
	}
	if resource == namespaces {
		attributes.Namespace = attributes.Name
	}
	if r.Old != nil {
		attributes.OldObject = r.Old
	}
	result := a.Validate(context.Background(), attributes) // reads only the snapshot
	for key, value := range result.AuditAnnotations {
		r.Annotate(podSecurityPrefix+key, value)
	}
	if !result.Allowed {
		return apierr.FromStatus(*result.Result)
	}
	r.Warnings = append(r.Warnings, result.Warnings...)
	return nil
}

// namespaceView reads a namespace and its pods from a snapshot.
type namespaceView struct{ snapshot *store.Snapshot }

// GetNamespace implements admission.NamespaceGetter.
func (v namespaceView) GetNamespace(_ context.Context, name string) (*corev1.Namespace, error) {
	return store.Get[*corev1.Namespace](v.snapshot, api.Key{Resource: "namespaces", Name: name})
}

// ListPods implements admission.PodLister.
func (v namespaceView) ListPods(_ context.Context, namespace string) ([]*corev1.Pod, error) {
	var pods []*corev1.Pod
	for record := range v.snapshot.Scan("pods", namespace, api.Key{}) {
		pod, err := store.Decode[*corev1.Pod](v.snapshot, record)
		if err != nil {
			return nil, err
		}
		pods = append(pods, pod)
	}
	return pods, nil
}

type noMetrics struct{}

func (noMetrics) RecordEvaluation(metrics.Decision, podsecurity.LevelVersion, metrics.Mode, podsecurity.Attributes) {
}
func (noMetrics) RecordExemption(podsecurity.Attributes)   {}
func (noMetrics) RecordError(bool, podsecurity.Attributes) {}
