package proxy

import (
	"cmp"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/ingress/proxy/urlpath"
)

// request is a client's request, and what was found out about its sender and its target.
type request struct {
	in    *http.Request
	start time.Time

	client       netip.Addr
	fromProxy    bool // the peer is a trusted proxy
	forwardedFor string
	scheme       string

	host, port string // the port is empty unless the client named it
	path       urlpath.Path
}

// identifyClient finds the client's address and scheme. Behind trusted proxies, the client is the last address in
// X-Forwarded-For that is not trusted: the client itself may have written the addresses before it.
func (q *request) identifyClient(trusted []netip.Prefix, overTLS bool) {
	q.client = parseAddress(q.in.RemoteAddr)
	q.scheme = "http"
	if overTLS {
		q.scheme = "https"
	}
	q.forwardedFor = q.client.String()
	q.fromProxy = contains(trusted, q.client)
	if !q.fromProxy {
		return
	}
	if scheme := strings.ToLower(q.in.Header.Get("X-Forwarded-Proto")); scheme == "http" || scheme == "https" {
		q.scheme = scheme
	}
	list := strings.Join(q.in.Header["X-Forwarded-For"], ",")
	hops := []string{q.forwardedFor}
	for list != "" && contains(trusted, q.client) {
		comma := strings.LastIndexByte(list, ',')
		q.client = parseAddress(strings.TrimSpace(list[comma+1:]))
		list = list[:max(comma, 0)]
		hops = append(hops, q.client.String())
	}
	slices.Reverse(hops)
	q.forwardedFor = strings.Join(hops, ", ")
}

// rawPath returns the path as it was sent.
func (q *request) rawPath() string {
	if raw := q.in.URL.RawPath; raw != "" {
		return raw
	}
	return cmp.Or(q.in.URL.EscapedPath(), "/")
}

func (q *request) parseTarget() (err error) {
	u := q.in.URL
	// HTTP/2 can carry a space in the query, which would split the request line of HTTP/1.
	if u.Opaque != "" || strings.ContainsAny(u.RawQuery, " #") || !isWord(q.in.Method) {
		return errors.New("malformed request line")
	}
	if q.host, q.port, err = parseHost(q.in.Host); err != nil {
		return err
	}
	q.path, err = urlpath.Parse(q.rawPath())
	return err
}

var errHost = errors.New("malformed host")

// parseHost returns the name in lower case and without a final dot, and the port. HTTP/1.0 may send no host.
func parseHost(authority string) (name, port string, err error) {
	name = authority
	if colon := strings.LastIndexByte(name, ':'); colon > strings.LastIndexByte(name, ']') {
		name = authority[:colon]
		port = authority[colon+1:]
		if _, err := strconv.ParseUint(cmp.Or(port, "0"), 10, 16); err != nil {
			return "", "", errHost
		}
	}
	if strings.HasPrefix(name, "[") && strings.HasSuffix(name, "]") {
		if ip, err := netip.ParseAddr(name[1 : len(name)-1]); err != nil || !ip.Is6() || ip.Zone() != "" {
			return "", "", errHost
		}
	} else if authority != "" {
		name = strings.TrimSuffix(name, ".")
		for label := range strings.SplitSeq(name, ".") {
			if !isWord(label) {
				return "", "", errHost
			}
		}
	}
	return strings.ToLower(name), port, nil
}

// isWord reports whether text consists of one or more letters, digits, hyphens and underscores.
func isWord(text string) bool {
	return text != "" && !strings.ContainsFunc(text, func(c rune) bool { return !isAlphanumeric(c) && c != '-' && c != '_' })
}

func isAlphanumeric(c rune) bool {
	lower := 'a' <= c && c <= 'z'
	upper := 'A' <= c && c <= 'Z'
	digit := '0' <= c && c <= '9'
	return lower || upper || digit
}

func (q *request) authority() string {
	if q.port == "" {
		return q.host
	}
	return q.host + ":" + q.port
}

// requestURI returns the normalised path and the query.
func (q *request) requestURI() string { return q.withQuery(q.path.Escaped) }

func (q *request) withQuery(path string) string {
	if q.in.URL.RawQuery == "" {
		return path
	}
	return path + "?" + q.in.URL.RawQuery
}

// isChallenge reports whether a request can be nothing but one of ACME's HTTP-01 (RFC 8555, section 8.3).
func (q *request) isChallenge() bool {
	token, found := strings.CutPrefix(q.path.Decoded, "/.well-known/acme-challenge/")
	plainGet := q.in.Method == http.MethodGet && q.in.URL.RawQuery == "" && !q.isUpgrade()
	return found && plainGet && !strings.ContainsAny(token, "/.;") && !q.path.Irregular()
}

// isUpgrade reports whether the client asks for a protocol, such as WebSocket, to which the endpoint may switch.
func (q *request) isUpgrade() bool {
	protocol := q.in.Header.Get("Upgrade")
	return protocol != "" && mayUpgrade(protocol)
}
