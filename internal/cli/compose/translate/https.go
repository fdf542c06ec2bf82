package translate

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/wherry-project/wherry/internal/cli/compose/traefik"
)

// httpsKey gives a service names with HTTPS. Docker ignores the keys that begin with "x-".
const httpsKey = "x-wherry-https"

// site is an entry of httpsKey: NAME[:PORT[/https]].
type site struct {
	host string
	// port is the container's, or 0. tls means that the port speaks HTTPS.
	port int32
	tls  bool
}

// parseSite reports whether an entry is valid.
func parseSite(entry any) (site, bool) {
	text, _ := entry.(string)
	host, rest, hasPort := strings.Cut(strings.ToLower(text), ":")
	number, tls := strings.CutSuffix(rest, "/https")
	port, err := strconv.ParseUint(number, 10, 16)
	if hasPort && (err != nil || port == 0) {
		return site{}, false
	}
	return site{host: host, port: int32(port), tls: tls}, traefik.IsHostName(host) && strings.Contains(host, ".")
}

// appendHTTPSRoutes adds a route for each name in a service's httpsKey.
func (t *translation) appendHTTPSRoutes(routes []*traefik.Route, s types.ServiceConfig) []*traefik.Route {
	value, set := s.Extensions[httpsKey]
	entries, isList := value.([]any)
	if set && !isList {
		entries = []any{value}
	}
	r := t.about(s.Name)
	for _, key := range sortedKeys(s.Extensions) {
		if strings.HasPrefix(key, "x-wherry") && key != httpsKey {
			r.warn(key, "Wherry has no such key", "write "+httpsKey)
		}
	}
	for _, entry := range entries {
		site, ok := parseSite(entry)
		if !ok {
			r.refuse(httpsKey, fmt.Sprintf("%q is not NAME or NAME:PORT", fmt.Sprint(entry)),
				"write a full name without https://, such as wiki.home.arpa or wiki.home.arpa:3000")
			continue
		}
		// A second route could lead around the protections of the first.
		if i := slices.IndexFunc(routes, func(other *traefik.Route) bool { return other.HasHost(site.host) }); i >= 0 {
			r.refuse(httpsKey, fmt.Sprintf("the service %s has the name %s already", routes[i].Container, site.host),
				"choose another name, or remove that entry or Traefik's router")
			continue
		}
		if port, ok := t.sitePort(s, site); ok {
			routes = append(routes, traefik.HTTPSRoute(s.Name, site.host, port, site.tls || port == 443))
		}
	}
	return routes
}

// sitePort returns the port that gets a site's requests, and reports whether it is known. It does not guess among several ports,
// because one of them may be for administrators only.
func (t *translation) sitePort(s types.ServiceConfig, site site) (int32, bool) {
	ports := slices.Compact(slices.Sorted(slices.Values(t.exposedPorts(s))))
	_, hasImage := t.opts.Images[ImageName(t.project.Name, s)]
	r := t.about(s.Name)
	remedy := "name the container's port, as in " + site.host + ":PORT"
	switch {
	case site.port != 0:
		published := func(p types.ServicePortConfig) bool { return p.Published == strconv.Itoa(int(site.port)) }
		if i := slices.IndexFunc(s.Ports, published); i >= 0 && !slices.Contains(ports, site.port) {
			r.warn(httpsKey, fmt.Sprintf("%d is the port on the machine, and the container's is %d", site.port, s.Ports[i].Target), remedy)
		}
		return site.port, true
	case len(ports) == 1:
		return ports[0], true
	case slices.Contains(ports, 80):
		return 80, true
	case !hasImage:
		r.warn(httpsKey, site.host+" is left out, because the ports of the image are unknown", remedy)
	case len(ports) == 0:
		r.refuse(httpsKey, "neither the service nor its image names a port", remedy)
	default:
		r.refuse(httpsKey, fmt.Sprintf("the service has several ports: %s", strings.Trim(fmt.Sprint(ports), "[]")), remedy)
	}
	return 0, false
}
