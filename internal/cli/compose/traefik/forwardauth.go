package traefik

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

const authAddress = "forwardauth.address"

// forwardAuth is the server that is asked about each request. The zero value means that no server is asked.
type forwardAuth struct {
	url string
	// headers lists the headers of the answer that the backend gets, separated by commas.
	headers string
}

// readForwardAuth applies the options that it knows and removes them. It reports whether their values are supported.
func (d *reader) readForwardAuth(r *Route, o options) bool {
	if r.auth.url != "" {
		return false
	}
	// The setting ingress-trusted-proxies says whose headers are believed. The ingress reads no body of an answer, leaves its
	// Location as it is, and passes on all its cookies.
	for _, option := range []string{"trustforwardheader", "maxresponsebodysize", "preservelocationheader", "addauthcookiestoresponse"} {
		_ = o.list("forwardauth." + option) // only removes the option
	}
	headers := o.list("forwardauth.authresponseheaders")
	unverified := isTrue(o.take("forwardauth.tls.insecureskipverify"))
	u, err := parseAuthAddress(o.take(authAddress))
	if err == nil {
		err = d.locate(u)
	}
	switch {
	case err != nil:
		r.close("its %s %v", authAddress, err)
	case u.Scheme == "https" && !unverified:
		r.close("its %s has https, and the ingress would not verify the certificate (write http://SERVICE:PORT)", authAddress)
	default:
		r.auth = forwardAuth{url: u.String(), headers: strings.Join(headers, ",")}
		if !d.ownHosts[u.Hostname()] {
			r.Foreign = append(r.Foreign, fmt.Sprintf("requests to the authentication server %q", r.auth.url))
		}
	}
	return true
}

// parseAuthAddress returns a URL with an explicit port, and its host in lower case.
func parseAuthAddress(text string) (*url.URL, error) {
	invalid := errors.New("is no URL such as http://SERVICE:PORT/PATH")
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.User != nil || strings.Contains(text, "$") { // $ would begin a variable of the ingress
		return nil, invalid
	}
	standard, isWeb := map[string]string{"http": "80", "https": "443"}[u.Scheme]
	port, err := strconv.ParseUint(cmp.Or(u.Port(), standard), 10, 16)
	if err != nil || port == 0 || !isWeb {
		return nil, invalid
	}
	u.Host = net.JoinHostPort(strings.ToLower(u.Hostname()), strconv.FormatUint(port, 10))
	return u, nil
}

// locate replaces the name of another project's service by its name in the cluster. It fails unless the ingress would reach the
// same server as Traefik.
func (d *reader) locate(u *url.URL) error {
	name := u.Hostname()
	address, err := netip.ParseAddr(name)
	switch {
	case d.ownHosts[name] || d.offeredHosts[name]:
		return nil
	case address.IsLoopback() || name == "localhost" || strings.HasSuffix(name, ".docker.internal"):
		return fmt.Errorf("names %s, which the ingress cannot reach (name the service)", name)
	case err != nil && !strings.Contains(name, "."): // neither an address nor a full name
		return d.locateNeighbour(u)
	case u.Port() == "80" || u.Port() == "443":
		// The ingress would replace X-Forwarded-Host, and the server would judge a request for its own login page.
		return fmt.Errorf("names %s, which may lead through the ingress again (name the service and its port)", name)
	default:
		return nil
	}
}

// locateNeighbour is locate for a bare name, which exactly one service in the shared networks must have.
func (d *reader) locateNeighbour(u *url.URL) error {
	name := u.Hostname()
	switch hosts := d.neighbours[name]; len(hosts) {
	case 0:
		return fmt.Errorf("names %s, which is no service of this project or of a shared network (start its project first)", name)
	case 1:
		u.Host = net.JoinHostPort(hosts[0], u.Port())
		return nil
	default:
		return fmt.Errorf("names %s, which may be any of %s (name its container)", name, strings.Join(hosts, " "))
	}
}

// outpostPath is where authentik's guide routes a part of each application's host to authentik.
const outpostPath = "/outpost.goauthentik.io"

// isForOutpost reports whether a match takes only authentik's path.
func (m match) isForOutpost() bool { return strings.TrimSuffix(m.path, "/") == outpostPath }

// dropForeignOutposts leaves out authentik's path on the hosts of other projects. A host belongs to one project, so the path would
// take the host from its application. authentik also completes a login when it is asked about the request.
func (d *reader) dropForeignOutposts(routes []*Route) {
	own := map[string]bool{"": true}
	for _, r := range routes {
		for _, m := range r.matches {
			own[m.host] = own[m.host] || !m.isForOutpost()
		}
	}
	isForeign := func(m match) bool { return !own[m.host] }
	for _, r := range routes {
		if slices.ContainsFunc(r.matches, isForeign) {
			r.matches = slices.DeleteFunc(r.matches, isForeign)
			d.warnOfOutpost(r)
		}
	}
}

func (d *reader) warnOfOutpost(r *Route) {
	d.warn(r.Container, fmt.Sprintf("Traefik's router %s serves %s only for this project's hosts, and only with Host", r.Name, outpostPath),
		"authentication needs no such router; sign out on authentik's own page")
}
