package movecheck

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/wherry-project/wherry/internal/api/support"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	nginx      = "nginx.ingress.kubernetes.io/"
	allowNames = "allowlist-source-range whitelist-source-range"
	denyName   = "denylist-source-range"
)

// annotated returns the values of some annotations on a route, its listener, its Gateway or its IngressClass. They need not be
// valid, because an invalid protection closes the route.
func (r *route) annotated(names string) (values []string) {
	holders := []*object{r.object}
	if r.gateway != nil {
		holders = append(holders, r.owner, r.gateway)
	} else if r.class != nil {
		holders = append(holders, r.class)
	}
	for name := range strings.FieldsSeq(names) {
		for _, o := range holders {
			values = append(values, o.Annotations[nginx+name])
		}
		if r.owner != nil {
			values = append(values, r.owner.Annotations[ingresses.ListenerAnnotation(r.listener, name)])
		}
	}
	return slices.DeleteFunc(values, func(value string) bool { return value == "" })
}

// gatewayAnnotation returns an annotation for the Service of a Gateway.
func gatewayAnnotation(o *object, key string) string {
	value, _, _ := unstructured.NestedString(o.spec(), "infrastructure", "annotations", key) // empty if it is no text
	return cmp.Or(value, o.Annotations[key])
}

// fixedAddresses returns the addresses that a Service, a Gateway or an IngressClass asks for.
func fixedAddresses(o *object) []string {
	list := texts(o.spec(), "loadBalancerIP", "addresses.value")
	for _, key := range support.AddressAnnotations {
		list = append(list, gatewayAnnotation(o, key))
	}
	return splitList(strings.Join(list, ","))
}

// entrance returns the Gateway or the addresses at which the Ingresses of a class would be served, or "" for the common address.
// The class may be nil.
func (c *cluster) entrance(class *object) string {
	common := c.settings.Ingress.Gateway
	if class == nil {
		return common
	}
	return cmp.Or(class.Annotations[routing.GatewayAnnotation], strings.Join(fixedAddresses(class), ","), common)
}

// allowLists returns the lists in all of which a client would have to be.
func (r *route) allowLists() (lists []guard) {
	const key = corev1.AnnotationLoadBalancerSourceRangesKey
	for _, list := range r.annotated(allowNames) {
		lists = append(lists, listGuards(allowList, "", list)...)
	}
	var ranges string
	if r.gateway != nil {
		ranges = gatewayAnnotation(r.gateway, key)
	} else if r.class != nil && len(fixedAddresses(r.class)) > 0 {
		ranges = r.class.Annotations[key]
	}
	return append(lists, serviceGuards("", nil, map[string]string{key: ranges})...)
}

// replacesList reports whether an allow list admits no more clients than a former list or a private address.
func (g guard) replacesList(former guard) bool {
	wasInProxy := former.byEntryPoint || former.kind == allowList && !former.atBalancer
	if g.atBalancer && wasInProxy { // a tunnel's pod would bring the Internet past it
		return false
	}
	if former.networks == nil {
		return g.limitsIPv6()
	}
	return within(g.networks, former.networks)
}

func (r *route) hasLogin() bool {
	servers := slices.DeleteFunc(r.annotated("auth-url"), isFilterServer)
	if len(servers) > 0 || len(r.annotated("auth-secret")) > 0 {
		return true
	}
	rules := at(r.spec(), "rules")
	isOpen := func(rule any) bool {
		server := "http://" + text(rule, "filters.externalAuth.backendRef.name") + text(rule, "filters.externalAuth.http.path")
		return !has(rule, "filters.externalAuth") || isFilterServer(server)
	}
	return len(rules) > 0 && !slices.ContainsFunc(rules, isOpen)
}

// passesOneOf reports whether a route that asks an authentication server would pass a client's own value of one of some headers to
// the application.
func (r *route) passesOneOf(headers []string) bool {
	asksServer := len(r.annotated("auth-url")) > 0 || has(r.spec(), "rules.filters.externalAuth")
	return asksServer && slices.ContainsFunc(headers, r.passesHeader)
}

func (r *route) demandsCertificate() bool {
	if r.gateway == nil || r.protocol != "HTTPS" {
		return false
	}
	validation := at(r.gateway.spec(), "tls.frontend.default.validation")
	for _, port := range at(r.gateway.spec(), "tls.frontend.perPort") {
		if text(port, "port") == r.port {
			validation = at(port, "tls.validation")
		}
	}
	return len(validation) > 0 && text(validation, "mode") != "AllowInsecureFallback"
}

// isProtected reports whether the route would refuse strangers on Wherry.
func (r *route) isProtected() bool {
	return r.hasLogin() || len(r.allowLists()) > 0 || r.demandsCertificate()
}

// replaces reports whether the route would have a protection of the guard's kind on Wherry, which admits no further networks.
func (r *route) replaces(g guard) bool {
	switch g.kind {
	case login:
		return r.hasLogin() && !r.passesOneOf(g.headers)
	case certificate:
		return r.demandsCertificate()
	case allowList, private:
		return slices.ContainsFunc(r.allowLists(), func(list guard) bool { return list.replacesList(g) })
	case denyList:
		lists := r.annotated(denyName)
		return len(lists) > 0 && within(g.networks, parseNetworks(strings.Join(lists, ",")))
	}
	return r.isProtected()
}

// admitsMoreThan reports whether the route would lack a login or a list that another route would have.
func (r *route) admitsMoreThan(other *route) bool {
	guards := append(listGuards(denyList, "", other.annotated(denyName)...), other.allowLists()...)
	if other.hasLogin() {
		guards = append(guards, guard{kind: login})
	}
	return slices.ContainsFunc(guards, func(g guard) bool { return !r.replaces(g) })
}

// remedy says how to make replaces true.
func (r *route) remedy(g guard) string {
	annotate := "annotate it with " + nginx
	if r.isForeign() {
		annotate = "write an Ingress or a route for it, with the annotation " + nginx
	}
	networks := "NETWORKS"
	if len(g.networks) > 0 {
		networks = strings.ReplaceAll(strings.Trim(fmt.Sprint(g.networks), "[]"), " ", ",")
	}
	switch g.kind {
	case login:
		return annotate + loginAnnotations(g) + headersAnnotation(g)
	case certificate:
		return "serve it only by HTTPS listeners of a Gateway with spec.tls.frontend"
	case allowList, private:
		return annotate + "allowlist-source-range: " + networks
	case denyList:
		return annotate + "denylist-source-range: " + networks
	}
	return "see whom that refuses, and " + annotate + "auth-url or allowlist-source-range"
}

func loginAnnotations(g guard) string {
	server, err := url.Parse(g.server)
	if err != nil || server.Host == "" {
		return "auth-url (an authentication server), or auth-type and auth-secret (passwords)"
	}
	if name := server.Hostname(); isShortName(name) {
		server.Host = strings.Replace(server.Host, name, name+inNamespace, 1)
	}
	if g.forwards {
		return "auth-url: " + server.Redacted() + ` and wherry.dev/auth-forward: "true"`
	}
	return "auth-url: " + server.Redacted() + " and its auth-signin"
}

func headersAnnotation(g guard) string {
	if g.isGuess {
		return "; with auth-url, put the headers that the server sets into auth-response-headers, or clients can forge them"
	}
	if len(g.headers) == 0 {
		return ""
	}
	return "; with auth-url, add auth-response-headers: " + strings.Join(g.headers, ",") + ", or clients can forge these headers"
}
