package ingresses

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routecompiler/patterns"
	"github.com/wherry-project/wherry/internal/routing"
)

// The prefixes of the supported annotations.
const (
	nginx   = "nginx.ingress.kubernetes.io/"
	traefik = "traefik.ingress.kubernetes.io/"
	wherry  = "wherry.dev/"

	// shareHosts is the annotation by which an Ingress or a route lists the namespaces that may use its hosts too.
	shareHosts = wherry + "share-hosts-with"
	// canaryBySource is the annotation by which a canary Ingress lists the networks whose requests it gets.
	canaryBySource = wherry + "canary-by-source-range"
	// authForward is the annotation by which clients get the redirects and refusals of auth-url, as with Traefik's forwardAuth.
	authForward = wherry + "auth-forward"
	// blocked is the annotation by which `wherry compose` makes an Ingress answer 503, and says why.
	blocked = wherry + "blocked"
)

// options has the values of an Ingress's annotations.
type options struct {
	// route has what all routes of the Ingress share, except the users of basic authentication.
	route routing.Route
	size  int // what the annotations add to each route

	useRegexp, sslRedirect       bool
	rewriteTarget                string
	managed, managedByDefault    bool
	guests                       []string
	authType, authSecret, realm  string
	authMap                      bool
	external                     routing.ExternalAuth
	authAtHost                   bool                 // the request's host is part of the address of the external authentication
	authService                  types.NamespacedName // what auth-url may name
	authPort                     int
	permanent, temporal          routing.Redirect
	sticky                       bool
	forTraefik                   bool // by its class or its annotations
	affinity                     routing.Affinity
	isCanary, invalidCanaryValue bool
	canary                       routing.Canary

	// classProtects means that the Ingress's class has a guard. Other Ingresses of the same host may lack it.
	classProtects bool
}

// protected reports whether the Ingress refuses some requests.
func (o *options) protected() bool {
	r := &o.route
	return o.classProtects || r.Unavailable != "" || len(r.Allow)+len(r.Deny) > 0 || o.authSecret != "" || r.ExternalAuth != nil
}

// effect is the consequence of an annotation that cannot be applied.
type effect int

const (
	ignored  effect = iota // the annotation is ignored
	closed                 // the Ingress's routes answer 503
	noCanary               // the canary gets no requests
)

