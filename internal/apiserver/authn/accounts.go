package authn

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/satoken"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/store"
)

// Keys of a user's extra attributes that describe its token.
const (
	extraCredential = "authentication.kubernetes.io/credential-id"
	extraPodName    = "authentication.kubernetes.io/pod-name"
	extraPodUID     = "authentication.kubernetes.io/pod-uid"
	extraNodeName   = "authentication.kubernetes.io/node-name"
	extraNodeUID    = "authentication.kubernetes.io/node-uid"
)

const (
	// stillValid is how long a token remains valid after the deletionTimestamp of an object that it
	// is bound to, so that a terminating pod can still use the API.
	stillValid = time.Minute
	// keepKeys is how long a key is accepted after it was replaced. It exceeds the lifetime of any
	// token.
	keepKeys = longest + 24*time.Hour
	// maxKeys bounds the number of keys accepted at a time.
	maxKeys = 32
	// longest is the maximum lifetime of a token. Requests with the default lifetime of the token
	// volume also get this lifetime, because old programs read their token only once.
	longest = 365 * 24 * time.Hour
	// asMounted is the token lifetime that the volume of every pod requests.
	asMounted = 3607 * time.Second
)

// tokenKeysKey names the record of the signing keys. Its resource is encrypted at rest.
func tokenKeysKey() api.Key { return api.Key{Resource: "tokenkeys" + seal.Suffix, Name: "cluster"} }

// External is what Accounts needs of oidc.Issuers.
type External interface {
	User(ctx context.Context, token string) (u api.User, ours bool, err error)
	StillValid(ctx context.Context, token string) error
}

// AccountsConfig configures Accounts.
type AccountsConfig struct {
	State store.Reader
	// Issuer is the URL of the issuer in all tokens, and the default audience.
	Issuer string
	// Static contains the tokens of a token file, which are valid for the API itself.
	Static Tokens
	// External authenticates the tokens of other issuers, which are valid for the API itself. It may be nil.
	External External
	// NodeKey is cluster.NodeKey. If it is nil, tokens outlast the key of their node.
	NodeKey func(snap *store.Snapshot, node string) (string, error)
	// Now returns the current time; nil means time.Now.
	Now func() time.Time
}

// Accounts issues tokens of service accounts and accepts them for as long as the objects that they
// are bound to exist. It is safe for concurrent use.
type Accounts struct {
	cfg AccountsConfig

	mu       sync.Mutex // guards the cached keys
	keys     *satoken.KeySet
	keysFrom uint64
}

// NewAccounts returns an Accounts.
func NewAccounts(cfg AccountsConfig) *Accounts {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.NodeKey == nil {
		cfg.NodeKey = func(*store.Snapshot, string) (string, error) { return "", nil }
	}
	return &Accounts{cfg: cfg}
}

// FoundKeys returns the change that stores a new cluster's first key.
func FoundKeys(now time.Time) (store.Change, error) {
	s, err := satoken.New(now)
	if err != nil {
		return store.Change{}, err
	}
	return putKeys(s, store.Cond{Absent: true})
}

func putKeys(s *satoken.KeySet, cond store.Cond) (store.Change, error) {
	b, err := s.Encode()
	if err != nil {
		return store.Change{}, err
	}
	key := tokenKeysKey()
	return store.Change{Op: store.Put, If: cond, Key: key, Record: &api.Record{Key: key, Bytes: b}}, nil
}

// MaintainKeys creates the first key if the cluster has no key, and removes keys whose tokens must all
// have expired.
func (a *Accounts) MaintainKeys(ctx context.Context, w store.Writer) error {
	snap, err := a.cfg.State.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return err
	}
	r, ok := snap.Get(tokenKeysKey())
	if !ok {
		c, err := FoundKeys(a.cfg.Now())
		if err != nil {
			return err
		}
		return commitKeys(ctx, w, c)
	}
	keys, err := a.keysOf(snap)
	if err != nil {
		return err
	}
	retained := keys.Pruned(a.cfg.Now(), keepKeys)
	if len(retained.Keys()) == len(keys.Keys()) {
		return nil
	}
	c, err := putKeys(retained, store.Cond{Revision: r.Revision})
	if err != nil {
		return err
	}
	return commitKeys(ctx, w, c)
}

