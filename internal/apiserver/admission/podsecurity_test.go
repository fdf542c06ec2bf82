package admission_test

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	library "k8s.io/pod-security-admission/admission"
	config "k8s.io/pod-security-admission/admission/api"
	standards "k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/metrics"
	"k8s.io/pod-security-admission/policy"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	allkinds "github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// TestPodSecurityMatchesKubernetes compares errors, warnings and audit annotations with those of Kubernetes' plug-in.
func TestPodSecurityMatchesKubernetes(t *testing.T) {
	table := allkinds.Table()
	object := func(resource, text string) api.Object {
		k, _ := table.ByKey(resource)
		obj := k.New()
		if err := yaml.Unmarshal([]byte(text), obj); err != nil {
			t.Fatal(err)
		}
		if obj.GetName() == "" {
			obj.SetName("demo")
		}
		if k.Namespaced {
			obj.SetNamespace("demo")
		}
		return obj
	}
	const plain, host = "{spec: {containers: [{name: a}]}}", "{spec: {hostPID: true, containers: [{name: a}]}}"
	const template = "{spec: {template: " + host + "}}"
	objects := map[string][]string{
		"pods": {plain, host, "{spec: {hostPID: true, containers: [{name: a, image: b}]}}",
			"{spec: {containers: [{name: a}], initContainers: [{name: i}]}}",
			"{spec: {containers: [{name: a}], ephemeralContainers: [{name: e}]}}"},
		"podtemplates": {"{template: " + host + "}"}, "replicationcontrollers": {template}, "configmaps": {"{}"},
		"replicasets.apps": {template}, "deployments.apps": {template}, "daemonsets.apps": {template}, "statefulsets.apps": {template},
		"jobs.batch": {template}, "cronjobs.batch": {"{spec: {jobTemplate: " + template + "}}"},
	}
	for _, labels := range []string{"", "@enforce: baseline", "@enforce: restricted", "@enforce: baseline, @enforce-version: v1.25",
		"@enforce: privileged, @enforce-version: v1.25", "@warn: restricted, @audit: baseline", "@enforce: baseline, @audit: restricted",
		"@enforce: strict", "@warn: loud"} {
		labels = strings.ReplaceAll(labels, "@", "pod-security.kubernetes.io/")
		objects["namespaces"] = append(objects["namespaces"], "{metadata: {labels: {"+labels+"}}}")
	}
	namespaces, _ := table.ByKey("namespaces")
	pods, _ := table.ByKey("pods")
	var existing []api.Object
	for i, text := range []string{host, plain, host, plain, host, "{spec: {hostIPC: true, hostUsers: true}}"} {
		pod := object("pods", text)
		pod.SetName(fmt.Sprint("p", i))
		pod.SetOwnerReferences([]metav1.OwnerReference{{UID: "owner", Controller: new(i < 4)}})
		existing = append(existing, pod)
	}
	snapshots := []*store.Snapshot{holding(t, table, nil)}
	for _, ns := range objects["namespaces"] {
		snapshots = append(snapshots, holding(t, table, append(slices.Repeat([]*api.Kind{pods}, len(existing)), namespaces),
			append(slices.Clone(existing), object("namespaces", ns))...))
	}
	ours, theirs := admission.PodSecurity(), kubernetesPodSecurity(t)
	for resource, texts := range objects {
		k, _ := table.ByKey(resource)
		for _, text := range texts {
			for _, old := range append([]string{""}, texts...) {
				r := admission.Request{Kind: k, Operation: admission.Create, Object: object(resource, text)}
				if old != "" {
					r.Operation, r.Old = admission.Update, object(resource, old)
				}
				for _, r.Subresource = range []string{"", "status", "ephemeralcontainers"} {
					for _, r.Snapshot = range snapshots {
						r.Warnings, r.Annotations = nil, map[string]string{}
						_, err := ours.Admit(&r)
						want, annotations := theirs(&r)
						if (err == nil) != want.Allowed ||
							err != nil && !reflect.DeepEqual(apierr.StatusOf(err), apierr.StatusOf(apierr.FromStatus(*want.Result))) ||
							!slices.Equal(r.Warnings, want.Warnings) || !maps.Equal(r.Annotations, annotations) {
							t.Fatalf("%s/%s %q -> %s:\n got %v %q %q\nwant %v",
								resource, r.Subresource, old, text, err, r.Warnings, r.Annotations, want)
						}
					}
				}
			}
		}
	}
}

// kubernetesPodSecurity returns Kubernetes' plug-in with its default configuration. The second result is the audit annotations.
func kubernetesPodSecurity(t *testing.T) func(*admission.Request) (*admissionv1.AdmissionResponse, map[string]string) {
	checks, _ := policy.NewEvaluator(policy.DefaultChecks(), nil)
	a := library.Admission{
		Evaluator: checks, Metrics: metrics.NewPrometheusRecorder(standards.LatestVersion()),
		Configuration: &config.PodSecurityConfiguration{Defaults: config.PodSecurityDefaults{Enforce: "privileged",
			EnforceVersion: "latest",
			Audit:          "privileged", AuditVersion: "latest", Warn: "privileged", WarnVersion: "latest"}},
	}
	if err := a.CompleteConfiguration(); err != nil {
		t.Fatal(err)
	}
	return func(r *admission.Request) (*admissionv1.AdmissionResponse, map[string]string) {
		resource := schema.GroupVersionResource{Group: r.Kind.Group, Version: r.Kind.Version, Resource: r.Kind.Resource}
		if r.Kind.Resource != "namespaces" && !a.PodSpecExtractor.HasPodSpec(resource.GroupResource()) {
			return &admissionv1.AdmissionResponse{Allowed: true}, nil
		}
		a.NamespaceGetter, a.PodLister = snapshotReader{r.Snapshot}, snapshotReader{r.Snapshot}
		response := a.Validate(t.Context(), &standards.AttributesRecord{
			Name: "demo", Namespace: "demo", Kind: r.Kind.GVK(), Resource: resource, Subresource: r.Subresource,
			Operation: admissionv1.Operation(r.Operation), Object: r.Object, OldObject: r.Old,
		})
		annotations := map[string]string{}
		for key, value := range response.AuditAnnotations {
			annotations["pod-security.kubernetes.io/"+key] = value
		}
		return response, annotations
	}
}

type snapshotReader struct{ *store.Snapshot }

func (s snapshotReader) GetNamespace(_ context.Context, name string) (*corev1.Namespace, error) {
	return store.Get[*corev1.Namespace](s.Snapshot, api.Key{Resource: "namespaces", Name: name})
}

func (s snapshotReader) ListPods(_ context.Context, namespace string) (pods []*corev1.Pod, _ error) {
	for record := range s.Scan("pods", namespace, api.Key{}) {
		pod, err := store.Decode[*corev1.Pod](s.Snapshot, record)
		if err != nil {
			return nil, err
		}
		pods = append(pods, pod)
	}
	return pods, nil
}
