package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	kubejson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	deploymentKind = "Deployment"
	jobKind        = "Job"
	serviceKind    = "Service"
	ingressKind    = "Ingress"
	policyKind     = "NetworkPolicy"
	secretKind     = "Secret"
)

// resources has the kinds that Up applies and prunes. Claims are not among them.
var resources = map[string]schema.GroupVersionResource{
	deploymentKind: appsv1.SchemeGroupVersion.WithResource("deployments"),
	jobKind:        batchv1.SchemeGroupVersion.WithResource("jobs"),
	serviceKind:    corev1.SchemeGroupVersion.WithResource("services"),
	ingressKind:    networkingv1.SchemeGroupVersion.WithResource("ingresses"),
	policyKind:     networkingv1.SchemeGroupVersion.WithResource("networkpolicies"),
	secretKind:     corev1.SchemeGroupVersion.WithResource("secrets"),
}

type object = unstructured.Unstructured

// convert copies an object between its typed and its unstructured form. Kubernetes' converter is faster for thousands of objects,
// but takes ten times as long for the first.
func convert(from, to any) error {
	text, err := json.Marshal(from)
	if err != nil {
		return err
	}
	if fields, ok := to.(*map[string]any); ok {
		return kubejson.Unmarshal(text, fields) // package json would turn integers into floats
	}
	return json.Unmarshal(text, to)
}

type key struct{ kind, namespace, name string }

func keyOf(o *object) key { return key{o.GetKind(), o.GetNamespace(), o.GetName()} }

func (k key) String() string {
	if k.kind == deploymentKind || k.kind == jobKind {
		return "service " + k.name
	}
	return k.kind + " " + k.namespace + "/" + k.name
}

// client returns the client for the key's kind and namespace.
func (k key) client(all dynamic.Interface) dynamic.ResourceInterface {
	return all.Resource(resources[k.kind]).Namespace(k.namespace)
}

func isWorkload(o *object) bool { return o.GetKind() == deploymentKind || o.GetKind() == jobKind }

func wasCreatedByUp(o *object) bool { return projects.Created(o.GetKind(), o.GetName(), o.GetLabels()) }

// isCopy reports whether an object has taken its labels from one that Up has written. The output of convert is no copy.
func isCopy(o *object) bool { return o.GetLabels()[projects.CreatedLabel] != "" && !wasCreatedByUp(o) }

// state is what the cluster has in the project's namespace, whoever has created it.
type state struct {
	readAt    time.Time
	namespace *corev1.Namespace // nil if it does not exist
	stored    *corev1.ConfigMap // the record's; nil if it does not exist
	record    record
	claims    map[string]*corev1.PersistentVolumeClaim
	pods      []*corev1.Pod
	// workloads has the project's workloads, sorted by name.
	workloads []*workload

	mu      sync.Mutex // while the state is read
	objects map[key]*object
}

// optional returns nil for an object that does not exist.
func optional[T any](o *T, err error) (*T, error) {
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	return o, err
}

// workload returns the project's workload with a key, or nil.
func (s *state) workload(k key) *workload {
	for _, w := range s.workloads {
		if w.key() == k {
			return w
		}
	}
	return nil
}

// volumeOf returns the volume of a claim, or nil if it has none.
func volumeOf(ctx context.Context, kube kubernetes.Interface, claim *corev1.PersistentVolumeClaim) (*corev1.PersistentVolume, error) {
	pv, err := optional(claims.VolumeOf(claim, func(name string) (*corev1.PersistentVolume, error) {
		return kube.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
	}))
	if errors.Is(err, claims.ErrNoVolume) || errors.Is(err, claims.ErrForeignVolume) {
		return nil, nil
	}
	return pv, err
}
