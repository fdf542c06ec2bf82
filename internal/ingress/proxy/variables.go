package proxy

import (
	"fmt"
	"net/url"
	"strings"

	"github.com/wherry-project/wherry/internal/ingress/proxy/urlpath"
)

// expand replaces routing.Variables in a URL, and $1 to $9 unless groups is nil.
// Within the URL's own host, the variables that name a host stand for host, which must not be empty then, and other
// values that a client chooses are errors.
func (q *request) expand(template, host string, groups []string) (string, error) {
	var out strings.Builder
	for {
		before, rest, found := strings.Cut(template, "$")
		out.WriteString(before)
		if out.Len() > urlpath.MaxExpanded {
			return "", urlpath.ErrTooLong
		}
		if !found {
			return out.String(), nil
		}
		if groups != nil && startsWithGroupNumber(rest) {
			value, err := group(groups, int(rest[0]-'0'), out.String())
			if err != nil {
				return "", err
			}
			out.WriteString(value)
			template = rest[1:]
			continue
		}
		var name string
		name, template = cutVariable(rest)
		value, known := q.variable(name)
		if !known {
			value = "$" + rest[:len(rest)-len(template)]
		} else if name != "scheme" && name != "request_uri" && endsInAuthority(out.String()) {
			if !strings.HasSuffix(name, "host") || host == "" {
				return "", fmt.Errorf("$%s would let the client choose the host of the URL; write the host out", name)
			}
			if name != "host" {
				value = host
			}
		}
		atStart := out.Len() == 0 || out.String() == "/"
		if name == "request_uri" && atStart { // two slashes would begin a host
			out.Reset()
			value = "/" + strings.TrimLeft(value, "/")
		}
		out.WriteString(value)
	}
}

func startsWithGroupNumber(text string) bool { return text != "" && '1' <= text[0] && text[0] <= '9' }

// cutVariable splits the text after a dollar sign.
func cutVariable(text string) (name, rest string) {
	if name, rest, ok := strings.Cut(text, "}"); ok && strings.HasPrefix(name, "{") {
		return name[1:], rest
	}
	rest = strings.TrimLeftFunc(text, func(c rune) bool { return isAlphanumeric(c) || c == '_' })
	return text[:len(text)-len(rest)], rest
}

// endsInAuthority reports whether the start of a URL has not reached its path or query yet.
func endsInAuthority(start string) bool {
	if i := strings.IndexAny(start, "/?#"); i >= 0 && strings.HasPrefix(start[i:], "//") {
		start = start[i+2:]
	}
	return !strings.ContainsAny(start, "/?#")
}

func (q *request) variable(name string) (value string, known bool) {
	switch name {
	case "scheme":
		return q.scheme, true
	case "host":
		return q.host, true
	case "http_host", "best_http_host":
		return q.authority(), true
	case "request_uri":
		return q.requestURI(), true
	case "escaped_request_uri":
		return url.QueryEscape(q.requestURI()), true
	case "request_method":
		return q.in.Method, true
	case "remote_addr":
		return q.client.String(), true
	}
	return "", false
}
