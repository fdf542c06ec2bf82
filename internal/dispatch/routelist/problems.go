package routelist

import (
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/unserved"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// reasonNotServed is the reason of a problem with an object for which no controller is responsible.
const reasonNotServed = "NotServed"

// objects has what the compiled result lacks: the objects that Wherry does not serve, and current statuses.
type objects struct {
	enabled bool // the setting ingress
	// ingresses has those that get entries.
	ingresses []*networkingv1.Ingress
	classes   []*networkingv1.IngressClass
	custom    map[string][]*api.Dynamic // by resource
}

func (l *listing) readObjects() (*objects, error) {
	o := &objects{enabled: settings.Read(l.snap).Ingress.Enabled, custom: map[string][]*api.Dynamic{}}
	all, err := store.List[*networkingv1.Ingress](l.snap, view.Ingresses, l.namespace)
	if err != nil {
		return nil, err
	}
	o.ingresses = slices.DeleteFunc(all, func(ing *networkingv1.Ingress) bool { return !l.shows(view.Ingresses, ing.Namespace) })
	if o.classes, err = store.List[*networkingv1.IngressClass](l.snap, view.Classes, ""); err != nil {
		return nil, err
	}
	for _, resource := range append(unserved.RouteResources(), gateways.Classes, gateways.Gateways, gateways.ListenerSets) {
		if !l.isDefined(resource) {
			continue
		}
		namespace := l.namespace
		if gateways.RouteKind(resource) == "" { // a parent can be in any namespace
			namespace = metav1.NamespaceAll
		}
		if o.custom[resource], err = store.List[*api.Dynamic](l.snap, resource, namespace); err != nil {
			return nil, err
		}
	}
	return o, nil
}

func (l *listing) isDefined(resource string) bool {
	_, served := l.snap.Codec().Kinds().ByKey(resource)
	return served
}

// problems returns the problems of the objects that get entries. A message may name objects of other namespaces, but each is
// also an Event of its object, or a part of what `wherry status` tells that object's readers.
func (l *listing) problems(o *objects) (list []*wherryv1.RouteProblem) {
	add := func(p ingresses.Problem) {
		kind, resource := l.kindOf(p.Object)
		if resource != "" && l.shows(resource, p.Object.GetNamespace()) {
			list = append(list, &wherryv1.RouteProblem{
				Object:  subject(kind, p.Object.GetNamespace(), p.Object.GetName()),
				Reason:  valid(p.Reason),
				Message: valid(p.Message),
				Outage:  p.Outage,
			})
		}
	}
	for _, p := range l.compiled.Problems {
		add(p)
	}
	for _, ing := range o.ingresses {
		for _, message := range ingresses.Warnings(ing, o.classes, o.enabled) {
			add(ingresses.Problem{Object: ing, Reason: reasonNotServed, Message: message, Outage: true})
		}
	}
	for _, found := range unserved.Find(func(resource string) []*api.Dynamic { return o.custom[resource] }, o.enabled) {
		message := strings.TrimSuffix(found.Message+"; "+found.Remedy, "; ")
		add(ingresses.Problem{Object: found.Dynamic, Reason: reasonNotServed, Message: message, Outage: true})
	}
	return list
}

// kindOf returns the kind and the resource of an object that the compiler has read.
func (l *listing) kindOf(obj api.Object) (kind, resource string) {
	if _, isClass := obj.(*networkingv1.IngressClass); isClass {
		return "IngressClass", view.Classes
	}
	custom, isCustom := obj.(*api.Dynamic)
	if !isCustom {
		return "Ingress", view.Ingresses
	}
	for _, resource := range gateways.Resources() {
		stored, exists := l.snap.Get(api.Key{Resource: resource, Namespace: custom.Namespace, Name: custom.Name})
		if exists && stored.UID == string(custom.UID) {
			return custom.Kind, resource
		}
	}
	return custom.Kind, ""
}

// warnings returns the reasons why the list may mislead.
func (l *listing) warnings(o *objects) (list []string) {
	hidden := slices.DeleteFunc(listedResources(), func(resource string) bool {
		return !l.isDefined(resource) || l.mayList(resource, l.namespace)
	})
	if len(hidden) > 0 {
		list = append(list, "the list may be incomplete, since you may not list "+strings.Join(hidden, ", "))
	}
	if !o.enabled {
		return append(list, settings.IngressOff())
	}
	waiting := map[types.UID]bool{} // has the Ingresses that get entries
	for _, ing := range o.ingresses {
		waiting[ing.UID] = len(ing.Status.LoadBalancer.Ingress) == 0
	}
	waits := func(ing *networkingv1.Ingress) bool { return waiting[ing.UID] }
	hasAddress := func(ing *networkingv1.Ingress) bool {
		_, shown := waiting[ing.UID]
		return shown && !waits(ing)
	}
	for _, e := range l.compiled.Entrances {
		if slices.ContainsFunc(e.Ingresses, waits) && !slices.ContainsFunc(e.Ingresses, hasAddress) {
			list = append(list, "the "+l.entrance(e)+" has no address, so no request from outside arrives; "+
				"if that lasts, the Events of an Ingress say why: wherry describe ingress")
		}
	}
	return list
}

// entrance names the object at whose addresses some Ingresses are served.
func (l *listing) entrance(e ingresses.Entrance) string {
	if e.GatewayName == "" || e.Gateway != nil && l.mayRead(e.Gateway.Key()) {
		return e.String()
	}
	return "Gateway of the Ingresses"
}
