package satoken

import (
	"errors"
	"fmt"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// LegacyIssuer is the issuer of tokens that are stored in Secrets.
const LegacyIssuer = "kubernetes/serviceaccount"

// ErrLegacy means that a token belongs to a Secret and has to be verified with VerifyLegacy.
var ErrLegacy = errors.New("the token belongs to a Secret")

// Legacy holds the claims of a token that is stored in a Secret of type
// kubernetes.io/service-account-token. The token does not expire; it is valid as long as the Secret
// contains it.
type Legacy struct {
	Namespace  string `json:"kubernetes.io/serviceaccount/namespace"`
	Secret     string `json:"kubernetes.io/serviceaccount/secret.name"`
	Account    string `json:"kubernetes.io/serviceaccount/service-account.name"`
	AccountUID string `json:"kubernetes.io/serviceaccount/service-account.uid"`
}

// legacyClaims are all claims of such a token.
type legacyClaims struct {
	Issuer  string `json:"iss"`
	Subject string `json:"sub"`
	Legacy
}

// SignLegacy signs a token for a Secret with the newest key.
func (s *KeySet) SignLegacy(l Legacy) (string, error) {
	return s.sign(legacyClaims{Issuer: LegacyIssuer, Subject: Subject(l.Namespace, l.Account), Legacy: l})
}

// VerifyLegacy returns the claims of a Secret's token if it was signed with one of the keys. The
// caller has to check that the Secret still contains the token.
func (s *KeySet) VerifyLegacy(token string) (Legacy, error) {
	t, key, err := s.opened(token)
	if err != nil {
		return Legacy{}, err
	}
	var c legacyClaims
	if err := t.Claims(&key.private.PublicKey, &c); err != nil {
		return Legacy{}, fmt.Errorf("%w: the signature is wrong", ErrInvalid)
	}
	namesAccount := c.Subject == Subject(c.Namespace, c.Account) && c.AccountUID != ""
	// Such a token does not expire, so it must name the Secret by which it can be revoked.
	if c.Issuer != LegacyIssuer || !namesAccount || c.Secret == "" {
		return Legacy{}, fmt.Errorf("%w: it names no service account and Secret", ErrInvalid)
	}
	return c.Legacy, nil
}

// Forgotten reports whether token is a Secret's token signed with a key that is no longer in the
// set, so that it is no longer accepted.
func (s *KeySet) Forgotten(token string) bool {
	if len(token) > maxToken {
		return false
	}
	t, err := jwt.ParseSigned(token, []jose.SignatureAlgorithm{Algorithm})
	if err != nil || len(t.Headers) != 1 {
		return false
	}
	var c legacyClaims
	_, known := s.find(t.Headers[0].KeyID)
	return !known && t.UnsafeClaimsWithoutVerification(&c) == nil && c.Issuer == LegacyIssuer
}
