package settings

import (
	"crypto/x509"
	"net/url"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/base/certparse"
)

// Ingress has the settings whose names begin with "ingress".
type Ingress struct {
	Enabled        bool
	TrustedProxies Networks
	ExternalNames  bool
	Zone           string
	Certificates   bool
	CADomains      []string
	ACMEServer     string
	ACMEEmail      string
	ACMERootCAs    string
	// ACMEWeeklyLimit is 0 for no limit.
	ACMEWeeklyLimit int64
	// DefaultCertificate is NAMESPACE/SECRET, or empty.
	DefaultCertificate string
	// Gateway is the NAMESPACE/NAME of the Gateway that serves the Ingresses, or empty.
	Gateway string
}

const boolean = "true or false"

// flag returns the set function of a boolean setting.
func flag(field func(*Settings) *bool) func(*Settings, setting, string) bool {
	return func(to *Settings, _ setting, text string) bool {
		*field(to) = text == "true"
		return text == "true" || text == "false"
	}
}

// checked returns the set function of a text that may be empty.
func checked(valid func(string) bool, field func(*Settings) *string) func(*Settings, setting, string) bool {
	return func(to *Settings, _ setting, text string) bool {
		*field(to) = text
		return text == "" || valid(text)
	}
}

func isDomain(text string) bool { return len(validation.IsDNS1123Subdomain(text)) == 0 }

func isObjectName(text string) bool {
	namespace, name, _ := strings.Cut(text, "/")
	return len(validation.IsDNS1123Label(namespace)) == 0 && isDomain(name)
}

func isHTTPS(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.Scheme == "https" && u.Host != ""
}

func isEmail(text string) bool {
	user, domain, _ := strings.Cut(text, "@")
	return user != "" && !strings.ContainsAny(user, " \t\r\n/") && isDomain(strings.ToLower(domain))
}

func isCertificate(text string) bool { return certparse.AppendToPool(x509.NewCertPool(), []byte(text)) }
