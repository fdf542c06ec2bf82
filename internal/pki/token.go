package pki

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"encoding/base32"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"
)

// Reasons to reject a join token, for errors.Is. The error's text has the details.
var (
	ErrTokenMalformed = errors.New("malformed join token")
	ErrTokenWrongCA   = errors.New("join token is for another cluster")
	ErrTokenUnknown   = errors.New("unknown join token")
	ErrTokenRole      = errors.New("join token for another role")
	ErrTokenExpired   = errors.New("expired join token")
)

const (
	tokenFormat = "wherry1"
	idLen       = 8
	secretLen   = 32 // characters of 5 bits
)

// Token lets machines join a cluster, any number of times until it expires. It
// identifies the cluster by the hash of its CA. Its text form is
// wherry1.ID.SECRET.CAHASH.
type Token struct {
	ID     string // not secret
	Secret string
	CAHash string
}

// StoredToken is the form in which the cluster stores a token, without the secret.
type StoredToken struct {
	ID         string    `json:"id"`
	SecretHash []byte    `json:"secretHash"`
	Role       Role      `json:"role"`
	Expires    time.Time `json:"expires"`
	// Replace is the only name under which the token admits a machine, or "" for any free name. ReplaceKey is the key
	// that was pinned for that name when the token was created. The token replaces no other key, so it works once.
	Replace    string `json:"replace,omitempty"`
	ReplaceKey string `json:"replaceKey,omitempty"`
}

// NewToken creates a token for the cluster whose CA has this hash.
func NewToken(caHash string) (Token, error) {
	b := make([]byte, (idLen+secretLen)*5/8)
	if _, err := rand.Read(b); err != nil {
		return Token{}, fmt.Errorf("generate join token: %w", err)
	}
	text := strings.ToLower(base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(b))
	return Token{ID: text[:idLen], Secret: text[idLen:], CAHash: caHash}, nil
}

// String returns the text form, which is secret.
func (t Token) String() string {
	return strings.Join([]string{tokenFormat, t.ID, t.Secret, t.CAHash}, ".")
}

// Presented returns the part that the joining machine sends, which is also secret.
func (t Token) Presented() string { return t.ID + "." + t.Secret }

// Stored returns the form in which the cluster stores t.
func (t Token) Stored(role Role, expires time.Time) StoredToken {
	return StoredToken{ID: t.ID, SecretHash: secretHash(t.Secret), Role: role, Expires: expires}
}

// ParseToken parses the text form and ignores surrounding white space. Its errors never
// contain the secret.
func ParseToken(text string) (Token, error) {
	parts := strings.Split(strings.TrimSpace(text), ".")
	if parts[0] != tokenFormat {
		return Token{}, malformed("it does not begin with %q", tokenFormat+".")
	}
	if len(parts) != 4 {
		return Token{}, malformed("it has %d parts instead of 4 (%s.ID.SECRET.CAHASH)", len(parts), tokenFormat)
	}
	t := Token{ID: parts[1], Secret: parts[2], CAHash: parts[3]}
	if err := t.check(); err != nil {
		return Token{}, err
	}
	if b, err := hex.DecodeString(t.CAHash); err != nil || len(b) != sha256.Size {
		return Token{}, malformed("its last part is not the hash of a CA (64 hexadecimal digits)")
	}
	return t, nil
}

// ParsePresented parses the result of Presented.
func ParsePresented(text string) (Token, error) {
	id, secret, ok := strings.Cut(text, ".")
	if !ok {
		return Token{}, malformed("want ID.SECRET")
	}
	t := Token{ID: id, Secret: secret}
	return t, t.check()
}

func (t Token) check() error {
	if !coded(t.ID, idLen) {
		return malformed("its ID is not %d characters of a-z2-7", idLen)
	}
	if !coded(t.Secret, secretLen) {
		return malformed("its secret is not %d characters of a-z2-7", secretLen)
	}
	return nil
}

// Check returns nil if t admits a machine with the given role now. stored is the record
// that the cluster has for t's ID, or nil if there is none.
func (t Token) Check(stored *StoredToken, role Role, now time.Time) error {
	if stored == nil {
		return fmt.Errorf("%w: token %q does not exist; it was deleted, or belongs to another cluster", ErrTokenUnknown, t.ID)
	}
	if subtle.ConstantTimeCompare(secretHash(t.Secret), stored.SecretHash) != 1 {
		return fmt.Errorf("%w: wrong secret for token %q", ErrTokenUnknown, t.ID)
	}
	if !now.Before(stored.Expires) {
		return fmt.Errorf("%w: %q expired at %s; create a new one with `wherry cluster token create`",
			ErrTokenExpired, t.ID, stored.Expires.UTC().Format(time.RFC3339))
	}
	if stored.Role != role {
		return fmt.Errorf("%w: %q is for joining as %s, not as %s; create one with `wherry cluster token create --role %[4]s`",
			ErrTokenRole, t.ID, joined(stored.Role), joined(role))
	}
	return nil
}

// joined returns the name of the role in the command that creates a token.
func joined(r Role) string {
	if r == Member {
		return "control"
	}
	return string(r)
}

// CheckCA returns an error unless ca is the CA that t names.
func (t Token) CheckCA(ca *x509.Certificate) error {
	if got := Hash(ca); subtle.ConstantTimeCompare([]byte(got), []byte(t.CAHash)) != 1 {
		return fmt.Errorf("%w: its CA is %.16s…, the server's is %.16s…", ErrTokenWrongCA, t.CAHash, got)
	}
	return nil
}

func malformed(format string, args ...any) error {
	return fmt.Errorf("%w: %s; copy it whole from `wherry cluster token create`", ErrTokenMalformed, fmt.Sprintf(format, args...))
}

func coded(s string, n int) bool {
	return len(s) == n && strings.Trim(s, "abcdefghijklmnopqrstuvwxyz234567") == ""
}

// secretHash needs no salt and no slow hash: the secret is 160 random bits.
func secretHash(secret string) []byte {
	sum := sha256.Sum256([]byte(secret))
	return sum[:]
}
