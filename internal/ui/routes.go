package ui

import (
	"cmp"
	"context"
	"encoding/json"
	"net"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

// gatewayLister returns the lister of a resource of the Gateway API. Its list is empty if the definition is missing.
func gatewayLister[L any](v *view, namespace, resource string) lister[*L] {
	return func(ctx context.Context, options metav1.ListOptions) (*L, error) {
		location := "/apis/" + gatewayv1.GroupVersion.String()
		if namespace != metav1.NamespaceAll {
			location = path.Join(location, "namespaces", namespace)
		}
		body, err := v.clients.Kube.Discovery().RESTClient().Get().AbsPath(location, resource).
			Param("limit", strconv.FormatInt(options.Limit, 10)).SetHeader("Accept", "application/json").DoRaw(ctx)
		result := new(L)
		if err == nil {
			err = json.Unmarshal(body, result)
		}
		if apierrors.IsNotFound(err) {
			return result, nil
		}
		return result, err
	}
}

// addRouteAddresses adds the addresses of the accepted HTTPRoutes, by the Services behind them.
func (v *view) addRouteAddresses(ctx context.Context, namespace string, byService map[types.NamespacedName][]address) {
	routes := list(ctx, v, gatewayLister[gatewayv1.HTTPRouteList](v, namespace, "httproutes"), unfiltered).Items
	if len(routes) == 0 {
		return
	}
	known := list(ctx, v, gatewayLister[gatewayv1.GatewayList](v, metav1.NamespaceAll, "gateways"), unfiltered).Items
	for _, route := range routes {
		sites := routeSites(&route, known)
		for _, rule := range route.Spec.Rules {
			links := ruleAddresses(sites, rule.Matches)
			for _, ref := range rule.BackendRefs {
				// Any namespace can name another's Service, and must not put its links on that application.
				local := ref.Namespace == nil || string(*ref.Namespace) == route.Namespace
				if ptr.Deref(ref.Kind, "Service") == "Service" && ptr.Deref(ref.Weight, 1) > 0 && local {
					service := types.NamespacedName{Namespace: route.Namespace, Name: string(ref.Name)}
					byService[service] = append(byService[service], links...)
				}
			}
		}
	}
}

// ruleAddresses returns the path of a rule's first match at each site.
func ruleAddresses(sites []url.URL, matches []gatewayv1.HTTPRouteMatch) (links []address) {
	for _, site := range sites {
		site.Path = "/"
		if len(matches) > 0 && matches[0].Path != nil {
			site.Path = literalPrefix(ptr.Deref(matches[0].Path.Value, "/"))
		}
		links = append(links, address{Text: strings.TrimSuffix(site.Host+site.Path, "/"), URL: site.String()})
	}
	return links
}

// routeSites returns the scheme and the host of each name under which a parent has accepted a route.
func routeSites(route *gatewayv1.HTTPRoute, known []gatewayv1.Gateway) (sites []url.URL) {
	hosts := route.Spec.Hostnames
	if len(hosts) == 0 {
		hosts = []gatewayv1.Hostname{routing.AnyHost}
	}
	for _, host := range hosts {
		var best url.URL
		for _, parent := range route.Status.Parents {
			if !meta.IsStatusConditionTrue(parent.Conditions, string(gatewayv1.RouteConditionAccepted)) {
				continue
			}
			for _, site := range parentSites(string(host), parent.ParentRef, route.Namespace, known) {
				if site.Host != "" && !strings.HasPrefix(site.Host, "*") && best.Scheme != "https" {
					best = site
				}
			}
		}
		if best.Host != "" {
			sites = append(sites, best)
		}
	}
	return sites
}

// parentSites returns a host of a route at each listener of a parent. It assumes HTTPS if the parent is not among the known
// Gateways, which the user may not be allowed to read.
func parentSites(host string, ref gatewayv1.ParentReference, namespace string, known []gatewayv1.Gateway) (sites []url.URL) {
	key, _ := gateways.ParentKey(ref, namespace)
	i := slices.IndexFunc(known, func(g gatewayv1.Gateway) bool { return g.Namespace == key.Namespace && g.Name == key.Name })
	if i < 0 || key.Resource != gateways.Gateways {
		return []url.URL{{Scheme: "https", Host: host}}
	}
	for _, l := range known[i].Spec.Listeners {
		hostname := string(ptr.Deref(l.Hostname, routing.AnyHost))
		selected := ptr.Deref(ref.SectionName, l.Name) == l.Name && ptr.Deref(ref.Port, l.Port) == l.Port
		speaksHTTP := l.Protocol == gatewayv1.HTTPProtocolType || l.Protocol == gatewayv1.HTTPSProtocolType
		servesHost := host == routing.AnyHost || routing.HostnameMatches(hostname, host)
		if selected && speaksHTTP && servesHost {
			sites = append(sites, listenerSite(&known[i], l, cmp.Or(host, hostname)))
		}
	}
	return sites
}

// listenerSite returns the URL of a host at a listener. Without a host, the listener is reached at its Gateway's address.
func listenerSite(g *gatewayv1.Gateway, l gatewayv1.Listener, host string) url.URL {
	if host == routing.AnyHost && len(g.Status.Addresses) > 0 {
		host = g.Status.Addresses[0].Value
	}
	if host == routing.AnyHost {
		return url.URL{}
	}
	site := url.URL{Scheme: "http", Host: net.JoinHostPort(host, strconv.Itoa(int(l.Port)))}
	usualPort := ":80"
	if l.Protocol == gatewayv1.HTTPSProtocolType {
		site.Scheme = "https"
		usualPort = ":443"
	}
	site.Host = strings.TrimSuffix(site.Host, usualPort)
	return site
}
