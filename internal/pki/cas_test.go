package pki

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"
)

// rotated returns a CA and its successor after the given number of rotations.
func rotated(t *testing.T, times int) (first, last *Authority) {
	t.Helper()
	first = authority(t)
	last = first
	for range times {
		next, err := last.Succeed(authority(t))
		if err != nil {
			t.Fatal(err)
		}
		last = next
	}
	return first, last
}

// TestMachineThatWasOffFollows checks that a client that knows only a replaced CA can
// verify the current one with the endorsements that a member presents.
func TestMachineThatWasOffFollows(t *testing.T) {
	for _, times := range []int{1, 2, maxFormer, maxFormer + 1} {
		first, last := rotated(t, times)
		server := member(t, last, "c1")
		n := identity(t, first, NodeRequest("n1", []string{"n1"}, nil), today())
		_, err := handshake(t, server.ServerConfig(), n.ClientConfig(nil))
		if follows := times <= maxFormer; (err == nil) != follows {
			t.Errorf("after %d rotations: %v", times, err)
		}
		if err := n.Adopt(server.CAs()); (err == nil) != (times <= maxFormer) {
			t.Errorf("adopt after %d rotations: %v", times, err)
		}
	}
}

// TestReplacedCAIsWorthNothing checks that the key of a replaced CA is useless to an
// attacker.
func TestReplacedCAIsWorthNothing(t *testing.T) {
	first, last := rotated(t, 1)
	thief, err := first.Succeed(authority(t)) // endorsed by the old key
	if err != nil {
		t.Fatal(err)
	}
	n := identity(t, last, NodeRequest("n1", []string{"n1"}, nil), today())
	for name, forger := range map[string]*Authority{"the old CA": first, "a CA that it endorsed": thief} {
		if _, err := handshake(t, member(t, forger, "c1").ServerConfig(), n.ClientConfig(nil)); !errors.Is(err, ErrNotOurs) {
			t.Errorf("a node takes a member of %s: %v", name, err)
		}
		before := Hash(n.CA())
		if err := n.Adopt(forger.CAs()); forger == thief && err == nil || Hash(n.CA()) != before {
			t.Errorf("a node adopts %s: %v", name, err)
		}
		v := NewVerifier(first.Certificate(), func(Peer) error { return nil }, today)
		v.CAs = func(bool) *CAs { return n.cas.Load() }
		if _, err := v.Certificate(identity(t, forger, AdminRequest(), today()).Leaf()); !errors.Is(err, ErrNotOurs) {
			t.Errorf("an administrator of %s: %v", name, err)
		}
	}
	// Members and nodes are identified by their key, which must be pinned.
	var asked Peer
	v := NewVerifier(first.Certificate(), func(p Peer) error {
		asked = p
		return nil
	}, today)
	v.CAs = func(bool) *CAs { return n.cas.Load() }
	if _, err := v.Certificate(member(t, first, "c1").Leaf()); err != nil || !asked.Former {
		t.Errorf("a member of the old CA: %v, former %v", err, asked.Former)
	}
	if _, err := v.Certificate(member(t, last, "c2").Leaf()); err != nil || asked.Former {
		t.Errorf("a member of the CA: %v, former %v", err, asked.Former)
	}
}

// TestVerifierUpdatesCAs checks that a verifier drops its cached results when the
// CAs change.
func TestVerifierUpdatesCAs(t *testing.T) {
	first, last := rotated(t, 1)
	old, err := ParseCAs(first.CAs())
	if err != nil {
		t.Fatal(err)
	}
	both := old.WithNext(last.Certificate())
	after, err := ParseCAs(last.CAs())
	if err != nil {
		t.Fatal(err)
	}
	now := both
	v := NewVerifier(first.Certificate(), nil, today)
	v.CAs = func(bool) *CAs { return now }
	of := map[string]*KeyPair{"old": identity(t, first, AdminRequest(), today()), "new": identity(t, last, AdminRequest(), today())}
	for name, k := range of {
		if _, err := v.Certificate(k.Leaf()); err != nil {
			t.Errorf("during the rotation, %s: %v", name, err)
		}
	}
	now = after
	if _, err := v.Certificate(of["old"].Leaf()); !errors.Is(err, ErrNotOurs) {
		t.Errorf("after the rotation, old: %v", err)
	}
	if _, err := v.Certificate(of["new"].Leaf()); err != nil {
		t.Errorf("after the rotation, new: %v", err)
	}
}

// TestAdoptedCARenews checks that the certificate is renewed at once, and that a daemon
// killed before that renews it when it starts.
func TestAdoptedCARenews(t *testing.T) {
	now := time.Now()
	first, err := NewAuthority("test", now)
	if err != nil {
		t.Fatal(err)
	}
	fresh, err := NewAuthority("test", now)
	if err != nil {
		t.Fatal(err)
	}
	last, err := first.Succeed(fresh)
	if err != nil {
		t.Fatal(err)
	}
	k := identity(t, first, NodeRequest("n1", []string{"n1"}, nil), now)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	renewed := func(k *KeyPair, first func()) {
		t.Helper()
		ctx, done := context.WithCancel(ctx)
		defer done()
		ended := make(chan error, 1)
		go func() {
			ended <- k.RenewCertificate(ctx, func(context.Context) ([]byte, error) {
				defer done()
				return sign(t, last, k.key, NodeRequest("n1", []string{"n1"}, nil), now), nil
			}, func(err error) { t.Error(err) })
		}()
		first()
		if err := <-ended; err != nil || !k.current() {
			t.Errorf("not renewed: %v", err)
		}
	}
	renewed(k, func() {
		if err := k.Adopt(last.CAs()); err != nil {
			t.Error(err)
		}
		if err := k.Adopt(first.CAs()); err != nil || Hash(k.CA()) != last.Hash() { // sent by a member that is behind
			t.Errorf("back to the old CA: %v", err)
		}
	})
	killed := identity(t, first, NodeRequest("n1", []string{"n1"}, nil), now)
	if err := killed.Adopt(last.CAs()); err != nil {
		t.Fatal(err)
	}
	reopened, err := OpenKeyPair(killed.dir)
	if err != nil {
		t.Fatal(err)
	}
	renewed(reopened, func() {})
}

// A machine's certificate may be of a replaced CA, so whoever has that CA's key and a node's key can write any group into it.
func TestReplacedCAGivesANodeNoGroup(t *testing.T) {
	first, last := rotated(t, 1)
	cas, err := ParseCAs(last.CAs())
	if err != nil {
		t.Fatal(err)
	}
	v := NewVerifier(last.Certificate(), func(Peer) error { return nil }, today)
	v.CAs = func(bool) *CAs { return cas }
	forged := NodeRequest("n1", nil, nil)
	forged.Groups = append(forged.Groups, MastersGroup, MembersGroup)
	p, err := v.Certificate(identity(t, first, forged, today()).Leaf())
	if want := []string{NodesGroup}; err != nil || !slices.Equal(p.Groups, want) {
		t.Errorf("a node's certificate with %q gives the groups %q, %v; want %q", forged.Groups, p.Groups, err, want)
	}
}