// supported lists the annotations that have an effect. They are read in the order of their keys.
var supported = map[string]struct {
	invalid effect
	read    func(o *options, value string) error
}{
	nginx + "allowlist-source-range": {closed, readAllowList},
	nginx + "whitelist-source-range": {closed, readAllowList},
	nginx + "denylist-source-range":  {closed, func(o *options, v string) error { return networks(&o.route.Deny, v) }},
	nginx + "satisfy":                {closed, func(_ *options, v string) error { return oneOf(new(string), v, "all") }},

	nginx + "auth-type":             {closed, func(o *options, v string) error { return oneOf(&o.authType, v, "basic") }},
	nginx + "auth-secret":           {closed, func(o *options, v string) error { return text(&o.authSecret, v) }},
	nginx + "auth-secret-type":      {closed, func(o *options, v string) error { return either(&o.authMap, v, "auth-file", "auth-map") }},
	nginx + "auth-realm":            {closed, func(o *options, v string) error { return text(&o.realm, v) }},
	nginx + "auth-url":              {closed, readAuthURL},
	nginx + "auth-method":           {closed, func(o *options, v string) error { return token(&o.external.Method, v) }},
	nginx + "auth-signin":           {closed, func(o *options, v string) error { return link(&o.external.SignIn, v) }},
	nginx + "auth-response-headers": {closed, readResponseHeaders},
	nginx + "auth-snippet":          {closed, readAuthSnippet},
	authForward:                     {closed, func(o *options, v string) error { return boolean(&o.external.Forward, v) }},

	nginx + "ssl-redirect":            {ignored, func(o *options, v string) error { return boolean(&o.sslRedirect, v) }},
	nginx + "force-ssl-redirect":      {closed, readHTTPSOnly},
	traefik + "router.tls":            {closed, readHTTPSOnly},
	traefik + "router.entrypoints":    {closed, readEntryPoints},
	nginx + "permanent-redirect":      {closed, func(o *options, v string) error { return link(&o.permanent.URL, v) }},
	nginx + "permanent-redirect-code": {ignored, func(o *options, v string) error { return integer(&o.permanent.Code, v, 300, 308) }},
	nginx + "temporal-redirect":       {closed, func(o *options, v string) error { return link(&o.temporal.URL, v) }},
	nginx + "temporal-redirect-code":  {ignored, func(o *options, v string) error { return integer(&o.temporal.Code, v, 300, 307) }},
	nginx + "rewrite-target":          {closed, readRewrite},
	nginx + "use-regex":               {closed, func(o *options, v string) error { return boolean(&o.useRegexp, v) }},

	nginx + "backend-protocol":      {closed, readProtocol},
	nginx + "proxy-body-size":       {ignored, readBodySize},
	nginx + "proxy-connect-timeout": {ignored, func(o *options, v string) error { return seconds(&o.route.ConnectTimeout, v) }},
	nginx + "proxy-read-timeout":    {ignored, func(o *options, v string) error { return seconds(&o.route.ReadTimeout, v) }},
	nginx + "proxy-send-timeout":    {ignored, func(o *options, v string) error { return seconds(&o.route.SendTimeout, v) }},
	nginx + "enable-access-log":     {ignored, readAccessLog},

	nginx + "affinity":                 {ignored, readAffinity},
	nginx + "session-cookie-name":      {ignored, func(o *options, v string) error { return token(&o.affinity.Cookie, v) }},
	nginx + "session-cookie-path":      {ignored, func(o *options, v string) error { return cookiePath(&o.affinity.Path, v) }},
	nginx + "session-cookie-expires":   {ignored, func(o *options, v string) error { return seconds(&o.affinity.MaxAge, v) }},
	nginx + "session-cookie-max-age":   {ignored, func(o *options, v string) error { return seconds(&o.affinity.MaxAge, v) }},
	nginx + "affinity-canary-behavior": {ignored, readCanaryBehavior},

	nginx + "canary":                   {noCanary, readCanary},
	nginx + "canary-by-header":         {noCanary, readCanaryHeader},
	nginx + "canary-by-header-value":   {noCanary, func(o *options, v string) error { return text(&o.canary.HeaderValue, v) }},
	nginx + "canary-by-header-pattern": {noCanary, func(o *options, v string) error { return text(&o.canary.HeaderPattern, v) }},
	nginx + "canary-by-cookie":         {noCanary, readCanaryCookie},
	nginx + "canary-weight":            {noCanary, func(o *options, v string) error { return integer(&o.canary.Weight, v, 0, 1e9) }},
	nginx + "canary-weight-total":      {noCanary, func(o *options, v string) error { return integer(&o.canary.WeightTotal, v, 0, 1e9) }},
	canaryBySource:                     {noCanary, func(o *options, v string) error { return networks(&o.canary.SourceRanges, v) }},

	gateways.ManagedOption: {ignored, func(o *options, v string) error { return boolean(&o.managed, v) }},
	shareHosts:             {ignored, readGuests},
}

// appliesToRoute reports whether a supported annotation has an effect on a route of the Gateway API. The others have fields there.
func appliesToRoute(kind, key string) bool {
	if isGuardKind(kind) {
		return appliesToGuard(key)
	}
	forAllKinds := []string{shareHosts, nginx + "enable-access-log", nginx + "satisfy"}
	if strings.HasSuffix(key, "list-source-range") || slices.Contains(forAllKinds, key) {
		return true
	}
	if kind != routes.HTTP && kind != routes.GRPC { // ingressd sees no requests in a stream
		return false
	}
	if key == nginx+"backend-protocol" {
		return kind == routes.HTTP
	}
	forRequests := []string{nginx + "proxy-body-size", nginx + "force-ssl-redirect", traefik + "router.tls", traefik + "router.entrypoints"}
	return strings.HasPrefix(key, nginx+"auth-") || key == authForward || slices.Contains(forRequests, key)
}

