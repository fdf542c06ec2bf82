// Package traefik turns the labels that Traefik reads from Docker's containers into Ingresses. It fails closed: a router
// that cannot be served as written answers 503, since leaving it out could expose its paths through another router.
package traefik

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/cli/compose/keys"
)

// Container is a service of a Compose file.
type Container struct {
	Name   string
	Labels map[string]string
	// Ports has the exposed TCP ports. The lowest is the default.
	Ports []int32
	// Skipped means that the service does not run. Only its middlewares count.
	Skipped bool
	// Host is the service's full name in the cluster's DNS. Names has its names in its project, and SharedNames its names in the
	// networks that it shares with other projects, in lower case. All three are empty if the service does not run.
	Host               string
	Names, SharedNames []string
}

// Route is a router.
type Route struct {
	// Container has the router's labels.
	Container, Name string
	// Backend is the container that gets the requests, at Port. It is empty if the route answers 503.
	Backend string
	Port    int32
	// Users has the lines of an htpasswd file, if the route has basic authentication.
	Users []string
	// Foreign describes what the route uses outside its project.
	Foreign []string

	matches  []match
	priority int
	scheme   string
	// http and https say which of the two ports the router serves.
	http, https, redirect bool
	allow                 []string
	realm                 string
	auth                  forwardAuth
	// closed lists why the route answers 503.
	closed []string
}

func (r *Route) close(format string, args ...any) {
	if reason := fmt.Sprintf(format, args...); !slices.Contains(r.closed, reason) {
		r.closed = append(r.closed, reason)
	}
}

// protected reports whether the route refuses some requests.
func (r *Route) protected() bool {
	return len(r.closed)+len(r.allow)+len(r.Users) > 0 || r.auth.url != ""
}

// options has the labels of a router, service or middleware, by the rest of their keys in lower case.
type options map[string]string

// section returns the elements below a prefix such as "traefik.http.routers.", by name.
func section(labels map[string]string, prefix string) map[string]options {
	out := map[string]options{}
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if rest, ok := strings.CutPrefix(strings.ToLower(key), prefix); ok {
			name, option, _ := strings.Cut(rest, ".")
			if out[name] == nil {
				out[name] = options{}
			}
			out[name][option] = strings.TrimSpace(labels[key])
		}
	}
	return out
}

// list returns the items of an option, which may be written as "a,b" or with the keys KEY[0] and KEY[1], and removes them.
func (o options) list(key string) []string {
	var items []string
	for _, k := range slices.Sorted(maps.Keys(o)) {
		if k != key && !strings.HasPrefix(k, key+"[") {
			continue
		}
		for item := range strings.SplitSeq(o[k], ",") {
			if trimmed := strings.TrimSpace(item); trimmed != "" {
				items = append(items, trimmed)
			}
		}
		delete(o, k)
	}
	return items
}

// kind returns the type of a middleware, which must have an option.
func (o options) kind() string {
	kind, _, _ := strings.Cut(slices.Min(slices.Collect(maps.Keys(o))), ".")
	return kind
}

// take returns an option, and removes it.
func (o options) take(key string) string {
	value := o[key]
	delete(o, key)
	return value
}

// reader has what the routers of a project can refer to.
type reader struct {
	project string
	// middlewares has nil for a name with several different definitions.
	middlewares map[string]options
	// lenders has the projects that define the middlewares that this project lacks.
	lenders map[string]string
	// ownHosts and offeredHosts have values of Container.Host, and neighbours the hosts that have a name in shared networks.
	ownHosts, offeredHosts map[string]bool
	neighbours             map[string][]string
	enabled                []Container
	warnings               []keys.Finding
}

func (d *reader) warn(container, problem, remedy string) {
	d.warnings = append(d.warnings, keys.Finding{Service: container, Key: "labels", Problem: problem, Remedy: remedy})
}

// Routes returns the routes of a project's containers, and what the project offers to the others. Protected routes come first, so
// that they can be written first.
func Routes(project string, containers []Container, others []Offer) (routes []*Route, offer Offer, warnings []keys.Finding) {
	d := &reader{
		project:      project,
		middlewares:  map[string]options{},
		lenders:      map[string]string{},
		ownHosts:     map[string]bool{},
		offeredHosts: map[string]bool{},
		neighbours:   map[string][]string{},
	}
	offer = d.readDefinitions(containers)
	d.readOffers(append([]Offer{offer}, others...))
	for _, c := range containers {
		enable, set := section(c.Labels, "traefik.")["enable"]
		disabled := set && !isTrue(enable[""])
		if !c.Skipped && !disabled {
			d.enabled = append(d.enabled, c)
		}
	}
	for _, c := range d.enabled {
		routes = append(routes, d.readContainer(c)...)
	}
	d.dropForeignOutposts(routes)
	closeShadowed(routes)
	dropDuplicates(routes)
	routes = slices.DeleteFunc(routes, func(r *Route) bool { return len(r.matches) == 0 })
	slices.SortStableFunc(routes, func(a, b *Route) int { return trueFirst(a.protected(), b.protected()) })
	for _, r := range routes {
		if len(r.closed) > 0 {
			r.Backend = ""
			r.Users = nil
			r.Foreign = nil
			d.warn(r.Container, fmt.Sprintf("Traefik's router %s answers 503, because %s", r.Name, strings.Join(r.closed, ", and ")),
				"change the labels, or replace them by an Ingress of your own")
		}
	}
	return routes, offer, d.warnings
}

func isTrue(text string) bool {
	value, err := strconv.ParseBool(text)
	return err == nil && value
}

