package movecheck

import (
	"maps"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routing"
)

// checkCompiled reports the problems that the route compiler would have after the move.
func checkCompiled(c *cluster, routes []*route, r *report) {
	for _, p := range new(ingresses.Compiler).Compile(moved{c}).Problems {
		subject := p.Object.GetObjectKind().GroupVersionKind().Kind + " " + path.Join(p.Object.GetNamespace(), p.Object.GetName())
		isProtected := func(rt *route) bool { return rt.object.String() == subject && rt.isProtected() }
		switch {
		case p.LacksObject(), p.Reason == ingresses.ReasonClassShared: // checkClasses names the routes
		case p.LosesRequests() && slices.ContainsFunc(routes, isProtected):
			r.add(Open, subject, "is protected, but %s", p.Message)
		case isTemplate(p.Object): // checkRendered has said so
		case p.Outage, p.Reason == ingresses.ReasonHost:
			r.add(CannotRun, subject, "%s", p.Message)
		default:
			r.add(Ignored, subject, "%s", p.Message)
		}
	}
}

// moved shows the compiler a cluster whose classes are Wherry's, and from which the former controllers' objects are gone. It implements
// ingresses.Objects.
type moved struct{ c *cluster }

func typedObjects[T api.Object](c *cluster, resource string) (list []T) {
	for _, o := range c.byResource[resource] {
		if typed, ok := o.typed.(T); ok {
			list = append(list, typed)
		}
	}
	return list
}

func (m moved) Ingresses() []*networkingv1.Ingress {
	return typedObjects[*networkingv1.Ingress](m.c, ingressResource)
}

func (m moved) Classes() []*networkingv1.IngressClass {
	byName := map[string]*networkingv1.IngressClass{}
	for _, o := range m.c.byResource[ingressResource] {
		if name := ingressClassOf(o); name != "" {
			byName[name] = &networkingv1.IngressClass{ObjectMeta: metav1.ObjectMeta{Name: name}}
			byName[name].Spec.Controller = name
		}
	}
	for _, class := range typedObjects[*networkingv1.IngressClass](m.c, ingressClasses) {
		byName[class.Name] = class.DeepCopy()
	}
	var list []*networkingv1.IngressClass
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		class := byName[name]
		if !staysInstalled(class.Spec.Controller) {
			class.Spec = networkingv1.IngressClassSpec{Controller: ingresses.Controller}
		}
		list = append(list, class)
	}
	return list
}

func (m moved) Custom(resource string) (list []*api.Dynamic) {
	for _, o := range m.c.byResource[resource] {
		if o.group != gatewayv1.GroupName || resource == gateways.Classes || o.spec() == nil {
			continue
		}
		next := &object{Dynamic: o.DeepCopyObject().(*api.Dynamic)}
		delete(next.Content, "status")
		if resource == gateways.Gateways && m.c.takesOver(o) {
			next.spec()["gatewayClassName"] = routing.GatewayClass
			unstructured.RemoveNestedField(next.spec(), "infrastructure", "parametersRef")
		}
		list = append(list, next.Dynamic)
	}
	return list
}

// takesOver reports whether Wherry would serve a Gateway.
func (c *cluster) takesOver(gateway *object) bool {
	var r route
	r.setClass(c, gateways.Classes, text(gateway.spec(), "gatewayClassName"))
	return !staysInstalled(r.controller)
}

func (m moved) Lookup(key api.Key) api.Object {
	o := m.c.byKey[key]
	switch {
	case key.Resource == "namespaces":
		set := labels.Set{corev1.LabelMetadataName: key.Name}
		if o != nil {
			set = labels.Merge(o.Labels, set)
		}
		return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: key.Name, Labels: set}}
	case o == nil:
		return nil
	}
	return o.typed
}

func (moved) Slices(string, string) []*discoveryv1.EndpointSlice { return nil }

func (m moved) Policies(namespace string) []*networkingv1.NetworkPolicy {
	all := typedObjects[*networkingv1.NetworkPolicy](m.c, networkPolicies)
	return slices.DeleteFunc(all, func(p *networkingv1.NetworkPolicy) bool { return p.Namespace != namespace })
}