// The annotations that are not supported are sorted by these expressions.
var (
	// forController matches the keys that are meant for an ingress controller. Other keys, such as Helm's, are not reported.
	forController = lazyregexp.New(`^(([^/]*\.)?(ingress\.kubernetes\.io|nginx\.(org|com)|f5\.com|haproxy\.(org|com)|` +
		`haproxy-ingress\.github\.io|router\.openshift\.io|konghq\.com|projectcontour\.io|ingress\.cilium\.io|apisix\.apache\.org|` +
		`pomerium\.io|higress\.io|bunkerweb\.io|ngrok\.com|getambassador\.io|wherry\.dev)/|traefik\.|zalando\.org/(skipper|ratelimit)|` +
		`kubernetes\.io/ingress\.allow-http)`)
	// protecting matches the names that might refuse requests, or verify a peer. harmless has the exceptions.
	protecting = lazyregexp.New(`auth|snippet|allow|white-?list|deny|black-?list|block|source-range|cidr|satisfy|access-control|` +
		`security|owasp|waf|protect|jwt|oidc|mtls|verif|client-c(a|ert)|passthrough|proxy-ssl-(secret|name)|middleware|plugin|` +
		`polic(y|ies)|filter|predicate|tls\.options|entry-?points|config-(backend|frontend)|rate-?limit|limit-(rp|req|conn)|` +
		`private-ip`)
	harmless = lazyregexp.New(`^cors-|^limit-(white|allow)list$`)
	// forHTTPS matches the keys by which other controllers redirect to HTTPS.
	forHTTPS = lazyregexp.New(`/((force-)?ssl-redirect|redirect-to-https)$`)
)

// mightProtect reports whether ignoring an annotation might admit requests that its author wants to refuse.
func mightProtect(key, value string) bool {
	name := strings.ToLower(key[strings.IndexByte(key, '/')+1:])
	if strings.HasSuffix(name, "allow-http") {
		return value != "true"
	}
	if name == "scheme" { // of a cloud's load balancer
		return value != "internet-facing"
	}
	if !protecting().MatchString(name) || harmless().MatchString(name) {
		return false
	}
	allows := strings.Contains(name, "allow") || strings.Contains(name, "white") // turned off, these allow nothing
	return allows || !isOff(value)
}

func isOff(value string) bool {
	return slices.Contains([]string{"", "false", "off"}, strings.ToLower(value))
}

// asksForAuth reports whether a supported annotation shows that its author expects authentication. An empty snippet does not.
func asksForAuth(key, value string) bool {
	if key == nginx+"auth-snippet" {
		return value != ""
	}
	return strings.HasPrefix(key, nginx+"auth-")
}

func (in *ingress) readAnnotations() {
	in.options = options{sslRedirect: true, permanent: routing.Redirect{Code: 301}, temporal: routing.Redirect{Code: 302},
		affinity: routing.Affinity{Cookie: "INGRESSCOOKIE"}}
	type failure struct {
		effect
		reason, fault, remedy string
	}
	var failures []failure
	var auth, canary string // one key of each group
	for _, key := range slices.Sorted(maps.Keys(in.Annotations)) {
		value := strings.TrimSpace(in.Annotations[key])
		lower := strings.ToLower(key)
		in.forTraefik = in.forTraefik || strings.HasPrefix(key, traefik)
		a, ok := supported[key]
		switch {
		case key == wherry+"silence": // `wherry status` reads it on objects of every kind
		case key == blocked:
			failures = append(failures, failure{closed, ReasonUnsupported, fmt.Sprintf("%.400s", cmp.Or(value, key)), "correct the labels"})
		case ok && in.routeKind != "" && !appliesToRoute(in.routeKind, key):
			fault := "annotation " + key + " does not apply to the kind " + in.routeKind
			if mightProtect(lower, value) {
				failures = append(failures, failure{closed, ReasonUnsupported, fault, remedy("", closed)})
			} else {
				failures = append(failures, failure{ignored, ReasonUnsupported, fault, "remove it, and use the fields of the spec"})
			}
		case ok:
			in.size += 4 * len(value)
			if err := a.read(&in.options, value); err != nil {
				fault := fmt.Sprintf("annotation %s: %.80q %v", key, value, err)
				failures = append(failures, failure{a.invalid, reasonInvalid, fault, "correct it"})
			} else if asksForAuth(key, value) {
				auth = key
			} else if strings.Contains(key, "/canary-") {
				canary = key
			}
		case !forController().MatchString(lower) && misspelt(lower) == "":
		case forHTTPS().MatchString(lower) && !isOff(value):
			in.route.RedirectToHTTPS = true
		case mightProtect(lower, value):
			fault := "annotation " + key + " is not supported and might protect the application"
			failures = append(failures, failure{closed, ReasonUnsupported, fault, remedy(lower, closed)})
		default:
			fault := "annotation " + key + " is not supported"
			failures = append(failures, failure{ignored, ReasonUnsupported, fault, remedy(lower, ignored)})
		}
	}
	if err := in.combineAuth(auth); err != nil && !slices.ContainsFunc(failures, func(f failure) bool { return f.effect == closed }) {
		failures = append(failures, failure{closed, reasonInvalid, err.Error(), "correct the annotations"})
	}
	// The list of findings is limited, and must have those that explain an outage.
	slices.SortStableFunc(failures, func(a, b failure) int { return cmp.Compare(b.effect, a.effect) })
	for _, f := range failures {
		outage := f.effect == closed && !in.isCanary
		in.findings.record(f.reason, outage, "%s, so %s; %s", f.fault, in.apply(f.effect, f.fault), f.remedy)
	}
	if canary != "" && !in.isCanary {
		in.findings.add(reasonCanary, `annotation %s is ignored, and the Ingress is served like any other; set %scanary: "true"`,
			canary, nginx)
	}
	in.combine()
}

