package certparse

import (
	"crypto/x509"
	"encoding/asn1"
	"fmt"
)

const (
	// maxElements limits the ASN.1 elements of a chain. A certificate has about a hundred, and one more for each DNS name.
	maxElements = 4096
	// uriTag begins a URI, which counts as uriElements: crypto/x509 allocates a url.URL even if it is empty.
	uriTag      = 0x86
	uriElements = 8
)

// CheckChain limits the memory that a peer's parsed certificates occupy while its connection lasts. Use it as VerifyPeerCertificate
// of a tls.Config. VerifyConnection would be too late: a TLS 1.2 server first waits for the client's next message.
func CheckChain(chain [][]byte, _ [][]*x509.Certificate) error {
	size := 0
	for _, der := range chain {
		size += len(der)
	}
	if size > maxDER {
		return fmt.Errorf("%w certificate of %d bytes: the limit is %d, including its chain", ErrUnsupported, size, maxDER)
	}
	// Quotas count bytes, so the parsed form must also be in proportion to the size. Only a mass of tiny URIs is not.
	if hasMoreElements(chain, min(maxElements, size/2)) {
		return fmt.Errorf("%w certificate: it has too many names or other elements", ErrUnsupported)
	}
	return nil
}

// hasMoreElements reports whether a chain has more than limit ASN.1 elements. It looks into octet strings, which wrap the
// extensions, and skips whatever is not DER.
func hasMoreElements(chain [][]byte, limit int) bool {
	pending := append([][]byte(nil), chain...)
	count := 0
	var element asn1.RawValue
	for i := 0; i < len(pending); i++ {
		der := pending[i]
		for len(der) > 0 && tryDecode(der, &element) {
			if der[0] == uriTag {
				count += uriElements
			} else {
				count++
			}
			if count > limit {
				return true
			}
			if element.IsCompound || der[0] == asn1.TagOctetString {
				pending = append(pending, element.Bytes)
			}
			der = der[len(element.FullBytes):]
		}
	}
	return false
}
