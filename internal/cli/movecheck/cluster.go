package movecheck

import (
	"cmp"
	"path"
	"reflect"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/basickinds"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/cli/movecheck/inventory"
	"github.com/wherry-project/wherry/internal/settings"
)

const (
	ingressResource = "ingresses.networking.k8s.io"
	ingressClasses  = "ingressclasses.networking.k8s.io"
	networkPolicies = "networkpolicies.networking.k8s.io"

	istioGatewayResource = "gateways.networking.istio.io"
)

// object is an object of the input.
type object struct {
	*api.Dynamic
	group, resource string
	// rules is nil unless the kind is one of basickinds. typed is the object with its defaults, unless undecoded says why it is nil.
	rules     *api.Kind
	typed     api.Object
	undecoded error
	// unknownFields has an error for each field that typed lacks.
	unknownFields []error
	// pod is the object's pod or pod template, or nil.
	pod *corev1.PodTemplateSpec
}

func (o *object) String() string { return o.Kind + " " + path.Join(o.Namespace, o.Name) }

func (o *object) spec() map[string]any {
	spec, _ := o.Content["spec"].(map[string]any)
	return spec
}

// cluster has the objects before the move.
type cluster struct {
	objects    []*object
	byResource map[string][]*object
	byKey      map[api.Key]*object
	// live means that the objects include the output of charts and operators.
	live bool
	// settings are from Wherry's ConfigMap, if the input has it.
	settings settings.Settings
}

func newCluster(v *inventory.Inventory, r *report) *cluster {
	c := &cluster{byResource: map[string][]*object{}, byKey: map[api.Key]*object{}, live: v.Live}
	table := api.NewKinds(basickinds.All()...)
	for _, d := range v.Objects {
		o := newObject(d, table)
		key := api.Key{Resource: o.resource, Namespace: o.Namespace, Name: o.Name}
		switch first := c.byKey[key]; {
		case first == nil:
			c.byKey[key] = o
		case reflect.DeepEqual(first.Dynamic, d):
			continue
		default:
			r.add(NotChecked, o, "the input has differing objects of this name; pass the rendered manifests of one cluster")
		}
		c.objects = append(c.objects, o)
		c.byResource[o.resource] = append(c.byResource[o.resource], o)
	}
	c.settings = settings.Read(moved{c})
	return c
}

func newObject(d *api.Dynamic, table *api.Kinds) *object {
	gvk := d.GroupVersionKind()
	o := &object{Dynamic: d, group: gvk.Group, resource: resourceOf(gvk.Group, gvk.Kind)}
	o.rules, _ = table.ByGVK(gvk)
	o.Namespace = cmp.Or(o.Namespace, metav1.NamespaceDefault)
	if !o.isNamespaced() {
		o.Namespace = ""
	}
	if o.rules == nil {
		return o
	}
	typed := o.rules.New()
	o.unknownFields, o.undecoded = api.UnmarshalStrict([]byte(encode(d)), typed)
	if o.undecoded != nil {
		return o
	}
	if o.rules.Default != nil {
		o.rules.Default(typed)
	}
	o.typed = typed
	o.pod = podspec.TemplateOf(typed)
	if pod, ok := typed.(*corev1.Pod); ok {
		o.pod = &corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec}
	}
	return o
}

// isNamespaced guesses for a custom kind, because the input may lack the definition.
func (o *object) isNamespaced() bool {
	if o.rules != nil {
		return o.rules.Namespaced
	}
	return !isOneOf(o.Kind, "GatewayClass CustomResourceDefinition KongClusterPlugin") &&
		!mentions(o.Kind, "clusterwide globalnetwork adminnetwork clusternetwork ciliumbgp ciliuml2 ciliumloadbalancer")
}

// resourceOf returns the usual resource of a kind, as in api.Key.
func resourceOf(group, kind string) string {
	name := strings.ToLower(kind)
	switch {
	case strings.HasSuffix(name, "ss"):
		name += "es"
	case strings.HasSuffix(name, "y") && !strings.HasSuffix(name, "ay"):
		name = strings.TrimSuffix(name, "y") + "ies"
	case !strings.HasSuffix(name, "s"):
		name += "s"
	}
	return strings.TrimSuffix(name+"."+group, ".")
}

// get returns an object, or nil.
func (c *cluster) get(resource, namespace, name string) *object {
	return c.byKey[api.Key{Resource: resource, Namespace: namespace, Name: name}]
}

// named returns the object that NAME or NAMESPACE/NAME means, or nil.
func (c *cluster) named(resource, namespace, name string) *object {
	if other, rest, ok := strings.Cut(name, "/"); ok {
		return c.get(resource, other, rest)
	}
	return c.get(resource, namespace, name)
}

// follow returns the object that a reference with group, kind and name means, or nil. The reference may override the namespace.
func (c *cluster) follow(ref any, namespace string) *object {
	resource := resourceOf(text(ref, "group", "apiGroup"), cmp.Or(text(ref, "kind"), "Service"))
	return c.get(resource, cmp.Or(text(ref, "namespace"), namespace), text(ref, "name"))
}

func (c *cluster) filter(wanted func(*object) bool) (out []*object) {
	for _, o := range c.objects {
		if wanted(o) {
			out = append(out, o)
		}
	}
	return out
}

// leadsTo reports whether a Service selects the pods of a workload.
func leadsTo(service, workload *object) bool {
	svc, ok := service.typed.(*corev1.Service)
	if !ok || len(svc.Spec.Selector) == 0 || workload.pod == nil || workload.Namespace != svc.Namespace {
		return false
	}
	return labels.SelectorFromValidatedSet(svc.Spec.Selector).Matches(labels.Set(workload.pod.Labels))
}

// podsBehind returns the namespace and the labels of the pods of some Services. A selector stands in for a missing workload.
func (c *cluster) podsBehind(services []*object) (pods []metav1.ObjectMeta) {
	for _, service := range services {
		workloads := c.filter(func(o *object) bool { return leadsTo(service, o) })
		for _, w := range workloads {
			pods = append(pods, metav1.ObjectMeta{Namespace: w.Namespace, Labels: w.pod.Labels})
		}
		if svc, ok := service.typed.(*corev1.Service); ok && len(workloads) == 0 && len(svc.Spec.Selector) > 0 {
			pods = append(pods, metav1.ObjectMeta{Namespace: svc.Namespace, Labels: svc.Spec.Selector})
		}
	}
	return pods
}
