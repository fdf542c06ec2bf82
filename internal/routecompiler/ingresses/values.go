package ingresses

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
)

// The functions in this file parse the values of annotations. An error continues a sentence that begins with the value.

const (
	maxText    = 2048
	maxHeaders = 64
)

func text(to *string, v string) error {
	if len(v) > maxText || strings.ContainsFunc(v, unicode.IsControl) {
		return fmt.Errorf("must be one line of at most %d bytes", maxText)
	}
	*to = v
	return nil
}

// token reads the name of a header, cookie or method.
func token(to *string, v string) error {
	if !routes.IsToken(v) {
		return errors.New("must be a name without spaces or separators")
	}
	*to = v
	return nil
}

func oneOf(to *string, v string, allowed ...string) error {
	if !slices.Contains(allowed, v) {
		return errors.New("must be " + strings.Join(allowed, " or "))
	}
	*to = v
	return nil
}

func either(to *bool, v, no, yes string) error {
	*to = v == yes
	return oneOf(new(string), v, no, yes)
}

func boolean(to *bool, v string) error {
	b, err := strconv.ParseBool(v)
	if err != nil {
		return errors.New("must be true or false")
	}
	*to = b
	return nil
}

// isTrue reports whether the value of an annotation is a valid true.
func isTrue(v string) bool {
	on, err := strconv.ParseBool(strings.TrimSpace(v))
	return err == nil && on
}

func integer(to *int, v string, least, most int) error {
	n, err := strconv.Atoi(v)
	if err != nil || n < least || n > most {
		return fmt.Errorf("must be a number from %d to %d", least, most)
	}
	*to = n
	return nil
}

func seconds(to *time.Duration, v string) error {
	var n int
	if integer(&n, v, 0, math.MaxInt32) != nil {
		return errors.New("must be a number of seconds, without a unit")
	}
	*to = time.Duration(n) * time.Second
	return nil
}

// items splits a list at commas, and drops empty items.
func items(v string) (out []string) {
	for item := range strings.SplitSeq(v, ",") {
		item = strings.TrimSpace(item)
		if item != "" {
			out = append(out, item)
		}
	}
	return out
}

// networks reads a list that may be empty. The result is sorted, so that lists can be compared.
func networks(to *[]netip.Prefix, v string) error {
	list := settings.Networks(v).Prefixes()
	if len(list) != len(items(v)) {
		return errors.New("must be networks or addresses such as 192.168.1.0/24, separated by commas")
	}
	slices.SortFunc(list, netip.Prefix.Compare)
	*to = slices.Compact(list)
	return nil
}

func readAllowList(o *options, v string) error {
	alias := o.route.Allow
	switch err := networks(&o.route.Allow, v); {
	case err != nil:
		return err
	case len(o.route.Allow) == 0:
		return errors.New("must not be empty")
	case alias != nil && !slices.Equal(alias, o.route.Allow):
		return errors.New("differs from allowlist-source-range")
	}
	return nil
}

var variable = lazyregexp.New(`\$(\{\w*\}|\w*)`)

// The hosts in the result of example that stand for variables.
const (
	matchedHost = "matched.invalid"
	clientsHost = "client.invalid" // the client can choose it, or at least its port
)

// example parses a URL after it has replaced the variables by examples of their values.
func example(v string) (*url.URL, error) {
	err := text(new(string), v)
	if scheme, rest, _ := strings.Cut(v, ":"); scheme == "$scheme" || scheme == "${scheme}" {
		v = "https:" + rest // anywhere else, $scheme is a text that the client chooses
	}
	v = variable().ReplaceAllStringFunc(v, func(name string) string {
		name = strings.Trim(name, "${}")
		switch {
		case !slices.Contains(strings.Fields(routing.Variables), name):
			err = errors.New("may contain only the variables $" + strings.ReplaceAll(routing.Variables, " ", ", $"))
		case name == "host":
			return matchedHost
		case name == "request_uri":
			return "///" // a path after the host; before the host, as in http:/$request_uri, it leaves the URL without a host
		}
		return clientsHost
	})
	if err != nil {
		return nil, err
	}
	u, err := url.Parse(v)
	if err != nil || !isPathOrWebURL(v, u) {
		return nil, errors.New("must be an http or https URL")
	}
	return u, nil
}

