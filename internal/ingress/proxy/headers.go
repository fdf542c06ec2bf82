package proxy

import (
	"cmp"
	"iter"
	"net/http"
	"net/netip"
	"net/textproto"
	"strings"
)

// parseAddress parses an address with or without a port. Anything else gives 0.0.0.0, which passes no allow list.
func parseAddress(text string) netip.Addr {
	if a, err := netip.ParseAddrPort(text); err == nil {
		return a.Addr().Unmap().WithZone("")
	}
	if ip, err := netip.ParseAddr(text); err == nil {
		return ip.Unmap().WithZone("")
	}
	return netip.IPv4Unspecified()
}

// hasPrefix reports whether a header's name begins with prefix in the eyes of CGI and its heirs, which ignore case and take
// all punctuation for the same.
func hasPrefix(name, prefix string) bool {
	if len(name) < len(prefix) {
		return false
	}
	for i := range len(prefix) {
		a := rune(name[i])
		b := rune(prefix[i])
		alphanumeric := isAlphanumeric(a)
		if alphanumeric != isAlphanumeric(b) {
			return false
		}
		if alphanumeric && a|0x20 != b|0x20 { // in lower case
			return false
		}
	}
	return true
}

func sameName(a, b string) bool { return len(a) == len(b) && hasPrefix(a, b) }

// normaliseHTTP2 gives the header of an HTTP/2 request the form that net/http gives that of an HTTP/1 request. Otherwise a backend
// could get another request than the routes have seen.
func normaliseHTTP2(h http.Header) {
	delete(h, "Host") // it can differ from :authority, which chooses the route
	for _, values := range h {
		for i, value := range values {
			values[i] = textproto.TrimString(value) // as on the way to an HTTP/1 backend
		}
	}
}

// hopByHop has the headers that concern only the connection to the proxy.
var hopByHop = []string{"Connection", "Upgrade", "Keep-Alive", "Te", "Expect", "Proxy-Authorization", "Proxy-Connection"}

// connectionNames yields the names in the header Connection exactly as ReverseProxy reads them, which trims only ASCII space.
func connectionNames(h http.Header) iter.Seq[string] {
	return func(yield func(string) bool) {
		for name := range strings.SplitSeq(strings.Join(h["Connection"], ","), ",") {
			if !yield(textproto.TrimString(name)) {
				return
			}
		}
	}
}

// isForwarding reports whether backends take a header for a proxy's statement about the request.
func isForwarding(name string) bool {
	return hasPrefix(name, "X-Forwarded") || hasPrefix(name, "X-Original-") ||
		sameName(name, "Forwarded") || sameName(name, "X-Real-Ip") || sameName(name, "X-Scheme") || sameName(name, "X-Rewrite-Url")
}

// setForwarding replaces the forwarding headers of an outgoing request. With passOn, the peer's headers take precedence,
// except those with the client's address and scheme, which identifyClient has evaluated.
func (s *selection) setForwarding(h http.Header, passOn bool) {
	for name := range h {
		if isForwarding(name) || name == "Proxy" { // CGI would turn Proxy into the variable HTTP_PROXY
			delete(h, name)
		}
	}
	port := cmp.Or(s.req.port, defaultPort(s.req.scheme))
	if s.onListener {
		port = s.listenerPort()
	}
	client, _, _ := strings.Cut(s.req.forwardedFor, ",")
	values := []string{s.req.authority(), port, s.req.forwardedFor, client, s.req.scheme} // one allocation for all
	h["X-Forwarded-Host"] = values[0:1:1]
	h["X-Forwarded-Port"] = values[1:2:2]
	if passOn {
		for name, sent := range s.req.in.Header {
			if isForwarding(name) && isWord(name) && !strings.Contains(name, "_") {
				h[name] = sent
			}
		}
	}
	h["X-Forwarded-For"] = values[2:3:3]
	h["X-Real-Ip"] = values[3:4:4]
	h["X-Forwarded-Proto"] = values[4:5:5]
	h["X-Forwarded-Scheme"] = values[4:5:5]
	h["X-Scheme"] = values[4:5:5]
}

// mayUpgrade reports whether a client may switch to a protocol. After a switch to another version of HTTP or to TLS, it
// could send the backend requests that no route has checked.
func mayUpgrade(protocol string) bool {
	protocol = strings.ToLower(protocol)
	for _, refused := range []string{"h2", "http", "tls", ","} {
		if strings.Contains(protocol, refused) {
			return false
		}
	}
	return true
}
