package traefik

import (
	"maps"
	"net"
	"slices"
	"strings"
)

// Offer is what the routers of other projects can use of a project. One Traefik reads the labels of all projects, so a
// middleware is usually defined only once.
type Offer struct {
	// Project is set by the reader, so that no offer can pose as another project's.
	Project string `json:"-"`
	// Middlewares has the options of each middleware, or nil for a middleware that other projects cannot use.
	Middlewares map[string]options `json:"middlewares,omitempty"`
	// Names has the names of the services in shared networks, by Container.Host.
	Names map[string][]string `json:"names,omitempty"`
	// AuthPorts has the ports that the project's middlewares ask, by Container.Host.
	AuthPorts map[string][]string `json:"authPorts,omitempty"`
}

// IsEmpty reports whether the project has nothing for other projects.
func (o Offer) IsEmpty() bool { return len(o.Middlewares)+len(o.Names) == 0 }

// define adds a middleware to a table. A name with several different definitions gets nil.
func define(table map[string]options, name string, o options) {
	if strings.Contains(name, "@") { // a label must not stand in for a protection from Traefik's files
		return
	}
	if other, defined := table[name]; defined && !maps.Equal(o, other) {
		o = nil
	}
	table[name] = o
}

// readDefinitions reads the project's own middlewares, and returns its offer.
func (d *reader) readDefinitions(containers []Container) Offer {
	offer := Offer{Middlewares: map[string]options{}, Names: map[string][]string{}, AuthPorts: map[string][]string{}}
	for _, c := range containers {
		d.ownHosts[c.Host] = true
		if len(c.SharedNames) > 0 {
			offer.Names[c.Host] = append(offer.Names[c.Host], c.SharedNames...)
		}
		for name, o := range section(c.Labels, "traefik.http.middlewares.") {
			define(d.middlewares, name, o)
		}
	}
	withoutSecrets := []string{"forwardauth", "chain", "redirectscheme", "ipallowlist", "ipwhitelist", "compress"}
	for _, name := range slices.Sorted(maps.Keys(d.middlewares)) {
		o := d.middlewares[name]
		offer.bind(o, containers)
		if o != nil && !slices.Contains(withoutSecrets, o.kind()) {
			o = nil
		}
		offer.Middlewares[name] = o
	}
	return offer
}

// bind makes a middleware that asks one of the project's services mean that service in every project.
func (o Offer) bind(middleware options, containers []Container) {
	u, err := parseAuthAddress(middleware[authAddress])
	if err != nil {
		return // readForwardAuth reports it
	}
	i := slices.IndexFunc(containers, func(c Container) bool { return slices.Contains(c.Names, u.Hostname()) })
	if i < 0 {
		return
	}
	host := containers[i].Host
	u.Host = net.JoinHostPort(host, u.Port())
	middleware[authAddress] = u.String()
	if !slices.Contains(o.AuthPorts[host], u.Port()) {
		o.AuthPorts[host] = append(o.AuthPorts[host], u.Port())
	}
}

// readOffers adds what projects offer. The project's own middlewares come first, so that no other project can replace them.
func (d *reader) readOffers(offers []Offer) {
	all := map[string]options{}
	for _, offer := range offers {
		for name, o := range offer.Middlewares {
			define(all, name, o)
			if _, own := d.middlewares[name]; !own {
				d.lenders[name] = offer.Project
			}
		}
		for host := range offer.AuthPorts {
			d.offeredHosts[host] = true
		}
		for _, host := range slices.Sorted(maps.Keys(offer.Names)) {
			for _, name := range slices.Compact(slices.Sorted(slices.Values(offer.Names[host]))) {
				d.neighbours[name] = append(d.neighbours[name], host)
			}
		}
	}
	maps.Copy(all, d.middlewares)
	d.middlewares = all
}
