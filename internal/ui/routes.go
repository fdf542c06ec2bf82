package ui

import (
	"cmp"
	"context"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/sites"
	"github.com/wherry-project/wherry/internal/report/routepages"
)

// addRouteAddresses adds the addresses of the HTTPRoutes that the cluster serves, by the Services behind them.
func (v *view) addRouteAddresses(ctx context.Context, namespace string, byService sites.ByService) {
	served, err := routepages.All(ctx, v.clients.Routes, namespace)
	v.noteError(err)
	for _, r := range served.GetRoutes() {
		site := routeSite(r, served.GetGateways())
		if !isLinkable(r) || site.Host == "" {
			continue
		}
		link := sites.Address{Text: strings.TrimSuffix(site.Host+site.Path, "/"), URL: site.String()}
		for _, b := range r.GetBackends() {
			// Any namespace can name another's Service, and must not put its links on that application.
			service := types.NamespacedName{Namespace: b.GetService().GetNamespace(), Name: b.GetService().GetName()}
			if service.Namespace == r.GetSource().GetNamespace() {
				byService[service] = withLink(byService[service], link)
			}
		}
	}
}

// withLink adds a link to a list. Of two links that differ only in their scheme, the one with HTTPS stays.
func withLink(links []sites.Address, link sites.Address) []sites.Address {
	i := slices.IndexFunc(links, func(other sites.Address) bool { return other.Text == link.Text })
	if i < 0 {
		return append(links, link)
	}
	if strings.HasPrefix(link.URL, "https:") {
		links[i] = link
	}
	return links
}

// isLinkable reports whether a browser that follows a link can match a route.
func isLinkable(r *wherryv1.Route) bool {
	needsMore := cmp.Or(r.GetMethod(), "GET") != "GET" || len(r.GetHeaders())+len(r.GetQueryParameters()) > 0
	return r.GetSource().GetKind() == "HTTPRoute" && !needsMore && !strings.HasPrefix(r.GetHost(), "*")
}

// routeSite returns the URL of a route. Without a host, a route is reached at its Gateway's address; the URL has no host if
// that is unknown. HTTPS is assumed if the user may not read the listener.
func routeSite(r *wherryv1.Route, gateways []*wherryv1.Gateway) url.URL {
	site := url.URL{Scheme: "https", Host: r.GetHost(), Path: sites.LiteralPrefix(r.GetPath())}
	if r.GetPort() == 0 {
		return site
	}
	for _, g := range gateways {
		if site.Host == "" && len(g.GetAddresses()) > 0 && proto.Equal(g.GetSource(), r.GetGateway()) {
			site.Host = g.GetAddresses()[0]
		}
	}
	if site.Host == "" {
		return site
	}
	usualPort := ":443"
	if r.GetProtocol() == wherryv1.RouteProtocol_ROUTE_PROTOCOL_HTTP {
		site.Scheme = "http"
		usualPort = ":80"
	}
	site.Host = strings.TrimSuffix(net.JoinHostPort(site.Host, strconv.Itoa(int(r.GetPort()))), usualPort)
	return site
}
