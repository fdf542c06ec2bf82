package pki

import (
	"errors"
	"path/filepath"
	"testing"
	"time"
)

func TestPublishedCertificateNamesTheNode(t *testing.T) {
	now := time.Now()
	file := filepath.Join(t.TempDir(), PublishedFile)
	publish := func(r Request) (*Authority, *KeyPair) {
		a, err := NewAuthority("home", now)
		if err != nil {
			t.Fatal(err)
		}
		k, err := a.NewKeyPair(t.TempDir(), r, now)
		if err == nil {
			err = k.Publish(file)
		}
		if err != nil {
			t.Fatal(err)
		}
		return a, k
	}
	check := func(what string, cluster *KeyPair, want string, wantErr error) {
		if got, err := NodeOf(file, EncodeCertificate(cluster.CA().Raw)); got != want || !errors.Is(err, wantErr) {
			t.Errorf("%s: got %q, %v; want %q, %v", what, got, err, want, wantErr)
		}
	}
	_, member := publish(MemberRequest("n1", nil, nil))
	check("a member", member, "", ErrNotOurs)
	a, node := publish(NodeRequest("n1", nil, nil))
	check("a node", node, "n1", nil)
	check("a node of another cluster", member, "", ErrNotOurs)
	renewed, err := a.Sign(node.key.Public(), NodeRequest("n2", nil, nil), now)
	if err := errors.Join(err, node.Replace(renewed)); err != nil {
		t.Fatal(err)
	}
	check("a new certificate", node, "n2", nil)
}
