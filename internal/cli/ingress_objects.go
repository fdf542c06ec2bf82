package cli

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/unserved"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
)

// ingressObjects has what the user may read of the objects from which routes are compiled.
type ingressObjects struct {
	namespace string // that is shown
	ingresses []*networkingv1.Ingress
	classes   []*networkingv1.IngressClass
	objects   map[api.Key]api.Object // nil for an object that is missing or forbidden
	slices    map[[2]string][]*discoveryv1.EndpointSlice
	policies  map[string][]*networkingv1.NetworkPolicy     // by namespace
	custom    map[string][]*api.Dynamic                    // by resource
	versions  map[string][]metav1.GroupVersionForDiscovery // by group
	managed   []corev1.Secret
	forbidden map[api.Key]bool
	// partial means that the user may not read some objects that decide which routes are served.
	partial bool
	// gatewaysHidden means that the user may not read all that the compiler needs for Gateways, apart from certificates.
	gatewaysHidden bool
	wanted         []api.Key // looked up, but not read yet; a key without a name stands for a list
}

func (o *ingressObjects) Ingresses() []*networkingv1.Ingress    { return o.ingresses }
func (o *ingressObjects) Classes() []*networkingv1.IngressClass { return o.classes }

func (o *ingressObjects) Custom(resource string) []*api.Dynamic {
	list, read := o.custom[resource]
	if !read {
		o.custom[resource] = nil
		o.wanted = append(o.wanted, api.Key{Resource: resource})
	}
	return list
}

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
		namespace: namespace,
		custom:    map[string][]*api.Dynamic{},
		versions:  map[string][]metav1.GroupVersionForDiscovery{},
		objects:   map[api.Key]api.Object{},
		forbidden: map[api.Key]bool{},
		policies:  map[string][]*networkingv1.NetworkPolicy{},
	}
	if err := o.listAll(ctx, kube, namespace); err != nil {
		return nil, ingresses.Result{}, err
	}
	for _, resource := range append(unserved.RouteResources(), gateways.Classes, gateways.Gateways, gateways.ListenerSets) {
		o.Custom(resource) // also those that the compiler will not ask for
	}
	// Only the Secrets that Compile asks for are read. Each round reads at least one of the objects that the
	// Ingresses, Gateways and routes name.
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
		o.gatewaysHidden = true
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

// get reads an object or a list that the compiler has asked for.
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
	case "configmaps":
		obj, err = kube.CoreV1().ConfigMaps(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	case "namespaces":
		obj, err = kube.CoreV1().Namespaces().Get(ctx, key.Name, metav1.GetOptions{})
		o.gatewaysHidden = o.gatewaysHidden || apierrors.IsForbidden(err)
	default:
		if key.Name != "" {
			return nil // only statuses depend on ingressd's DaemonSet and on definitions
		}
		return o.listCustom(ctx, kube, key.Resource)
	}
	switch {
	case err == nil:
		o.objects[key] = obj
	case apierrors.IsForbidden(err):
		o.forbidden[key] = true
		o.partial = o.partial || key == settings.Key || key == ingresses.OwnersKey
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
