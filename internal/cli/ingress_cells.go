package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// unreadableCell stands for a detail of a route that the user may not read.
const unreadableCell = "?"

func routeURL(r *wherryv1.Route) string {
	host := cmp.Or(r.GetHost(), "*")
	withPort := fmt.Sprintf("%s:%d", host, r.GetPort())
	switch r.GetProtocol() {
	case wherryv1.RouteProtocol_ROUTE_PROTOCOL_HTTP:
		host = "http://" + strings.TrimSuffix(withPort, ":80")
	case wherryv1.RouteProtocol_ROUTE_PROTOCOL_HTTPS:
		host = "https://" + strings.TrimSuffix(withPort, ":443")
	case wherryv1.RouteProtocol_ROUTE_PROTOCOL_TLS, wherryv1.RouteProtocol_ROUTE_PROTOCOL_TLS_PASSTHROUGH:
		host = "tls://" + withPort
	case wherryv1.RouteProtocol_ROUTE_PROTOCOL_TCP:
		host = "tcp://" + withPort
	case wherryv1.RouteProtocol_ROUTE_PROTOCOL_UNSPECIFIED:
	}
	return host + routePath(r) + routeConditions(r)
}

func routePath(r *wherryv1.Route) string {
	text := strconv.Quote(r.GetPath()) // shows tabs and line breaks
	text = text[1 : len(text)-1]
	switch r.GetPathMatch() {
	case wherryv1.PathMatch_PATH_MATCH_EXACT:
		return text + " (exact)"
	case wherryv1.PathMatch_PATH_MATCH_REGULAR_EXPRESSION:
		return strings.ReplaceAll(text, `\\`, `\`) + " (regexp)"
	case wherryv1.PathMatch_PATH_MATCH_DEFAULT:
		return " (default)"
	default:
		return text
	}
}

// routeConditions names what a request needs besides its path.
func routeConditions(r *wherryv1.Route) string {
	var parts []string
	if r.GetMethod() != "" {
		parts = append(parts, r.GetMethod())
	}
	for _, name := range r.GetHeaders() {
		parts = append(parts, "header "+name)
	}
	for _, name := range r.GetQueryParameters() {
		parts = append(parts, "query "+name)
	}
	if len(parts) == 0 {
		return ""
	}
	return " (" + strings.Join(parts, ", ") + ")"
}

// routeTargets returns where a route's requests go, and the numbers of ready endpoints or the way in which it fails.
func routeTargets(r *wherryv1.Route) (backends, ready string) {
	names, counts := routeShares(r)
	backends = cmp.Or(strings.Join(names, ", "), "-")
	ready = strings.Join(counts, ", ")
	switch fault := r.GetFault(); {
	case fault == wherryv1.RouteFault_ROUTE_FAULT_UNAVAILABLE:
		return backends, routeRefusal(r, "503") + ", see below"
	case fault == wherryv1.RouteFault_ROUTE_FAULT_INVALID:
		return backends, routeRefusal(r, "500") + ", see below"
	case r.GetRedirect() != nil:
		backends = redirectText(r.GetRedirect())
		ready = "-"
	case len(names) == 0:
		ready = routeRefusal(r, "500")
	case slices.ContainsFunc(r.GetBackends(), (*wherryv1.RouteBackend).GetInvalid):
		ready += ", see below"
	}
	if r.GetFault() == wherryv1.RouteFault_ROUTE_FAULT_LISTENER_DOWN {
		ready = "its listener is down"
	}
	return backends, ready
}

// routeShares returns each backend with its share, and its number of ready endpoints.
func routeShares(r *wherryv1.Route) (names, counts []string) {
	total := 0.0
	for _, b := range r.GetBackends() {
		total += float64(b.GetWeight())
	}
	for _, b := range r.GetBackends() {
		name := backendText(b, r.GetSource())
		if len(r.GetBackends()) > 1 {
			name += fmt.Sprintf(" %.4g%%", 100*float64(b.GetWeight())/total)
		}
		count := readyEndpointsText(b)
		if b.GetInvalid() {
			count = routeRefusal(r, "500")
		}
		names = append(names, name)
		counts = append(counts, count)
	}
	return names, counts
}

// routeRefusal returns an HTTP status, or what a route without HTTP does instead.
func routeRefusal(r *wherryv1.Route, status string) string {
	if kind := r.GetSource().GetKind(); kind == "TCPRoute" || kind == "TLSRoute" {
		return "closed"
	}
	return status
}

// backendText omits the namespace if it is that of the object that names the backend.
func backendText(b *wherryv1.RouteBackend, source *wherryv1.Subject) string {
	service := b.GetService()
	if service == nil {
		return "-"
	}
	text := service.GetName() + ":" + cmp.Or(b.GetNamedPort(), strconv.Itoa(int(b.GetPort())))
	if service.GetNamespace() != source.GetNamespace() {
		return service.GetNamespace() + "/" + text
	}
	return text
}

func readyEndpointsText(b *wherryv1.RouteBackend) string {
	if b == nil || b.ReadyEndpointCount == nil {
		return unreadableCell
	}
	return strconv.Itoa(int(b.GetReadyEndpointCount()))
}

// redirectText shows the parts of the URL that a redirect replaces.
func redirectText(r *wherryv1.RouteRedirect) string {
	target := r.GetHost()
	if r.GetScheme() != "" {
		target = r.GetScheme() + "://" + target
	}
	if r.GetPort() != 0 {
		target += ":" + strconv.Itoa(int(r.GetPort()))
	}
	target = strings.TrimSuffix(target+r.GetPath(), "://")
	return fmt.Sprintf("%d to %s", r.GetStatusCode(), cmp.Or(r.GetUri(), target, "the same URL"))
}

func canaryText(c *wherryv1.RouteCanary) string {
	if c == nil {
		return "-"
	}
	share := fmt.Sprintf("%.4g%%", 100*float64(c.GetBackend().GetWeight())/float64(c.GetTotalWeight()))
	if c.GetHeader() != "" {
		share += ", header " + c.GetHeader()
	}
	if c.GetCookie() != "" {
		share += ", cookie " + c.GetCookie()
	}
	if len(c.GetSourceRanges()) > 0 {
		share += ", source range"
	}
	return fmt.Sprintf("%s to %s (%s ready)", share, backendText(c.GetBackend(), c.GetSource()), readyEndpointsText(c.GetBackend()))
}

func routeCertificate(r *wherryv1.Route) string {
	if r.GetProtocol() == wherryv1.RouteProtocol_ROUTE_PROTOCOL_UNSPECIFIED {
		return unreadableCell
	}
	switch c := r.GetCertificate(); c.GetSource() {
	case wherryv1.CertificateSource_CERTIFICATE_SOURCE_SELF_SIGNED:
		return "self-signed"
	case wherryv1.CertificateSource_CERTIFICATE_SOURCE_SECRET:
		return strings.TrimSpace("Secret "+c.GetSecret().GetName()) + cmp.Or(validity(c), ", not readable")
	case wherryv1.CertificateSource_CERTIFICATE_SOURCE_INGRESS_CA:
		return "ingress CA"
	case wherryv1.CertificateSource_CERTIFICATE_SOURCE_ACME:
		return "ACME" + validity(c)
	default:
		return "-"
	}
}

func validity(c *wherryv1.RouteCertificate) string {
	switch end := c.GetExpireTime().AsTime(); {
	case c.GetPending():
		return ", not issued yet"
	case c.GetExpireTime() == nil:
		return ""
	case end.Before(time.Now()):
		return ", EXPIRED " + end.Format(time.DateOnly)
	default:
		return ", until " + end.Format(time.DateOnly)
	}
}