func (d *reader) readContainer(c Container) []*Route {
	all := section(c.Labels, "traefik.")
	if len(all["tcp"])+len(all["udp"]) > 0 {
		d.warn(c.Name, "Traefik's TCP and UDP routers are ignored", "publish the port with `ports`")
	}
	routers := section(c.Labels, "traefik.http.routers.")
	if len(routers) == 0 && len(all["tcp"])+len(all["udp"]) == 0 && len(all["enable"])+len(all["frontend"]) > 0 {
		d.warn(c.Name, "Traefik's labels name no router, so the service gets no Ingress", "add traefik.http.routers.NAME.rule")
	}
	var routes []*Route
	for _, name := range slices.Sorted(maps.Keys(routers)) {
		o := routers[name]
		r := &Route{Container: c.Name, Name: name}
		d.readRule(r, o.take("rule"), o.take("priority"))
		readEntryPoints(r, o)
		d.readService(r, c, strings.TrimSuffix(strings.ToLower(o.take("service")), "@docker"))
		budget := maxMiddlewares
		d.readMiddlewares(r, o.list("middlewares"), &budget)
		for _, option := range slices.Sorted(maps.Keys(o)) {
			if option != "rulesyntax" && !strings.HasPrefix(option, "observability.") {
				r.close("the option %s is not supported", option)
			}
		}
		routes = append(routes, r)
	}
	return routes
}

func (d *reader) readRule(r *Route, rule, priority string) {
	r.priority = len(rule)
	if n, err := strconv.Atoi(cmp.Or(priority, "0")); err != nil {
		r.close("its priority is no number")
	} else if n != 0 {
		r.priority = n
	}
	if rule == "" {
		d.warn(r.Container, fmt.Sprintf("Traefik's router %s has no rule, so it gets no Ingress", r.Name), "add a rule with Host")
		return
	}
	matches, err := parseRule(rule)
	if err != nil {
		matches = []match{{path: "/", unsupported: "a syntax error (" + err.Error() + ")"}}
	}
	for _, m := range matches {
		if m.host != "" && !IsHostName(m.host) {
			d.warn(r.Container, fmt.Sprintf("Traefik's router %s does not serve %q, which is no host name", r.Name, m.host), "correct it")
			continue
		}
		if m.isForOutpost() && !m.served() {
			d.warnOfOutpost(r)
			continue
		}
		if m.unsupported != "" {
			r.close("its rule has %s", m.unsupported)
		}
		if m.unsupported != "" && m.host == "" {
			d.warn(r.Container, fmt.Sprintf("Traefik's router %s is not served for all hosts, because its rule has %s",
				r.Name, m.unsupported), "name each host with Host")
		}
		r.matches = append(r.matches, m)
	}
}

// IsHostName reports whether a text is a DNS name, and no IPv4 address.
func IsHostName(text string) bool {
	return len(validation.IsDNS1123Subdomain(text)) == 0 && strings.Trim(text, "0123456789.") != ""
}

// readEntryPoints accepts the usual names of the ports 80 and 443. Any other entry point may be a private port.
func readEntryPoints(r *Route, o options) {
	points := o.list("entrypoints")
	has := func(names ...string) bool {
		return slices.ContainsFunc(points, func(p string) bool { return slices.Contains(names, strings.ToLower(p)) })
	}
	r.http = len(points) == 0 || has("web", "http")
	r.https = has("websecure", "https")
	if !r.http && !r.https {
		r.close("the entry point %s may be a private port", points[0])
	}
	tls := isTrue(o.take("tls"))
	for option, value := range o {
		choosesCertificate := option == "tls.certresolver" || strings.HasPrefix(option, "tls.domains")
		usesDefaults := option == "tls.options" && value == "default" // other options may demand a client certificate
		if choosesCertificate || usesDefaults {
			tls = true
			delete(o, option)
		}
	}
	if tls {
		r.http = false
		r.https = true
	}
}

// readService finds the router's backend. Without a name, that is the only service of the router's container.
func (d *reader) readService(r *Route, own Container, name string) {
	const prefix = "traefik.http.services."
	services := section(own.Labels, prefix)
	if name == "" && len(services) > 1 {
		r.close("it names none of its container's services")
		return
	}
	if name == "" && len(services) == 1 {
		name = slices.Collect(maps.Keys(services))[0]
	}
	implicitName := strings.ReplaceAll(strings.ToLower(own.Name+"-"+d.project), "_", "-")
	if len(services) == 0 && (name == "" || name == implicitName) {
		d.readBackend(r, own, options{})
		return
	}
	for _, c := range slices.Concat([]Container{own}, d.enabled) {
		if o, ok := section(c.Labels, prefix)[name]; ok {
			d.readBackend(r, c, o)
			return
		}
	}
	r.close("the labels do not define its service %s", name)
}

func (d *reader) readBackend(r *Route, c Container, o options) {
	r.Backend = c.Name
	r.scheme = strings.ToLower(o.take("loadbalancer.server.scheme"))
	if !slices.Contains([]string{"", "http", "https", "h2c"}, r.scheme) {
		r.close("the scheme %s is not supported", r.scheme)
	}
	text := o.take("loadbalancer.server.port")
	port, err := strconv.ParseUint(text, 10, 16)
	switch {
	case text == "" && len(c.Ports) > 0:
		r.Port = slices.Min(c.Ports)
	case err != nil || port == 0:
		r.close("no valid label loadbalancer.server.port names its port")
	default:
		r.Port = int32(port)
	}
	for _, option := range slices.Sorted(maps.Keys(o)) {
		switch {
		case option == "loadbalancer.passhostheader" && isTrue(o[option]):
		case strings.HasPrefix(option, "loadbalancer.") && !strings.HasPrefix(option, "loadbalancer.server."):
			d.warn(c.Name, "Traefik's option "+option+" is ignored", "")
		default:
			r.close("the option %s of its service is not supported", option)
		}
	}
}
