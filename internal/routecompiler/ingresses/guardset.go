package ingresses

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routecompiler/memo"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	// ofListener joins the name of a listener and that of an annotation, as in https.listener.wherry.dev/auth-url.
	ofListener = ".listener." + wherry
	// allListeners stands for the object itself, where a listener's name is expected.
	allListeners = ""
	kindClass    = "IngressClass"
)

// isGuardKind reports whether the annotations of a kind protect the routes of other objects.
func isGuardKind(kind string) bool {
	return kind == "Gateway" || kind == "ListenerSet" || kind == kindClass
}

// appliesToGuard reports whether a supported annotation has an effect on such a kind.
func appliesToGuard(key string) bool {
	return supported[key].invalid == closed && appliesToRoute(routes.HTTP, key)
}

// isProtection reports whether an annotation of such a kind might be meant to refuse requests.
func isProtection(key, value string) bool {
	lower := strings.ToLower(key)
	isMeant := forController().MatchString(lower) || misspelt(lower) != ""
	return appliesToGuard(key) || isMeant && mightProtect(lower, value)
}

// isUnknown reports whether an annotation is neither supported nor recognized as a protection.
func isUnknown(key, value string) bool {
	_, known := supported[key]
	return !known && !isProtection(key, value)
}

// guardSpecs has the parsed protections of one object, by listener.
type guardSpecs map[string]*ingress

func parseGuards(obj api.Object, source routing.Source) guardSpecs {
	annotations, misplaced := guardAnnotations(obj)
	specs := guardSpecs{}
	for listener, own := range annotations {
		// The Secrets of an IngressClass are in ingressd's namespace.
		meta := metav1.ObjectMeta{Namespace: cmp.Or(source.Namespace, routing.Namespace), Name: source.Name, Annotations: own}
		in := &ingress{Ingress: &networkingv1.Ingress{ObjectMeta: meta}, routeKind: source.Kind}
		in.readAnnotations()
		if listener == allListeners {
			in.close(misplaced)
		}
		if in.authAtHost {
			in.close(closure{"$host in auth-url would let each route choose the server", "name the server in auth-url"})
		}
		in.route.Source = source
		in.size += encodedSize(in.route, in.realm, in.authSecret)
		specs[listener] = in
	}
	return specs
}

func (in *ingress) close(c closure) {
	if c.fault != "" {
		in.findings.record(reasonInvalid, true, "%s, so %s; %s", c.fault, in.apply(closed, c.fault), c.remedy)
	}
}

// guardAnnotations returns the protecting annotations of an object by listener, with the keys that a route would have. It also
// returns a fault if the object has a protection in a place where it has no effect.
func guardAnnotations(obj api.Object) (byListener map[string]map[string]string, misplaced closure) {
	byListener = map[string]map[string]string{}
	section := func(listener string) map[string]string {
		if byListener[listener] == nil {
			byListener[listener] = map[string]string{}
		}
		return byListener[listener]
	}
	var listeners []string
	switch obj := obj.(type) {
	case *api.Dynamic:
		listeners = gateways.ListenerNames(obj)
		misplaced = misplacedInGateway(obj)
	case *networkingv1.IngressClass:
		misplaced = misplacedInClass(obj)
	}
	for _, key := range slices.Sorted(maps.Keys(obj.GetAnnotations())) {
		value := obj.GetAnnotations()[key]
		switch listener, name, forListener := strings.Cut(key, ofListener); {
		case forListener && !slices.Contains(listeners, listener):
			misplaced = closure{"annotation " + key + " names a listener that does not exist", "correct it"}
		case forListener && wherry+name == authForward:
			section(listener)[authForward] = value
		case forListener && isUnknown(nginx+name, value): // the prefix is only for protections
			misplaced = closure{"annotation " + key + " names no protection", "use a name such as allowlist-source-range or auth-url"}
		case forListener:
			section(listener)[nginx+name] = value
		case isProtection(key, value):
			section(allListeners)[key] = value
		}
	}
	if misplaced.fault != "" {
		section(allListeners)
	}
	return byListener, misplaced
}

func misplacedInGateway(obj *api.Dynamic) closure {
	annotations, _, _ := unstructured.NestedStringMap(obj.Content, "spec", "infrastructure", "annotations") // the schema has texts
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		if isProtection(key, annotations[key]) {
			return closure{"annotation " + key + " protects nothing in spec.infrastructure", "move it to metadata.annotations"}
		}
	}
	return closure{}
}

func misplacedInClass(class *networkingv1.IngressClass) closure {
	const ranges = corev1.AnnotationLoadBalancerSourceRangesKey
	switch {
	case class.Spec.Parameters != nil:
		return closure{"spec.parameters is not applied and might protect the applications", "use annotations on the class instead"}
	case metav1.HasAnnotation(class.ObjectMeta, ranges) && !hasAddress(class):
		return closure{"annotation " + ranges + " needs a class with its own address", "use " + nginx + "allowlist-source-range instead"}
	}
	return closure{}
}

// guardSet finds the guards of one build. Its lists have the innermost guard first.
type guardSet struct {
	specs    *memo.Table[guardSpecs]
	auth     *authResolver
	problems *problemLog

	byObject map[api.Object]map[string][]*guard // by listener; at most one each
}

