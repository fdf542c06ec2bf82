package authn

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// LocalUsers is the resource of the records of local users. No API serves it, so no right on objects lets anyone add a user.
const LocalUsers = "users.internal.wherry"

// localPrefix begins the token of a local user. The encoded name, a dot and the secret follow.
const localPrefix = "wherryuser1."

// errRevoked means that a token belongs to no local user, that its key was deleted, or that the OpenID providers no longer accept it.
var errRevoked = errors.New("the user was revoked, or the token is wrong")

// LocalUser is the record of a user who was added with `wherry user add`.
type LocalUser struct {
	Name string `json:"name"`
	// UID distinguishes successive users with the same name.
	UID string `json:"uid"`
	// Role and Namespace describe the binding that was created with the user. An empty Namespace means all namespaces.
	Role      string    `json:"role"`
	Namespace string    `json:"namespace,omitempty"`
	Added     time.Time `json:"added"`
	// Hash is the SHA-256 of the token, which is not stored.
	Hash []byte `json:"hash"`
}

// LocalUserKey returns the key of a local user's record.
func LocalUserKey(name string) api.Key { return api.Key{Resource: LocalUsers, Name: name} }

// Issue returns a new token for u, and the change that stores u unless the name is taken.
func (u LocalUser) Issue() (token string, c store.Change, err error) {
	token = localPrefix + base64.RawURLEncoding.EncodeToString([]byte(u.Name)) + "." + rand.Text()
	sum := sha256.Sum256([]byte(token))
	u.Hash = sum[:]
	b, err := json.Marshal(u)
	key := LocalUserKey(u.Name)
	return token, store.Change{Op: store.Put, If: store.Cond{Absent: true}, Key: key, Record: &api.Record{Key: key, Bytes: b}}, err
}

// DecodeLocalUser returns the user in a record of LocalUsers.
func DecodeLocalUser(r *api.Record) (u LocalUser, err error) {
	if err := json.Unmarshal(r.Bytes, &u); err != nil {
		return u, apierr.Internal(fmt.Errorf("record %s cannot be read: %w", r.Key, err))
	}
	return u, nil
}

// isLocal reports whether a token has the form of a local user's token.
func isLocal(token string) bool { return strings.HasPrefix(token, localPrefix) }

// local returns the user of a local user's token, according to the state at the given level.
func (a *Accounts) local(ctx context.Context, token string, at store.At) (api.User, error) {
	encoded, _, _ := strings.Cut(strings.TrimPrefix(token, localPrefix), ".")
	name, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil {
		return api.User{}, errRevoked
	}
	snap, err := a.cfg.State.Snapshot(ctx, at)
	if err != nil {
		return api.User{}, err
	}
	r, ok := snap.Get(LocalUserKey(string(name)))
	if !ok {
		return api.User{}, errRevoked
	}
	u, err := DecodeLocalUser(r)
	if err != nil {
		return api.User{}, err
	}
	if sum := sha256.Sum256([]byte(token)); subtle.ConstantTimeCompare(sum[:], u.Hash) != 1 {
		return api.User{}, errRevoked
	}
	return api.User{Name: u.Name, UID: u.UID}, nil
}

// StillValid checks a token that this member has accepted before against this member's state. Of a service account's token it checks
// only the signing key and the node's key. It does not block.
func (a *Accounts) StillValid(token string) error {
	ctx := context.Background()
	if isLocal(token) {
		_, err := a.local(ctx, token, store.At{Level: store.Any})
		return err
	}
	if _, ok := a.cfg.Static.find(token); ok { // it may name a service account
		return nil
	}
	if snap, keys, err := a.now(ctx); err == nil {
		if b, ok := keys.Signed(token); ok {
			return a.checkNodeKey(snap, b)
		}
	}
	if a.cfg.External == nil {
		return errRevoked
	}
	if err := a.cfg.External.StillValid(ctx, token); err != nil {
		return fmt.Errorf("%w: %w", errRevoked, err)
	}
	return nil
}