// RotateKeys adds a new key, which signs all tokens from now on. It returns the key's id and the
// number of accepted keys. Tokens signed by the previous keys stay valid until they expire.
func (a *Accounts) RotateKeys(ctx context.Context, w store.Writer) (id string, accepted int, err error) {
	snap, err := a.cfg.State.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return "", 0, err
	}
	keys, err := a.keysOf(snap)
	if err != nil {
		return "", 0, err
	}
	now := a.cfg.Now()
	if retained := keys.Pruned(now, keepKeys).Keys(); len(retained) >= maxKeys {
		return "", 0, apierr.New(apierr.ErrConflict, "tokens signed with %d keys are already accepted, which is the maximum; "+
			"the oldest key is deleted on %s, so rotate again after that",
			len(retained), retained[len(retained)-2].Created.Add(keepKeys).Format(time.DateOnly))
	}
	if keys, err = keys.Rotated(now, keepKeys); err != nil {
		return "", 0, err
	}
	return replaceKeys(ctx, w, snap, keys)
}

// ForgetKeys removes all keys except the signing key, so tokens of the other keys are refused from
// then on. It returns the same values as RotateKeys.
func (a *Accounts) ForgetKeys(ctx context.Context, w store.Writer) (id string, accepted int, err error) {
	snap, err := a.cfg.State.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return "", 0, err
	}
	keys, err := a.keysOf(snap)
	if err != nil {
		return "", 0, err
	}
	return replaceKeys(ctx, w, snap, keys.Newest())
}

func replaceKeys(ctx context.Context, w store.Writer, snap *store.Snapshot, keys *satoken.KeySet) (id string, accepted int, err error) {
	r, _ := snap.Get(tokenKeysKey())
	c, err := putKeys(keys, store.Cond{Revision: r.Revision})
	if err != nil {
		return "", 0, err
	}
	if _, err := w.Commit(ctx, store.Command{Changes: []store.Change{c}}); err != nil {
		if _, ok := errors.AsType[*store.CompareError](err); ok {
			err = apierr.New(apierr.ErrConflict, "the keys were changed at the same time; check whether you still need to rotate them")
		}
		return "", 0, err
	}
	all := keys.Keys()
	return all[0].ID, len(all), nil
}

// SigningKey returns the id of the key that signs tokens, or "" if it cannot be determined.
func (a *Accounts) SigningKey() string {
	_, keys, err := a.now(context.Background())
	if err != nil || len(keys.Keys()) == 0 {
		return ""
	}
	return keys.Keys()[0].ID
}

func commitKeys(ctx context.Context, w store.Writer, c store.Change) error {
	_, err := w.Commit(ctx, store.Command{Changes: []store.Change{c}})
	if _, ok := errors.AsType[*store.CompareError](err); ok {
		return nil // another member was faster; use its key
	}
	return err
}

// keysOf returns the keys stored in a snapshot.
func (a *Accounts) keysOf(snap *store.Snapshot) (*satoken.KeySet, error) {
	r, ok := snap.Get(tokenKeysKey())
	if !ok {
		return nil, apierr.Unavailable("the cluster has no key for service account tokens yet")
	}
	if seal.Is(r.Bytes) {
		return nil, apierr.Unavailable("the keys for service account tokens are encrypted, " +
			"and this member has not received the data key yet; try again, or use another member")
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.keys != nil && a.keysFrom == r.Revision {
		return a.keys, nil
	}
	s, err := satoken.Decode(r.Bytes)
	if err != nil {
		return nil, apierr.Internal(err)
	}
	a.keys = s
	a.keysFrom = r.Revision
	return s, nil
}

func (a *Accounts) now(ctx context.Context) (*store.Snapshot, *satoken.KeySet, error) {
	snap, err := a.cfg.State.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return nil, nil, err
	}
	keys, err := a.keysOf(snap)
	return snap, keys, err
}

// JWKS returns the public keys as a JSON Web Key Set.
func (a *Accounts) JWKS(ctx context.Context) ([]byte, error) {
	_, keys, err := a.now(ctx)
	if err != nil {
		return nil, err
	}
	return keys.JWKS()
}

// Discovery returns the OpenID discovery document, which contains the issuer and the URL of its
// keys.
func (a *Accounts) Discovery(context.Context) ([]byte, error) {
	return satoken.Discovery(a.cfg.Issuer, a.cfg.Issuer+"/openid/v1/jwks")
}

// User returns the user of a token whose audience is the API itself.
func (a *Accounts) User(ctx context.Context, token string) (api.User, error) {
	u, _, err := a.Review(ctx, token, nil)
	return u, err
}

