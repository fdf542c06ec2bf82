package ingresses

import (
	"strings"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

// prefixEnd matches what may precede an annotation's name, also if the slash is missing. So oauth-url does not end in auth-url.
var prefixEnd = lazyregexp.New(`(^|[-./_]|\.io)$`)

// misspelt returns the supported annotation that a lower-case key names with a wrong prefix, or "". Ignoring such a key would leave
// a route without the protection that its author has meant. Only annotations that close routes if they are invalid count, because
// other tools use names such as canary too.
func misspelt(key string) string {
	for meant, a := range supported {
		_, name, _ := strings.Cut(meant, "/")
		if prefix, ok := strings.CutSuffix(key, name); ok && a.invalid == closed && prefixEnd().MatchString(prefix) {
			return meant
		}
	}
	return ""
}

// remedy says what to do about an annotation that is not supported, and has the effect e. key is in lower case.
func remedy(key string, e effect) string {
	const protect = "protect it in another way, then remove the annotation"
	switch meant := misspelt(key); {
	case meant != "":
		return "use " + meant + " instead"
	case key == wherry+"certificate" || strings.HasSuffix(key, "router.tls.certresolver"):
		return "list the hosts in spec.tls, and use " + wherry + `certificates: "true" instead`
	case serviceAnnotations[key] != nil:
		return "move it to the Service"
	case e != closed:
		return "remove it"
	case strings.HasSuffix(key, "ssl-passthrough"):
		return "give the Ingress a certificate in spec.tls, and use " + nginx + "backend-protocol: HTTPS instead"
	case strings.HasSuffix(key, "router.middlewares"):
		return "for a redirect to HTTPS, use " + nginx + `force-ssl-redirect: "true" instead; otherwise ` + protect
	}
	return protect
}

// IsUnappliedProtection reports whether an annotation is not supported, and might protect an application.
func IsUnappliedProtection(key, value string) bool {
	_, isSupported := supported[key]
	lower := strings.ToLower(key)
	return !isSupported && !strings.Contains(key, wherry) && forController().MatchString(lower) && mightProtect(lower, value)
}
