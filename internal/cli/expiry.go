package cli

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"time"

	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/pki"
)

// expiryNotice is how long before its end a certificate causes a warning.
const expiryNotice = 30 * 24 * time.Hour

// warnOfExpiry prints a warning about the dates of the user's certificate. The request is still
// sent, because this machine's clock may be the wrong one.
func (s *session) warnOfExpiry(r *rest.Config) {
	text := r.CertData
	if len(text) == 0 && r.CertFile != "" {
		text, _ = os.ReadFile(r.CertFile) // the client reports an unreadable or invalid certificate
	}
	block, _ := pem.Decode(text)
	if block == nil {
		return
	}
	if cert, err := certparse.Certificate(block.Bytes); err == nil {
		if warning := expiry(cert, time.Now()); warning != "" {
			s.warned.Do(func() { fmt.Fprintln(s.ErrOut, "Warning:", warning) })
		}
	}
}

// expiry returns what is wrong with a certificate's dates and the remedy, or "".
func expiry(cert *x509.Certificate, now time.Time) string {
	const layout = "2006-01-02 15:04 MST"
	life := cert.NotAfter.Sub(cert.NotBefore)
	var problem string
	switch {
	case now.After(cert.NotAfter):
		problem = "expired on " + cert.NotAfter.Format(layout)
	case now.Before(cert.NotBefore):
		problem = "is not valid before " + cert.NotBefore.Format(layout) + ", so a clock is or was wrong"
	case cert.NotAfter.Sub(now) < min(expiryNotice, life/4): // some are meant to be short-lived
		problem = "expires on " + cert.NotAfter.Format(layout)
	default:
		return ""
	}
	remedy := "ask the cluster's administrator for a new certificate"
	if cert.Subject.CommonName == pki.AdminUser {
		remedy = "every running member renews its own " + AdminKubeconfig +
			"; to replace a copy, run `" + fetchKubeconfig + "`"
	}
	return fmt.Sprintf("the certificate of %s in this kubeconfig %s: %s",
		cert.Subject.CommonName, problem, remedy)
}
