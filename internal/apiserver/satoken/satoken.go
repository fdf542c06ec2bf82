// Package satoken signs and verifies the tokens of service accounts: JSON Web Tokens signed with
// ES256 by one of the cluster's keys. It does not access objects: callers have to check that the
// account still exists.
package satoken

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// Algorithm is the signature algorithm of the tokens.
const Algorithm = jose.ES256

var (
	// ErrExpired means that a token has expired.
	ErrExpired = errors.New("the token has expired")
	// ErrInvalid means that a token was not issued by this cluster.
	ErrInvalid = errors.New("the token is not valid")
)

// Ref identifies an object. A new object with the same name has another UID.
type Ref struct {
	Name string `json:"name"`
	UID  string `json:"uid"`
}

// Bound is the Kubernetes part of a token's claims: its account, and the objects to which it is
// bound. If any of these objects is deleted, the token becomes invalid.
type Bound struct {
	Namespace      string           `json:"namespace"`
	ServiceAccount Ref              `json:"serviceaccount"`
	Pod            *Ref             `json:"pod,omitempty"`
	Secret         *Ref             `json:"secret,omitempty"`
	Node           *Ref             `json:"node,omitempty"`
	WarnAfter      *jwt.NumericDate `json:"warnafter,omitempty"`
	// NodeKey is the hash of the key that Node had. It tells a machine from its successor, which gets the same Node and pods.
	NodeKey string `json:"nodekey,omitempty"`
}

// Claims are all claims of a token.
type Claims struct {
	jwt.Claims
	Bound Bound `json:"kubernetes.io"`
}

// Request specifies a token to be signed.
type Request struct {
	Issuer    string
	Audiences []string
	Bound     Bound
	Now       time.Time
	// Lasts is the validity period. WarnAfter is the time after which the holder should have
	// replaced the token; 0 means never.
	Lasts, WarnAfter time.Duration
}

// Subject returns the user name of a service account.
func Subject(namespace, name string) string { return "system:serviceaccount:" + namespace + ":" + name }

// Sign signs a token with the newest key.
func (s *KeySet) Sign(r Request) (string, error) {
	if r.WarnAfter > 0 {
		r.Bound.WarnAfter = jwt.NewNumericDate(r.Now.Add(r.WarnAfter))
	}
	return s.sign(Claims{
		Claims: jwt.Claims{
			Issuer: r.Issuer, Subject: Subject(r.Bound.Namespace, r.Bound.ServiceAccount.Name), Audience: r.Audiences,
			IssuedAt: jwt.NewNumericDate(r.Now), NotBefore: jwt.NewNumericDate(r.Now), Expiry: jwt.NewNumericDate(r.Now.Add(r.Lasts)),
			ID: uuid(),
		},
		Bound: r.Bound,
	})
}

// sign signs claims with the newest key.
func (s *KeySet) sign(claims any) (string, error) {
	if len(s.keys) == 0 {
		return "", errors.New("there is no key for signing tokens")
	}
	key := s.keys[0]
	signer, err := jose.NewSigner(
		jose.SigningKey{Algorithm: Algorithm, Key: jose.JSONWebKey{Key: key.private, KeyID: key.ID}},
		new(jose.SignerOptions).WithType("JWT"))
	if err != nil {
		return "", fmt.Errorf("sign a token: %w", err)
	}
	token, err := jwt.Signed(signer).Claims(claims).Serialize()
	if err != nil {
		return "", fmt.Errorf("sign a token: %w", err)
	}
	return token, nil
}

// maxToken is the maximum length of tokens that are parsed.
const maxToken = 16 << 10

// Verify returns the claims of a token if it was signed with one of the keys for the issuer and is
// valid now. It does not check the audience.
func (s *KeySet) Verify(token, issuer string, now time.Time) (Claims, error) {
	c, err := s.claims(token)
	if err != nil {
		return Claims{}, err
	}
	b := c.Bound
	switch {
	case c.Issuer == LegacyIssuer && c.Issuer != issuer:
		return Claims{}, ErrLegacy
	case c.Issuer != issuer:
		return Claims{}, fmt.Errorf("%w: its issuer is %q, not %q", ErrInvalid, c.Issuer, issuer)
	case c.Expiry == nil || c.Subject != Subject(b.Namespace, b.ServiceAccount.Name) || b.ServiceAccount.UID == "":
		return Claims{}, fmt.Errorf("%w: it names no service account", ErrInvalid)
	}
	switch err := c.ValidateWithLeeway(jwt.Expected{Time: now}, leeway); {
	case errors.Is(err, jwt.ErrExpired):
		return Claims{}, ErrExpired
	case err != nil:
		return Claims{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return c, nil
}

// claims checks only the signature of a token. The result is shared and read-only.
func (s *KeySet) claims(token string) (Claims, error) {
	id := sha256.Sum256([]byte(token))
	if c, ok := s.verified.Get(id); ok {
		return c, nil
	}
	t, key, err := s.opened(token)
	if err != nil {
		return Claims{}, err
	}
	var c Claims
	if err := t.Claims(&key.private.PublicKey, &c); err != nil {
		return Claims{}, fmt.Errorf("%w: the signature is wrong", ErrInvalid)
	}
	return s.verified.Add(id, c, len(token)), nil
}

// opened parses a token and returns it with the key that its header specifies. It does not verify
// the signature.
func (s *KeySet) opened(token string) (*jwt.JSONWebToken, Key, error) {
	if len(token) > maxToken {
		return nil, Key{}, fmt.Errorf("%w: it is too long", ErrInvalid)
	}
	t, err := jwt.ParseSigned(token, []jose.SignatureAlgorithm{Algorithm})
	if err != nil || len(t.Headers) != 1 {
		return nil, Key{}, fmt.Errorf("%w: it is not a signed JSON Web Token", ErrInvalid)
	}
	key, ok := s.find(t.Headers[0].KeyID)
	if !ok {
		return nil, Key{}, fmt.Errorf("%w: no key of this cluster signed it", ErrInvalid)
	}
	return t, key, nil
}

// leeway tolerates small differences between the clocks of members. It is shorter than the time
// that remains when a token is last refreshed.
const leeway = 10 * time.Second

// uuid returns a random UUID.
func uuid() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails
	b[6] = b[6]&0x0f | 0x40
	b[8] = b[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// Signed reports whether one of the keys has signed a token, which may have expired or belong to a Secret, and to what it is bound.
func (s *KeySet) Signed(token string) (Bound, bool) {
	c, err := s.claims(token)
	return c.Bound, err == nil
}
