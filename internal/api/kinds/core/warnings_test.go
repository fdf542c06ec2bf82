package core

import (
	"encoding/pem"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/testkit/cost"
)

func TestSecretWithLargeKey(t *testing.T) {
	secret := &corev1.Secret{Type: corev1.SecretTypeTLS, Data: map[string][]byte{
		corev1.TLSCertKey:       pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cost.Certificate(2048)}),
		corev1.TLSPrivateKeyKey: pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: cost.PrivateKey(8<<13, 8<<13, true)}),
	}}
	const want = "unsupported private key"
	if got := warnSecret(secret, nil); len(got) != 1 || !strings.Contains(got[0], want) {
		t.Errorf("warnings about a modulus of 16 KiB: %q, want %q", got, want)
	}
}
