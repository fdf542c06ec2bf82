package deploy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"

	"github.com/wherry-project/wherry/internal/cli/compose/translate"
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

type key struct{ kind, namespace, name string }

func keyOf(o *object) key { return key{o.GetKind(), o.GetNamespace(), o.GetName()} }

func (k key) String() string { return k.kind + " " + k.namespace + "/" + k.name }

func isWorkload(o *object) bool { return o.GetKind() == deploymentKind || o.GetKind() == jobKind }

func (p *Project) client(k key) dynamic.ResourceInterface {
	return p.Dynamic.Resource(resources[k.kind]).Namespace(k.namespace)
}

// owns reports whether an object has the project's label.
func (p *Project) owns(o metav1.Object) bool {
	if namespace := o.GetNamespace(); namespace != "" && namespace != p.Namespace {
		return o.GetLabels()[translate.OwnerLabel] == p.Namespace
	}
	return o.GetLabels()[translate.ProjectLabel] == p.label()
}

// state is what the cluster has in the project's namespace, whoever has created it, and the project's Services in
// the namespaces of shared networks.
type state struct {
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

// read reads the state, and checks that the namespace is the project's. Without kinds, it reads all kinds.
func (p *Project) read(ctx context.Context, kinds ...string) (*state, error) {
	s := &state{objects: map[key]*object{}, claims: map[string]*corev1.PersistentVolumeClaim{}}
	core := p.Kube.CoreV1()
	g, reading := errgroup.WithContext(ctx)
	if len(kinds) == 0 {
		kinds = slices.Collect(maps.Keys(resources))
		g.Go(func() error { return p.list(reading, s, key{kind: serviceKind}, translate.OwnerLabel+"="+p.Namespace) })
	}
	for _, kind := range kinds {
		g.Go(func() error { return p.list(reading, s, key{kind: kind, namespace: p.Namespace}, "") })
	}
	g.Go(func() (err error) {
		s.namespace, err = optional(core.Namespaces().Get(reading, p.Namespace, metav1.GetOptions{}))
		return err
	})
	g.Go(func() (err error) {
		s.stored, err = optional(core.ConfigMaps(p.Namespace).Get(reading, recordName, metav1.GetOptions{}))
		return err
	})
	g.Go(func() error {
		list, err := core.PersistentVolumeClaims(p.Namespace).List(reading, metav1.ListOptions{})
		if err != nil {
			return err
		}
		for i := range list.Items {
			s.claims[list.Items[i].Name] = &list.Items[i]
		}
		return nil
	})
	g.Go(func() error {
		list, err := core.Pods(p.Namespace).List(reading, metav1.ListOptions{})
		if err != nil {
			return err
		}
		s.pods = sortedPods(podsByName(list))
		return nil
	})
	if err := g.Wait(); err != nil {
		return nil, err
	}
	if err := p.checkNamespace(s); err != nil {
		return nil, err
	}
	return s, p.findWorkloads(s)
}

// optional returns nil for an object that does not exist.
func optional[T any](o *T, err error) (*T, error) {
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	return o, err
}

// list adds the objects of a kind in a namespace to the state.
func (p *Project) list(ctx context.Context, s *state, k key, selector string) error {
	list, err := p.client(k).List(ctx, metav1.ListOptions{LabelSelector: selector})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range list.Items {
		s.objects[keyOf(&list.Items[i])] = &list.Items[i]
	}
	return nil
}

func (p *Project) findWorkloads(s *state) error {
	for _, o := range s.objects {
		if !isWorkload(o) || !p.owns(o) {
			continue
		}
		w, err := parseWorkload(o)
		if err != nil {
			return fmt.Errorf("%v: %w", keyOf(o), err)
		}
		w.anticipateResult(s.pods)
		s.workloads = append(s.workloads, w)
	}
	slices.SortFunc(s.workloads, func(a, b *workload) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return nil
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
