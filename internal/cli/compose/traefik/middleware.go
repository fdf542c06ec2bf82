package traefik

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// maxMiddlewares limits the middlewares of a router, including the members of chains, which may form a loop.
const maxMiddlewares = 64

func (d *reader) readMiddlewares(r *Route, list []string, budget *int) {
	for _, name := range list {
		if *budget == 0 {
			r.close("it has more than %d middlewares", maxMiddlewares)
			return
		}
		*budget--
		key := strings.TrimSuffix(strings.ToLower(name), "@docker")
		definition, defined := d.middlewares[key]
		if !defined {
			r.close("no label defines the middleware %s (if another project does, start it, and repeat this command)", name)
			continue
		}
		if definition == nil {
			r.close("the middleware %s has several definitions, or is private to another project (define it once in this project)", name)
			continue
		}
		if lender, borrowed := d.lenders[key]; borrowed {
			r.Foreign = append(r.Foreign, fmt.Sprintf("the middleware %q of project %q", key, lender))
		}
		o := maps.Clone(definition)
		chain := o.list("chain.middlewares")
		d.readMiddlewares(r, chain, budget)
		if len(chain) > 0 && len(o) == 0 {
			continue
		}
		if supported := len(o) > 0 && d.readMiddleware(r, o); !supported || len(o) > 0 {
			r.close("the middleware %s is not supported as it is written", name)
		}
	}
}

// readMiddleware applies the options that it knows and removes them. It reports whether their values are supported.
func (d *reader) readMiddleware(r *Route, o options) bool {
	switch kind := o.kind(); kind {
	case "forwardauth":
		return d.readForwardAuth(r, o)
	case "redirectscheme":
		r.redirect = true
		delete(o, kind+".permanent")
		port := o.take(kind + ".port")
		return o.take(kind+".scheme") == "https" && (port == "" || port == "443")
	case "ipallowlist", "ipwhitelist":
		first := r.allow == nil
		r.allow = o.list(kind + ".sourcerange")
		return first && len(r.allow) > 0 && !slices.ContainsFunc(r.allow, isNoNetwork)
	case "basicauth":
		first := r.Users == nil
		r.Users = o.list(kind + ".users")
		r.realm = o.take(kind + ".realm")
		delete(o, kind+".removeheader")
		return first && len(r.Users) > 0 && !slices.ContainsFunc(r.Users, isNoUser)
	case "compress": // changes nothing that a client may do
		maps.DeleteFunc(o, func(option, _ string) bool { return option == kind || strings.HasPrefix(option, kind+".") })
		return true
	}
	return false
}

func isNoNetwork(text string) bool {
	_, prefixErr := netip.ParsePrefix(text)
	_, addrErr := netip.ParseAddr(text)
	return prefixErr != nil && addrErr != nil
}

func isNoUser(line string) bool {
	name, hash, _ := strings.Cut(line, ":")
	return name == "" || hash == "" || strings.ContainsAny(line, "\r\n")
}