// isPathOrWebURL reports whether a text, which parses as u, begins with a slash or is an http or https URL with a host.
func isPathOrWebURL(v string, u *url.URL) bool {
	if strings.HasPrefix(v, "/") {
		return true
	}
	isWeb := u.Scheme == "http" || u.Scheme == "https"
	return isWeb && u.Host != ""
}

// link reads the URL or absolute path of a redirect.
func link(to *string, v string) error {
	_, err := example(v)
	if err == nil {
		*to = v
	}
	return err
}

func readAuthURL(o *options, v string) error {
	u, err := example(v)
	switch {
	case err != nil:
		return err
	case u.Scheme == "":
		return errors.New("must be an http or https URL")
	case strings.Contains(u.Host, clientsHost):
		return errors.New("lets the client choose the server, whose name may contain only the variable $host")
	}
	o.authPort = 80
	if u.Scheme == "https" {
		o.authPort = 443
	}
	if u.Port() != "" {
		if err := integer(&o.authPort, u.Port(), 1, math.MaxUint16); err != nil {
			return fmt.Errorf("has a port that %w", err)
		}
	}
	o.external.URL = v
	o.authAtHost = strings.Contains(u.Host, matchedHost)
	if !o.authAtHost {
		o.authService = serviceOf(u.Hostname())
	}
	return nil
}

func readResponseHeaders(o *options, v string) error {
	o.external.ResponseHeaders = items(v)
	invalid := func(name string) bool { return !routes.IsToken(name) }
	if len(o.external.ResponseHeaders) > maxHeaders || slices.ContainsFunc(o.external.ResponseHeaders, invalid) {
		o.external.ResponseHeaders = nil
		return fmt.Errorf("must be up to %d names of headers, separated by commas", maxHeaders)
	}
	return nil
}

func readHTTPSOnly(o *options, v string) error {
	var on bool
	err := boolean(&on, v)
	o.route.RedirectToHTTPS = o.route.RedirectToHTTPS || on
	return err
}

// readEntryPoints accepts the usual names of Traefik's ports 80 and 443. Any other entry point may be a private port.
func readEntryPoints(o *options, v string) error {
	list := items(v)
	for _, name := range list {
		if err := oneOf(new(string), name, "web", "websecure", "http", "https"); err != nil {
			return err
		}
	}
	if len(list) > 0 && !slices.Contains(list, "web") && !slices.Contains(list, "http") {
		o.route.RedirectToHTTPS = true
	}
	return nil
}

var groupReference = lazyregexp.New(`\$[1-9]`)

var rewriteSyntax = lazyregexp.New(`^(/|\$[1-9])([^$#]|\$[1-9])*$`)

// readRewrite reads a path, or a URL, to which nginx redirects.
func readRewrite(o *options, v string) error {
	o.rewriteTarget = v
	switch {
	case v == "":
		return nil
	case strings.HasPrefix(v, "http://"), strings.HasPrefix(v, "https://"), strings.HasPrefix(v, "$scheme"):
		// A group may follow the host, but not be part of it: ingressd refuses a group there that does not begin a path.
		if _, err := example(groupReference().ReplaceAllString(v, "/")); err != nil {
			return err
		}
		o.route.Redirect = &routing.Redirect{Code: http.StatusFound, Rewrites: true}
		return text(&o.route.Redirect.URL, v)
	case !rewriteSyntax().MatchString(v):
		return errors.New("must be a URL, or a path without variables other than $1 to $9")
	}
	return text(&o.route.Rewrite, v)
}

