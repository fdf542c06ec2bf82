package movecheck

import (
	"cmp"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/lazyregexp"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

// foreignRoutes lists the resources by which other controllers route requests.
const foreignRoutes = `ingressroutes.traefik.io ingressroutetcps.traefik.io ingressrouteudps.traefik.io ingressroutes.traefik.containo.us
	ingressroutetcps.traefik.containo.us ingressrouteudps.traefik.containo.us virtualservices.networking.istio.io
	httpproxies.projectcontour.io virtualservers.k8s.nginx.org virtualserverroutes.k8s.nginx.org transportservers.k8s.nginx.org
	apisixroutes.apisix.apache.org tcpingresses.configuration.konghq.com`

// route is one way to an application: an Ingress, one of the foreignRoutes, or a route of the Gateway API on one listener.
type route struct {
	*object
	hosts        []string
	backendNames []string            // as NAMESPACE/NAME
	backends     []*object           // the Services that the input has
	pods         []metav1.ObjectMeta // of the backends

	// class is nil if the input lacks it. controller is the name of its controller, or a guess.
	className, controller string
	class                 *object

	// owner is the Gateway or ListenerSet that has the listener. Both objects are nil unless the route is of the Gateway API, and
	// have only a name if the input lacks them.
	gateway, owner           *object
	listener, port, protocol string
}

func (r *route) String() string {
	if len(r.hosts) == 0 {
		return r.object.String()
	}
	return r.object.String() + " (" + strings.Join(r.hosts, " ") + ")"
}

func (r *route) isForeign() bool { return isOneOf(r.resource, foreignRoutes) }

func (r *route) sharesHost(other *route) bool {
	return slices.ContainsFunc(r.hosts, func(host string) bool { return slices.Contains(other.hosts, host) })
}

func (r *route) sharesBackend(other *route) bool {
	return slices.ContainsFunc(r.backendNames, func(name string) bool { return slices.Contains(other.backendNames, name) })
}

// findRoutes returns the routes that Wherry would take over.
func findRoutes(c *cluster, r *report) (list []*route) {
	for _, o := range c.objects {
		switch {
		case o.resource == ingressResource:
			list = append(list, ingressRoute(c, o))
		case isOneOf(o.resource, foreignRoutes):
			list = append(list, foreignRoute(c, o))
		case gateways.RouteKind(o.resource) != "":
			list = append(list, listenerRoutes(c, o, r)...)
		}
	}
	stays := func(rt *route) bool { return staysInstalled(rt.controller) }
	for _, rt := range list {
		if stays(rt) && rt.class == nil { // only its name suggests a tunnel
			r.add(NotChecked, "the class "+rt.className, notInInput)
		}
		if stays(rt) {
			r.add(NeedsSetting, rt.object, "the controller of the class %s decides who may connect; keep that class, and install its "+
				"controller on Wherry", rt.className)
		}
	}
	return slices.DeleteFunc(list, stays)
}

func newRoute(c *cluster, o *object, hosts []string, backends []any) *route {
	slices.Sort(hosts)
	r := &route{object: o, hosts: slices.Compact(hosts)}
	for _, ref := range backends {
		r.backendNames = append(r.backendNames, cmp.Or(text(ref, "namespace"), o.Namespace)+"/"+text(ref, "name"))
		if svc := c.follow(ref, o.Namespace); svc != nil && !slices.Contains(r.backends, svc) {
			r.backends = append(r.backends, svc)
		}
	}
	r.pods = c.podsBehind(r.backends)
	return r
}

func (r *route) setClass(c *cluster, resource, name string) {
	r.className = name
	r.controller = name
	r.class = c.get(resource, "", name)
	if r.class != nil {
		r.controller = text(r.class.spec(), "controller", "controllerName")
	}
}

func ingressRoute(c *cluster, o *object) *route {
	backends := append(at(o.spec(), "rules.http.paths.backend.service"), at(o.spec(), "defaultBackend.service")...)
	r := newRoute(c, o, texts(o.spec(), "rules.host"), backends)
	name := ingressClassOf(o)
	for _, class := range c.byResource[ingressClasses] {
		if name == "" && class.Annotations[networkingv1.AnnotationIsDefaultIngressClass] == "true" {
			name = class.Name
		}
	}
	r.setClass(c, ingressClasses, name)
	return r
}

func ingressClassOf(o *object) string {
	return cmp.Or(text(o.spec(), "ingressClassName"), o.Annotations["kubernetes.io/ingress.class"])
}

var traefikHosts = lazyregexp.New(`Host(?:SNI)?\(([^)]*)\)`)

func foreignRoute(c *cluster, o *object) *route {
	hosts := texts(o.spec(), "hosts", "host", "virtualhost.fqdn", "http.match.hosts")
	for _, match := range traefikHosts().FindAllStringSubmatch(strings.Join(texts(o.spec(), "routes.match"), " "), -1) {
		hosts = append(hosts, strings.FieldsFunc(match[1], func(r rune) bool { return strings.ContainsRune("`\", ", r) })...)
	}
	backends := at(o.spec(), "routes.services")
	for _, host := range texts(o.spec(), "*.route.destination.host") {
		parts := strings.Split(host+"."+o.Namespace, ".")
		backends = append(backends, map[string]any{"name": parts[0], "namespace": parts[1]})
	}
	r := newRoute(c, o, hosts, backends)
	r.setClass(c, ingressClasses, ingressClassOf(o))
	r.controller = o.group
	return r
}

// listenerRoutes returns a route for each listener that may accept an object. Unlike the compiler, it also follows Gateways that are
// missing or invalid, since their routes are served as soon as that is corrected.
func listenerRoutes(c *cluster, o *object, r *report) (list []*route) {
	if !has(o.spec(), "rules.backendRefs") && len(o.extensionRefs()) == 0 { // it only redirects; an extension may close a path
		return nil
	}
	base := newRoute(c, o, texts(o.spec(), "hostnames"), at(o.spec(), "rules.backendRefs"))
	for _, ref := range at(o.spec(), "parentRefs") {
		if text(ref, "kind") == "Service" {
			r.add(Ignored, o, "there is no mesh, so it does not apply to a Service; attach it to a Gateway")
			continue
		}
		base.owner = parent(c, ref, o.Namespace, r)
		base.gateway = base.owner
		for _, gateway := range at(base.owner.spec(), "parentRef") {
			base.gateway = parent(c, gateway, base.owner.Namespace, r)
		}
		base.setClass(c, gateways.Classes, text(base.gateway.spec(), "gatewayClassName"))
		listeners := slices.DeleteFunc(at(base.owner.spec(), "listeners"), func(l any) bool { return !base.fits(ref, l) })
		if len(listeners) == 0 {
			listeners = []any{map[string]any{"name": text(ref, "sectionName")}}
		}
		for _, l := range listeners {
			on := *base
			on.listener = text(l, "name")
			on.port = text(l, "port")
			on.protocol = text(l, "protocol")
			if len(on.hosts) == 0 {
				on.hosts = texts(l, "hostname")
			}
			list = append(list, &on)
		}
	}
	return list
}

// fits reports whether the route's reference to its owner may mean a listener.
func (r *route) fits(ref, listener any) bool {
	differs := func(field, listenerField string) bool {
		return has(ref, field) && text(ref, field) != text(listener, listenerField)
	}
	onlyOwnNamespace := cmp.Or(text(listener, "allowedRoutes.namespaces.from"), "Same") == "Same"
	isExcluded := onlyOwnNamespace && r.Namespace != r.owner.Namespace
	if isExcluded || differs("sectionName", "name") || differs("port", "port") {
		return false
	}
	return r.servesOneOf([]string{cmp.Or(text(listener, "hostname"), routing.AnyHost)})
}

// servesOneOf reports whether the route has a name in common with some hosts, which may be wildcards.
func (r *route) servesOneOf(hosts []string) bool {
	for _, own := range r.hosts {
		for _, host := range hosts {
			if _, ok := gateways.Intersect(strings.ToLower(own), strings.ToLower(host)); ok {
				return true
			}
		}
	}
	return len(r.hosts) == 0
}

// parent returns a Gateway or a ListenerSet, or a stand-in that has only the name.
func parent(c *cluster, ref any, namespace string, r *report) *object {
	standIn := &object{Dynamic: &api.Dynamic{
		TypeMeta:   metav1.TypeMeta{Kind: cmp.Or(text(ref, "kind"), "Gateway")},
		ObjectMeta: metav1.ObjectMeta{Namespace: cmp.Or(text(ref, "namespace"), namespace), Name: text(ref, "name")},
	}}
	resource := resourceOf(cmp.Or(text(ref, "group"), gatewayv1.GroupName), standIn.Kind)
	if o := c.get(resource, standIn.Namespace, standIn.Name); o != nil {
		return o
	}
	r.add(NotChecked, standIn, notInInput)
	return standIn
}

const notInInput = "is referred to but was not read, and may protect routes; add it to the input"