// apply gives a fault its effect, and describes the effect.
func (in *ingress) apply(e effect, fault string) string {
	if e == closed {
		in.route.Unavailable = cmp.Or(in.route.Unavailable, fault)
	}
	switch {
	case e != ignored && in.isCanary:
		in.invalidCanaryValue = true
		return "the canary gets no requests"
	case e == closed:
		return in.outageText()
	}
	return "it is ignored"
}

// combineAuth checks that the annotations for authentication are complete. key is one of them, or empty.
func (in *ingress) combineAuth(key string) error {
	if in.external.URL != "" {
		in.route.ExternalAuth = &in.external
	}
	in.authSecret = strings.TrimPrefix(in.authSecret, in.Namespace+"/")
	expectsAuthServer := in.external.SignIn != "" || in.external.Method != "" || len(in.external.ResponseHeaders) > 0 || in.external.Forward
	// Incomplete authentication closes the routes: ignoring it would publish what its author takes for protected.
	switch {
	case strings.Contains(in.authSecret, "/"):
		return errors.New("annotation " + nginx + "auth-secret names a Secret outside the " + in.kind() + "'s namespace")
	case (in.authType == "") != (in.authSecret == ""):
		return errors.New("the annotations " + nginx + "auth-type and auth-secret must be set together")
	case in.external.URL == "" && expectsAuthServer:
		return errors.New("annotation " + nginx + "auth-url is missing")
	case key != "" && in.authType == "" && in.external.URL == "":
		return errors.New("annotation " + key + " needs auth-type or auth-url")
	}
	return nil
}

// combine derives the options that depend on several annotations.
func (in *ingress) combine() {
	if in.temporal.URL != "" {
		in.route.Redirect = &in.temporal
	} else if in.permanent.URL != "" {
		in.route.Redirect = &in.permanent
	}
	_, explicit := in.Annotations[wherry+"certificates"]
	in.forTraefik = in.forTraefik || classOf(in.Ingress) == "traefik"
	in.managedByDefault = !explicit && !in.usesCertManager()
	c := &in.canary
	c.WeightTotal = max(c.WeightTotal, 100)
	c.Weight = min(c.Weight, c.WeightTotal)
	if !in.isCanary || c.HeaderValue != "" || c.HeaderPattern == "" {
		c.HeaderPattern = ""
		return
	}
	size, err := patterns.Check(c.HeaderPattern, regexp.Compile)
	in.size += size
	if err != nil {
		c.HeaderPattern = "(" // invalid too, and ingressd need not compile what exceeds the limits
		in.findings.add(reasonInvalid, "annotation %scanary-by-header-pattern is not a valid regular expression (%v), so requests "+
			"with the header go to the main backend; correct it; the syntax is RE2", nginx, err)
	}
}
