package archtest

import (
	"strings"
	"testing"
)

func TestOtherKeyParsers(t *testing.T) {
	const product = "internal/api/t.go"
	const head = "package x\nimport (\"crypto/tls\"; std \"crypto/x509\"; \"github.com/go-jose/go-jose/v4\")\n"
	for _, tt := range []struct {
		name, file, code string
		refused          bool
	}{
		{"a request, under another import name", product, "std.ParseCertificateRequest", true},
		{"a private key", product, "std.ParsePKCS1PrivateKey", true},
		{"a key pair", product, "tls.X509KeyPair", true},
		{"a pool", product, "roots.AppendCertsFromPEM", true},
		{"a token", product, "jose.ParseSigned", true},
		{"any server", product, "tls.Config{InsecureSkipVerify: true}", true},
		{"any client", product, "tls.Config{ClientAuth: 1}", true},
		{"a limited client", product, "tls.Config{ClientAuth: 1, VerifyPeerCertificate: certparse.CheckChain}", false},
		{"writing a certificate", product, "std.CreateCertificate", false},
		{"in a test", "internal/api/t_test.go", "tls.X509KeyPair", false},
		{"in the parser", "internal/base/certparse/t.go", "tls.X509KeyPair", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			found, err := Check(tree(tt.file, head+"var _ = "+tt.code+"\n"), small())
			if err != nil {
				t.Fatal(err)
			}
			if got := strings.Contains(strings.Join(found, "\n"), useCertparse); got != tt.refused {
				t.Errorf("%s in %s: refused: %t, want %t; found %q", tt.code, tt.file, got, tt.refused, found)
			}
		})
	}
}