// authHeaders has the headers that ingressd sends to auth-url anyway, each with the values by which snippets ask for it.
var authHeaders = map[string][]string{
	"x-forwarded-host":   {"$http_host", "$best_http_host", "$host"},
	"x-forwarded-method": {"$request_method"},
	"x-forwarded-proto":  {"$scheme", "$pass_access_scheme"},
	"x-forwarded-uri":    {"$request_uri"},
	"x-forwarded-for":    {"$remote_addr"},
	"x-real-ip":          {"$remote_addr"},
	"x-original-method":  {"$request_method"},
	"x-original-uri":     {"$request_uri"},
	"x-original-url":     {"$scheme://$http_host$request_uri", "$scheme://$host$request_uri"},
	"x-scheme":           {"$scheme", "$pass_access_scheme"},
}

var commentLine = lazyregexp.New(`(?m)^\s*#.*$`)

// readAuthSnippet accepts a snippet that asks only for what ingressd does anyway, as those of authentik and Authelia do.
func readAuthSnippet(_ *options, v string) error {
	for statement := range strings.SplitSeq(commentLine().ReplaceAllString(v, ""), ";") {
		words := strings.Fields(statement)
		if len(words) == 0 {
			continue
		}
		if len(words) != 3 || words[0] != "proxy_set_header" ||
			!slices.Contains(authHeaders[strings.ToLower(words[1])], strings.Trim(words[2], `"'`)) {
			return errors.New("may only set the headers that the ingress sends anyway, such as X-Forwarded-Host")
		}
	}
	return nil
}

func readProtocol(o *options, v string) error {
	switch p := routing.Protocol(strings.ToUpper(v)); p {
	case "", "HTTP":
	case routing.HTTPS, routing.GRPC, routing.GRPCS, routing.AutoHTTP:
		o.route.Protocol = p
	default:
		return errors.New("must be HTTP, HTTPS, AUTO_HTTP, GRPC or GRPCS")
	}
	return nil
}

var sizeSyntax = lazyregexp.New(`^(\d+)([bkmg]?)$`)

func readBodySize(o *options, v string) error {
	if m := sizeSyntax().FindStringSubmatch(strings.ToLower(v)); m != nil {
		shift := 10 * strings.Index("bkmg", m[2])
		if n, err := strconv.ParseInt(m[1], 10, 64); err == nil && n <= math.MaxInt64>>shift {
			o.route.MaxBody = n << shift
			return nil
		}
	}
	return errors.New("must be a size such as 512k, 8m or 1g")
}

func readAccessLog(o *options, v string) error {
	on := true
	err := boolean(&on, v)
	o.route.NoAccessLog = !on
	return err
}

func readAffinity(o *options, v string) error {
	o.sticky = v == "cookie"
	return oneOf(new(string), v, "cookie")
}

func cookiePath(to *string, v string) error {
	if !strings.HasPrefix(v, "/") || strings.Contains(v, ";") {
		return errors.New("must be an absolute path")
	}
	return text(to, v)
}

func readCanaryBehavior(o *options, v string) error {
	return either(&o.canary.IgnoreAffinity, v, "sticky", "legacy")
}

// readCanary takes an invalid value for true, so that the Ingress cannot replace the main Ingress and its protections.
func readCanary(o *options, v string) error {
	o.isCanary = true
	return boolean(&o.isCanary, v)
}

// Tools for progressive delivery leave the annotations for header and cookie empty while they are not used.

func readCanaryHeader(o *options, v string) error {
	if v == "" {
		return nil
	}
	return token(&o.canary.Header, v)
}

func readCanaryCookie(o *options, v string) error {
	if v == "" {
		return nil
	}
	return token(&o.canary.Cookie, v)
}

func readGuests(o *options, v string) error {
	list := items(v)
	invalid := func(name string) bool { return name != "*" && len(validation.IsDNS1123Label(name)) > 0 }
	if len(list) > maxGuests || slices.ContainsFunc(list, invalid) {
		return fmt.Errorf("must be *, or up to %d namespaces separated by commas", maxGuests)
	}
	o.guests = list
	return nil
}