// Review returns the user of a token that is valid for at least one of the audiences, and the
// audiences for which it is valid. No audiences means the API's own.
func (a *Accounts) Review(ctx context.Context, token string, audiences []string) (api.User, []string, error) {
	if u, ok, err := a.other(ctx, token); err != nil {
		return api.User{}, nil, err
	} else if ok {
		if len(audiences) > 0 && !slices.Contains(audiences, a.cfg.Issuer) {
			return api.User{}, nil, fmt.Errorf("the token is for the audience %q, not for %q", a.cfg.Issuer, audiences)
		}
		return u, []string{a.cfg.Issuer}, nil
	}
	snap, keys, err := a.now(ctx)
	if err != nil {
		return api.User{}, nil, err
	}
	now := a.cfg.Now()
	c, err := keys.Verify(token, a.cfg.Issuer, now)
	if errors.Is(err, satoken.ErrLegacy) {
		return a.legacy(ctx, snap, keys, token, audiences)
	}
	if err != nil {
		return api.User{}, nil, err
	}
	if len(audiences) == 0 {
		audiences = []string{a.cfg.Issuer}
	}
	var meant []string
	for _, want := range audiences {
		if c.Audience.Contains(want) {
			meant = append(meant, want)
		}
	}
	if len(meant) == 0 {
		return api.User{}, nil, fmt.Errorf("token audiences %q is invalid for the target audiences %q", []string(c.Audience), audiences)
	}
	if err := a.bound(snap, c.Bound, now); err != nil {
		// This member may lag behind the member that just created the account.
		fresh, ferr := a.cfg.State.Snapshot(ctx, store.At{Level: store.Linearizable})
		switch {
		case ferr != nil:
			return api.User{}, nil, ferr // without current state, the token must not be reported as invalid
		case fresh.Revision() == snap.Revision():
			return api.User{}, nil, err
		}
		if err := a.bound(fresh, c.Bound, now); err != nil {
			return api.User{}, nil, err
		}
	}
	return userOf(c), meant, nil
}

// other returns the user of a token that does not belong to a service account. ok is false for all other tokens.
func (a *Accounts) other(ctx context.Context, token string) (u api.User, ok bool, err error) {
	if u, ok := a.cfg.Static.find(token); ok {
		return u, true, nil
	}
	if m := bootstrapToken.FindStringSubmatch(token); m != nil {
		u, err = a.bootstrap(ctx, m[1], m[2])
		return u, true, err
	}
	if isLocal(token) { // a member that lags behind or is cut off must not accept a revoked token
		u, err = a.local(ctx, token, store.At{Level: store.Linearizable})
		return u, true, err
	}
	if a.cfg.External != nil {
		return a.cfg.External.User(ctx, token)
	}
	return api.User{}, false, nil
}

// bound checks that all objects that a token is bound to exist, and that its node has the same key.
func (a *Accounts) bound(snap *store.Snapshot, b satoken.Bound, now time.Time) error {
	for _, on := range []struct {
		resource, namespace string
		ref                 *satoken.Ref
	}{
		{"serviceaccounts", b.Namespace, &b.ServiceAccount}, {"secrets", b.Namespace, b.Secret},
		{"pods", b.Namespace, b.Pod}, {"nodes", "", b.Node},
	} {
		// A pod's token is bound to the pod, and outlasts the Node object.
		informative := on.resource == "nodes" && b.Pod != nil
		if on.ref == nil || informative {
			continue
		}
		r, ok := snap.Get(api.Key{Resource: on.resource, Namespace: on.namespace, Name: on.ref.Name})
		if !ok || r.UID != on.ref.UID {
			return fmt.Errorf("the token is bound to %s %q, which no longer exists", on.resource, on.ref.Name)
		}
		if !r.Index.Deleting {
			continue
		}
		obj, err := store.Decode[api.Object](snap, r)
		if err != nil {
			return err
		}
		if d := obj.GetDeletionTimestamp(); d != nil && now.After(d.Add(stillValid)) {
			return fmt.Errorf("the token is bound to %s %q, which has been deleted", on.resource, on.ref.Name)
		}
	}
	return a.checkNodeKey(snap, b)
}

// checkNodeKey refuses the tokens that a removed or replaced machine may have.
func (a *Accounts) checkNodeKey(snap *store.Snapshot, b satoken.Bound) error {
	if b.Node == nil || b.NodeKey == "" {
		return nil
	}
	key, err := a.cfg.NodeKey(snap, b.Node.Name)
	if err == nil && key != b.NodeKey {
		return fmt.Errorf("%w: node %q was removed or replaced", errRevoked, b.Node.Name)
	}
	return err
}

// CheckRequester refuses a node that was removed or replaced after its request had been authenticated. Issue would bind its token to
// the successor's key, or to none.
func (a *Accounts) CheckRequester(snap *store.Snapshot, node string, u api.User) error {
	err := a.checkNodeKey(snap, satoken.Bound{Node: &satoken.Ref{Name: node}, NodeKey: u.UID})
	if errors.Is(err, errRevoked) {
		return apierr.New(apierr.ErrUnauthorized, "Unauthorized: %w", err)
	}
	return err
}

