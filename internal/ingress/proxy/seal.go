package proxy

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
)

// An auth-url may lead through the ingress again, which removes a client's X-Original-URL. The authentication server would then apply
// the rules for its own host to every request. A seal shows each replica that ingressd itself has written the header.

// sealHeader is a forwarding header, so setForwarding removes it.
const sealHeader = "X-Original-Seal"

// sealedHeaders lacks X-Forwarded-Host: every tenant can name any application in auth-url, and applications build links from that header.
var sealedHeaders = [...]string{"X-Original-Url", "X-Original-Method"}

// sealOf returns the seal of the sealedHeaders in a request for a host.
func sealOf(key []byte, host string, h http.Header) string {
	mac := hmac.New(sha256.New, key)
	fmt.Fprintf(mac, "seal %q", host)
	for _, name := range sealedHeaders {
		fmt.Fprintf(mac, " %q", h[name])
	}
	return hex.EncodeToString(mac.Sum(nil))
}

// passSealed copies the request's sealedHeaders to an outgoing header, if their seal is valid.
func (s *selection) passSealed(out http.Header) {
	sent := s.req.in.Header
	seal := sent.Get(sealHeader)
	if seal == "" || !hmac.Equal([]byte(seal), []byte(sealOf(s.key, s.req.host, sent))) {
		return
	}
	for _, name := range sealedHeaders {
		out[name] = sent[name]
	}
}
