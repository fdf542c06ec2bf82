package oidc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"k8s.io/apiserver/pkg/apis/apiserver"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	authcel "k8s.io/apiserver/pkg/authentication/cel"
	"k8s.io/apiserver/pkg/authentication/user"
	kubeoidc "k8s.io/apiserver/plugin/pkg/authenticator/token/oidc"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
)

// reserved begins the names of the cluster's own users and groups, which a provider must not be able to
// assign.
const reserved = "system:"

// issuer authenticates the tokens of one provider. Kubernetes' authenticator checks a token's claims and maps
// them to a user. It gets the signature checked by our own key set, because the library's would fetch keys
// during a request, as often as anyone sends a forged token, and without a limit on their size.
type issuer struct {
	config apiserver.JWTAuthenticator
	keys   *keys
	tokens authenticator.Token
}

func newIssuer(config apiserver.JWTAuthenticator, k *keys, expressions authcel.Compiler) (*issuer, error) {
	i := &issuer{config: config, keys: k}
	config.Issuer.DiscoveryURL = "" // the library refuses it together with a key set
	// With a key set and without distributed claims, the library uses neither the context nor the client.
	tokens, err := kubeoidc.New(context.Background(), kubeoidc.Options{
		JWTAuthenticator:     config,
		KeySet:               i,
		Client:               &http.Client{},
		Compiler:             expressions,
		SupportedSigningAlgs: kubeoidc.AllValidSigningAlgorithms(),
	})
	if err != nil {
		return nil, err
	}
	i.tokens = tokens
	return i, nil
}

// attempt is the state of one call of the library, which passes only the context on to VerifySignature.
type attempt struct {
	accepted bool      // the token was accepted before
	expires  time.Time // set by VerifySignature
	err      error     // of VerifySignature; the library would drop its kind
}

type attemptKey struct{}

// authenticate checks a token's signature, issuer, dates, audience and claims, and returns its user. If the
// token was accepted before, it skips the signature.
func (i *issuer) authenticate(ctx context.Context, token string, accepted bool) (api.User, error) {
	a := &attempt{accepted: accepted}
	response, ok, err := i.tokens.AuthenticateToken(context.WithValue(ctx, attemptKey{}, a), token)
	switch {
	case a.err != nil:
		return api.User{}, a.err
	case err != nil:
		return api.User{}, err
	case !ok:
		return api.User{}, errors.New("the token is malformed")
	}
	return i.user(response.User, a.expires)
}

// VerifySignature implements the library's key set: it returns the payload of a token with a valid signature.
func (i *issuer) VerifySignature(ctx context.Context, token string) ([]byte, error) {
	a := ctx.Value(attemptKey{}).(*attempt)
	payload, err := i.payload(ctx, token, a.accepted)
	if err == nil {
		a.expires, err = i.inspect(payload)
	}
	a.err = err
	return payload, err
}

func (i *issuer) payload(ctx context.Context, token string, accepted bool) ([]byte, error) {
	if accepted {
		return unverifiedPayload(token)
	}
	return i.keys.verify(ctx, token)
}

// inspect returns a token's expiry. It refuses groups that are a distributed claim, which the library would
// fetch from any URL that the token names.
func (i *issuer) inspect(payload []byte) (expires time.Time, _ error) {
	var claims map[string]any
	if err := json.Unmarshal(payload, &claims); err != nil {
		return time.Time{}, err
	}
	distributed, _ := claims["_claim_names"].(map[string]any)
	if _, ok := distributed[i.config.ClaimMappings.Groups.Claim]; ok {
		return time.Time{}, errors.New("the groups are a distributed claim, which is not supported; " +
			"make the provider put them into the token")
	}
	seconds, ok := claims["exp"].(float64)
	if !ok {
		return time.Time{}, errors.New("the claim exp must be a number")
	}
	return time.Unix(int64(seconds), 0), nil
}

// user converts the library's user. Unlike Kubernetes, it refuses reserved names and an empty claim as the
// user's name, and it drops empty group names.
func (i *issuer) user(info user.Info, expires time.Time) (api.User, error) {
	userPrefix := ptr.Deref(i.config.ClaimMappings.Username.Prefix, "")
	groupPrefix := ptr.Deref(i.config.ClaimMappings.Groups.Prefix, "")
	u := api.User{
		Name:    info.GetName(),
		UID:     info.GetUID(),
		Groups:  slices.DeleteFunc(info.GetGroups(), func(group string) bool { return group == groupPrefix }),
		Extra:   map[string][]string{},
		Expires: expires,
	}
	maps.Copy(u.Extra, info.GetExtra())
	if u.Name == userPrefix {
		return api.User{}, errors.New("claimMappings.username: the value is empty")
	}
	for _, name := range append([]string{u.Name}, u.Groups...) {
		if strings.HasPrefix(name, reserved) {
			return api.User{}, fmt.Errorf("the name %q is reserved; set a prefix in claimMappings", name)
		}
	}
	return u, nil
}