// of returns the guard from the annotations of an object, if it has any for the listener. The first call reports their Problems.
func (s *guardSet) of(obj api.Object, source routing.Source, listener string) []*guard {
	if s.byObject[obj] == nil {
		s.byObject[obj] = map[string][]*guard{}
		specs := s.specs.Get(obj, func() guardSpecs { return parseGuards(obj, source) })
		for _, name := range slices.Sorted(maps.Keys(specs)) {
			s.byObject[obj][name] = []*guard{s.resolve(obj, name, specs[name])}
		}
	}
	return s.byObject[obj][listener]
}

func (s *guardSet) resolve(obj api.Object, listener string, in *ingress) *guard {
	route, size := s.auth.sharedRoute(in)
	g := &guard{name: "the " + in.kind() + " " + path.Join(obj.GetNamespace(), obj.GetName()), route: *route, size: size}
	var prefix string
	if listener != allListeners {
		prefix = "listener " + listener + ": "
		g.name = "the listener " + listener + " of " + g.name
	}
	if route.Unavailable != "" { // the details are not for the routes' namespaces
		g.closure = closure{"the protection of " + g.name + " cannot be applied", "have that " + in.kind() + " corrected"}
	}
	for _, f := range slices.Concat(in.findings, s.problems.byIngress[in]) {
		s.problems.addForListener(obj, f.outage, f.reason, "%s%s", prefix, f.message)
	}
	return g
}

func (s *guardSet) ofClass(class *networkingv1.IngressClass) []*guard {
	if class == nil {
		return nil
	}
	return s.of(class, routing.Source{Kind: kindClass, Name: class.Name, UID: string(class.UID)}, allListeners)
}

// own returns the guards that a listener has by itself, by its ListenerSet and by its Gateway. It also sets l.Replaced.
func (s *guardSet) own(l *gateways.Listener) []*guard {
	ofGateway := s.of(l.Gateway.Object, l.Gateway.Source, allListeners)
	list := nest(slices.Concat(s.of(l.Object, l.Source, l.Name), s.of(l.Object, l.Source, allListeners)), ofGateway)
	replaces := func(g *guard) bool {
		// The allow list of an internal Gateway replaces no listener's login: the whole LAN would get in.
		tooWide := l.Specific && slices.Contains(ofGateway, g) && !hasLogin(&g.route)
		return hasProtection(&g.route) && !tooWide
	}
	l.Replaced = checksCertificates(l) || slices.ContainsFunc(list, replaces)
	switch {
	case l.Protection != "":
		fault := "the " + l.Protection + " protects the listener " + l.Name + " and is not applied"
		return append(list, &guard{closure: closure{fault, replacePolicy}})
	case l.Required && !l.Replaced:
		return append(list, formerPolicy("the listener "+l.Name, l.Name+ofListener))
	}
	return list
}

// checksCertificates reports whether a listener applies its Gateway's demand for client certificates.
func checksCertificates(l *gateways.Listener) bool {
	return l.Protocol == routing.ListenerHTTPS && l.Socket != nil && l.Gateway.DemandsCertificates(int32(l.Socket.Number))
}

// ofRoutes returns the guards for the routes of a listener that has a Socket.
func (s *guardSet) ofRoutes(l *gateways.Listener) []*guard {
	if !l.Guest {
		return s.own(l)
	}
	// A guest must not escape a listener's protection by a more specific host name, or by displacing that listener.
	covers := func(wider *gateways.Listener) bool { return routing.HostnameMatches(wider.Hostname, l.Hostname) }
	return nest(s.own(l), s.ofDeclared(l.Gateway.Declared[int32(l.Socket.Number)], l.Hostname, covers))
}

// ofDeclared returns the guards of those listeners of a port that count for a host. A conflicted or refused listener adds its guards,
// and lifts none of a wider listener.
func (s *guardSet) ofDeclared(declared []*gateways.Listener, host string, counts func(*gateways.Listener) bool) (list []*guard) {
	var taker *gateways.Listener // leaves no name of the host to wider listeners
	for _, l := range declared {
		if taker != nil && l.Hostname != taker.Hostname {
			break
		}
		if !counts(l) {
			continue
		}
		list = nest(list, s.own(l))
		if l.Socket != nil && routing.HostnameMatches(l.Hostname, host) {
			taker = l
		}
	}
	return list
}

// ofIngresses returns the guards for a host of the Ingresses on a stored Gateway: those of the listeners from which the host takes
// names. An Ingress has the same routes on the ports 80 and 443, so the listeners of both count. Tenants' listeners do not count,
// because a tenant's authentication server would get the requests of other namespaces.
func (s *guardSet) ofIngresses(g *gateways.Resolved, host string) (list []*guard) {
	for _, port := range []int32{80, 443} {
		counts := func(l *gateways.Listener) bool {
			mightSuit := l.Protocol == "" || suitsIngresses(l, port) // the protocol may be misspelt
			return mightSuit && l.Admits(host)
		}
		list = nest(list, s.ofDeclared(g.Declared[port], host, counts))
	}
	return nest(list, s.of(g.Object, g.Source, allListeners))
}

// nest joins two lists. A guard that is in both takes its outer place.
func nest(inner, outer []*guard) []*guard {
	return append(slices.DeleteFunc(slices.Clone(inner), func(g *guard) bool { return slices.Contains(outer, g) }), outer...)
}

// ListenerAnnotation returns the key by which a Gateway or a ListenerSet sets a protection, such as auth-url, for one listener.
func ListenerAnnotation(listener, name string) string { return listener + ofListener + name }
