package verify

import (
	"crypto/sha256"
	"crypto/x509"
	"maps"
	"sync"
	"weak"

	"github.com/wherry-project/wherry/internal/base/certparse"
)

// Pools shares parsed CAs among the configurations that trust them, since a quota counts a bundle once, however many
// endpoints, listeners and streams use it. A pool is freed with its last configuration. The zero value is ready for use.
type Pools struct {
	mu     sync.Mutex
	byHash map[[sha256.Size]byte]weak.Pointer[x509.CertPool]
}

// pool trusts nobody if the text has no certificate.
func (p *Pools) pool(text string) *x509.CertPool {
	bundle := []byte(text)
	hash := sha256.Sum256(bundle)
	p.mu.Lock()
	defer p.mu.Unlock()
	if roots := p.byHash[hash].Value(); roots != nil {
		return roots
	}
	if p.byHash == nil {
		p.byHash = map[[sha256.Size]byte]weak.Pointer[x509.CertPool]{}
	}
	maps.DeleteFunc(p.byHash, func(_ [sha256.Size]byte, w weak.Pointer[x509.CertPool]) bool { return w.Value() == nil })
	roots := x509.NewCertPool()
	certparse.AppendToPool(roots, bundle)
	p.byHash[hash] = weak.Make(roots)
	return roots
}
