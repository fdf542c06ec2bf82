package cli

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/ingresses"
	"github.com/wherry-project/wherry/internal/api/routing"
	"github.com/wherry-project/wherry/internal/api/settings"
)

// ingressObjects has what the user may read of the objects from which routes are compiled.
type ingressObjects struct {
	ingresses []*networkingv1.Ingress
	classes   []*networkingv1.IngressClass
	objects   map[api.Key]api.Object // nil for an object that is missing or forbidden
	slices    map[[2]string][]*discoveryv1.EndpointSlice
	policies  map[string][]*networkingv1.NetworkPolicy // by namespace
	managed   []corev1.Secret
	forbidden map[api.Key]bool
	// partial means that the user may not read some objects that decide which routes are served.
	partial bool
	wanted  []api.Key // looked up, but not read yet
}

func (o *ingressObjects) Ingresses() []*networkingv1.Ingress    { return o.ingresses }
func (o *ingressObjects) Custom(string) []*api.Dynamic          { return nil }
func (o *ingressObjects) Classes() []*networkingv1.IngressClass { return o.classes }

func (o *ingressObjects) Slices(namespace, service string) []*discoveryv1.EndpointSlice {
	return o.slices[[2]string{namespace, service}]
}

func (o *ingressObjects) Policies(namespace string) []*networkingv1.NetworkPolicy {
	list, read := o.policies[namespace]
	if !read {
		o.policies[namespace] = nil
		o.wanted = append(o.wanted, api.Key{Resource: "networkpolicies", Namespace: namespace})
	}
	return list
}

func (o *ingressObjects) Lookup(key api.Key) api.Object {
	obj, read := o.objects[key]
	if !read && key.Resource != "services" {
		o.objects[key] = nil
		o.wanted = append(o.wanted, key)
	}
	return obj
}

// compileRoutes compiles the routes of all namespaces or, if the user may not list these, of namespace.
func compileRoutes(
	ctx context.Context, kube kubernetes.Interface, namespace string,
) (*ingressObjects, ingresses.Result, error) {
	o := &ingressObjects{
		objects:   map[api.Key]api.Object{},
		forbidden: map[api.Key]bool{},
		policies:  map[string][]*networkingv1.NetworkPolicy{},
	}
	if err := o.listAll(ctx, kube, namespace); err != nil {
		return nil, ingresses.Result{}, err
	}
	// Only the Secrets that Compile asks for are read. Each round reads at least one of the objects that the
	// Ingresses name.
	compiler := ingresses.Compiler{Unreadable: func(key api.Key) bool { return o.forbidden[key] }}
	for {
		result := compiler.Compile(o)
		if len(o.wanted) == 0 {
			return o, result, nil
		}
		for _, key := range o.wanted {
			if err := o.get(ctx, kube, key); err != nil {
				return nil, ingresses.Result{}, err
			}
		}
		o.wanted = nil
	}
}

// These keys stand for lists in ingressObjects.forbidden.
var (
	managedCertificates = api.Key{Resource: "secrets", Namespace: routing.Namespace}
	ingressClasses      = api.Key{Resource: "ingressclasses"}
)

// listAll reads the lists that the user may read.
func (o *ingressObjects) listAll(ctx context.Context, kube kubernetes.Interface, namespace string) error {
	err := o.list(ctx, kube, metav1.NamespaceAll)
	if apierrors.IsForbidden(err) && namespace != metav1.NamespaceAll {
		o.partial = true
		err = o.list(ctx, kube, namespace)
	}
	if err != nil {
		return err
	}
	classes, err := kube.NetworkingV1().IngressClasses().List(ctx, metav1.ListOptions{})
	switch {
	case apierrors.IsForbidden(err):
		o.partial = true
		o.forbidden[ingressClasses] = true
	case err != nil:
		return err
	default:
		o.classes = pointers(classes.Items)
	}
	labelled := metav1.ListOptions{LabelSelector: routing.CertificateLabel + "=true"}
	managed, err := kube.CoreV1().Secrets(routing.Namespace).List(ctx, labelled)
	switch {
	case apierrors.IsForbidden(err):
		o.forbidden[managedCertificates] = true
	case err != nil:
		return err
	default:
		o.managed = managed.Items
	}
	return nil
}

func (o *ingressObjects) list(ctx context.Context, kube kubernetes.Interface, namespace string) error {
	list, err := kube.NetworkingV1().Ingresses(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	services, err := kube.CoreV1().Services(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	endpoints, err := kube.DiscoveryV1().EndpointSlices(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	o.ingresses = pointers(list.Items)
	o.slices = map[[2]string][]*discoveryv1.EndpointSlice{}
	for _, svc := range pointers(services.Items) {
		o.objects[api.Key{Resource: "services", Namespace: svc.Namespace, Name: svc.Name}] = svc
	}
	for _, s := range pointers(endpoints.Items) {
		key := [2]string{s.Namespace, s.Labels[discoveryv1.LabelServiceName]}
		o.slices[key] = append(o.slices[key], s)
	}
	return nil
}

// get reads a Secret, a ConfigMap, or the NetworkPolicies of a namespace.
func (o *ingressObjects) get(ctx context.Context, kube kubernetes.Interface, key api.Key) (err error) {
	var obj api.Object
	switch key.Resource {
	case "networkpolicies":
		var list *networkingv1.NetworkPolicyList
		list, err = kube.NetworkingV1().NetworkPolicies(key.Namespace).List(ctx, metav1.ListOptions{})
		if err == nil {
			o.policies[key.Namespace] = pointers(list.Items)
		}
	case "secrets":
		obj, err = kube.CoreV1().Secrets(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	default:
		obj, err = kube.CoreV1().ConfigMaps(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	}
	switch {
	case err == nil:
		o.objects[key] = obj
	case apierrors.IsForbidden(err):
		o.forbidden[key] = true
		o.partial = o.partial || slices.Contains([]api.Key{settings.Key, ingresses.OwnersKey}, key)
	case !apierrors.IsNotFound(err):
		return err
	}
	return nil
}

func pointers[T any](items []T) []*T {
	out := make([]*T, len(items))
	for i := range items {
		out[i] = &items[i]
	}
	return out
}