func userOf(c satoken.Claims) api.User {
	b := c.Bound
	u := api.User{
		Name: c.Subject, UID: b.ServiceAccount.UID,
		Groups: []string{allServiceAccounts, allServiceAccounts + ":" + b.Namespace},
		Extra:  map[string][]string{},
	}
	if c.ID != "" {
		u.Extra[extraCredential] = []string{"JTI=" + c.ID}
	}
	if b.Pod != nil {
		u.Extra[extraPodName] = []string{b.Pod.Name}
		u.Extra[extraPodUID] = []string{b.Pod.UID}
	}
	if b.Node != nil {
		u.Extra[extraNodeName] = []string{b.Node.Name}
		if b.Node.UID != "" {
			u.Extra[extraNodeUID] = []string{b.Node.UID}
		}
	}
	return u
}

// Issue answers a token request for an account. The request is already validated; Issue checks the
// object that the token is to be bound to.
func (a *Accounts) Issue(snap *store.Snapshot, account *corev1.ServiceAccount, r *authenticationv1.TokenRequest) error {
	keys, err := a.keysOf(snap)
	if err != nil {
		return err
	}
	ref := satoken.Ref{Name: account.Name, UID: string(account.UID)}
	b := satoken.Bound{Namespace: account.Namespace, ServiceAccount: ref}
	if err := bind(snap, account, r.Spec.BoundObjectRef, &b); err != nil {
		return err
	}
	if b.Node != nil {
		if b.NodeKey, err = a.cfg.NodeKey(snap, b.Node.Name); err != nil {
			return err
		}
	}
	if len(r.Spec.Audiences) == 0 {
		r.Spec.Audiences = []string{a.cfg.Issuer}
	}
	now := a.cfg.Now()
	lasts := min(time.Duration(*r.Spec.ExpirationSeconds)*time.Second, longest)
	want := satoken.Request{Issuer: a.cfg.Issuer, Audiences: r.Spec.Audiences, Bound: b, Now: now, Lasts: lasts}
	if b.Pod != nil && lasts == asMounted && slices.Equal(r.Spec.Audiences, []string{a.cfg.Issuer}) {
		want.Lasts = longest
		want.WarnAfter = lasts
	}
	token, err := keys.Sign(want)
	if err != nil {
		return apierr.Internal(err)
	}
	r.Status = authenticationv1.TokenRequestStatus{Token: token,
		ExpirationTimestamp: metav1.Time{Time: now.Add(lasts).Truncate(time.Second)}}
	return nil
}

// bind looks up the object that a token is to be bound to.
func bind(snap *store.Snapshot, account *corev1.ServiceAccount, on *authenticationv1.BoundObjectReference, b *satoken.Bound) error {
	if on == nil {
		return nil
	}
	key := api.Key{Namespace: account.Namespace, Name: on.Name}
	switch on.Kind {
	case "Pod":
		key.Resource = "pods"
	case "Secret":
		key.Resource = "secrets"
	case "Node":
		key = api.Key{Resource: "nodes", Name: on.Name}
	default:
		return apierr.BadRequest("cannot bind token for serviceaccount to object of type %s", on.Kind)
	}
	r, ok := snap.Get(key)
	if !ok {
		return apierr.NotFound(key.Resource, on.Name)
	}
	if on.UID != "" && string(on.UID) != r.UID {
		return apierr.Conflict(key.Resource, on.Name, fmt.Errorf("the UID in the bound object reference (%s) does not match the UID in "+
			"record. The object might have been deleted and then recreated", on.UID))
	}
	ref := &satoken.Ref{Name: on.Name, UID: r.UID}
	switch on.Kind {
	case "Secret":
		b.Secret = ref
	case "Node":
		b.Node = ref
	case "Pod":
		b.Pod = ref
		pod, err := store.Decode[*corev1.Pod](snap, r)
		if err != nil {
			return err
		}
		if pod.Spec.ServiceAccountName != account.Name {
			return apierr.BadRequest("cannot bind token for serviceaccount %q to pod running with different serviceaccount name.",
				account.Name)
		}
		b.Node = nodeOf(snap, pod)
	}
	return nil
}

// nodeOf returns nil for a pod without a node. The result lacks the UID if the Node is missing: the token must still end with the
// machine's key.
func nodeOf(snap *store.Snapshot, pod *corev1.Pod) *satoken.Ref {
	if pod.Spec.NodeName == "" {
		return nil
	}
	ref := &satoken.Ref{Name: pod.Spec.NodeName}
	if node, ok := snap.Get(api.Key{Resource: "nodes", Name: ref.Name}); ok {
		ref.UID = node.UID
	}
	return ref
}
