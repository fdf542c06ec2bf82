package cli

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"sigs.k8s.io/yaml"
)

// pemPair returns a certificate and its key as they stand in a Secret.
func pemPair(t *testing.T, name string, year int) (cert, key string) {
	t.Helper()
	private := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{DNSNames: []string{name}, NotAfter: time.Date(year, 1, 2, 0, 0, 0, 0, time.UTC)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	encode := func(kind string, der []byte) string {
		return base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	return encode("CERTIFICATE", der), encode("PRIVATE KEY", keyDER)
}

// fixedAPI serves objects in YAML by their paths. Other paths get the status otherwise.
func fixedAPI(t *testing.T, otherwise int, objects map[string]string) string {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("KUBECONFIG", "")
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text, ok := objects[r.URL.Path]
		if !ok {
			w.WriteHeader(otherwise)
			return
		}
		body, err := yaml.YAMLToJSON([]byte(text))
		if err != nil {
			t.Error(err)
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(body)
	}))
	t.Cleanup(s.Close)
	return "--server=" + s.URL
}

func TestIngressCA(t *testing.T) {
	cert, key := pemPair(t, "ca", 2999)
	out, _, err := execute("", "ingress", "ca", fixedAPI(t, http.StatusNotFound, map[string]string{
		"/api/v1/namespaces/wherry-ingress/secrets/ingress-ca": "data: {tls.crt: " + cert + ", tls.key: " + key + "}"}))
	if err != nil || base64.StdEncoding.EncodeToString([]byte(out)) != cert {
		t.Errorf("%v\n%s", err, out)
	}
	for status, want := range map[int]string{http.StatusNotFound: "wherry.dev/certificates", http.StatusForbidden: "ask an administrator"} {
		if _, _, err := execute("", "ingress", "ca", fixedAPI(t, status, nil)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%d: %v", status, err)
		}
	}
}
