package main

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"math/big"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/ingress/proxy"
	"github.com/wherry-project/wherry/internal/routing"
)

// This test is here because the directive go:debug of this package decides.
func TestBackendWithANegativeSerialNumber(t *testing.T) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(0x7a7b7c7d)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	// Go makes no such certificate. The signature becomes wrong, but a backend's is not verified.
	der[bytes.Index(der, template.SerialNumber.Bytes())] |= 0x80

	backend := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNoContent)
	}))
	backend.Listener = tls.NewListener(backend.Listener, &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}},
	})
	backend.Start()
	defer backend.Close()

	p := proxy.New(proxy.Config{Log: slog.New(slog.DiscardHandler)})
	route := &routing.Route{Protocol: routing.HTTPS, ConnectTimeout: 10 * time.Minute, Target: routing.Target{Backend: "old"}}
	p.Apply(routing.Config{
		Hosts:    map[string]*routing.Host{routing.AnyHost: {Default: route}},
		Backends: map[string]*routing.Backend{"old": {Endpoints: []string{backend.Listener.Addr().String()}}},
	})
	answer := httptest.NewRecorder()
	p.ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil))
	if answer.Code != http.StatusNoContent {
		t.Errorf("status %d, want %d", answer.Code, http.StatusNoContent)
	}
}
