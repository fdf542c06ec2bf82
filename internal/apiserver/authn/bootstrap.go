package authn

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// Bootstrap tokens are stored in Secrets in kube-system, with the names and fields that Kubernetes
// defines: https://kubernetes.io/docs/reference/access-authn-authz/bootstrap-tokens/
const (
	bootstrapType   = corev1.SecretType("bootstrap.kubernetes.io/token")
	bootstrapPrefix = "bootstrap-token-"
	bootstrapUser   = "system:bootstrap:"
	bootstrapGroup  = "system:bootstrappers"
)

var (
	bootstrapToken  = regexp.MustCompile(`^([a-z0-9]{6})\.([a-z0-9]{16})$`)
	bootstrapGroups = regexp.MustCompile(`^system:bootstrappers:[a-z0-9:-]{0,255}[a-z0-9]$`)
)

// bootstrap returns the user of a bootstrap token. The token's Secret determines how long it is
// valid.
func (a *Accounts) bootstrap(ctx context.Context, id, secret string) (api.User, error) {
	snap, err := a.cfg.State.Snapshot(ctx, store.At{})
	if err != nil {
		return api.User{}, err
	}
	u, err := a.bootstrapper(snap, id, secret)
	if err == nil {
		return u, nil
	}
	// This member may lag behind the member that just created or changed the Secret.
	fresh, ferr := a.cfg.State.Snapshot(ctx, store.At{Level: store.Linearizable})
	if ferr != nil {
		return api.User{}, ferr
	}
	return a.bootstrapper(fresh, id, secret)
}

func (a *Accounts) bootstrapper(snap *store.Snapshot, id, secret string) (api.User, error) {
	name := bootstrapPrefix + id
	s, err := store.Get[*corev1.Secret](snap, api.Key{Resource: "secrets", Namespace: metav1.NamespaceSystem, Name: name})
	if err != nil && !errors.Is(err, apierr.ErrNotFound) {
		return api.User{}, err
	}
	// All causes get the same error, so that it does not tell which tokens exist.
	if err != nil || !holdsToken(s, id, secret) {
		return api.User{}, fmt.Errorf("bootstrap token %s does not exist, or its secret does not match", id)
	}
	if text := string(s.Data["expiration"]); text != "" {
		end, err := time.Parse(time.RFC3339, text)
		if err != nil {
			return api.User{}, fmt.Errorf("the expiration in the Secret %s is not an RFC 3339 time", name)
		}
		if !a.cfg.Now().Before(end) {
			return api.User{}, fmt.Errorf("the bootstrap token %s has expired", id)
		}
	}
	if string(s.Data["usage-bootstrap-authentication"]) != "true" {
		return api.User{}, fmt.Errorf("the Secret %s does not contain usage-bootstrap-authentication: true", name)
	}
	u := api.User{Name: bootstrapUser + id, Groups: []string{bootstrapGroup}}
	for g := range strings.SplitSeq(string(s.Data["auth-extra-groups"]), ",") {
		switch {
		case g == "":
		case !bootstrapGroups.MatchString(g):
			return api.User{}, fmt.Errorf("the Secret %s names the group %q in auth-extra-groups; it must match %s",
				name, g, bootstrapGroups)
		default:
			u.Groups = append(u.Groups, g)
		}
	}
	return u, nil
}

// holdsToken reports whether s is the Secret of a bootstrap token with the given parts. The deletion of the Secret revokes
// the token at once, even if a finalizer keeps the object.
func holdsToken(s *corev1.Secret, id, secret string) bool {
	if s.DeletionTimestamp != nil || s.Type != bootstrapType {
		return false
	}
	return string(s.Data["token-id"]) == id && subtle.ConstantTimeCompare(s.Data["token-secret"], []byte(secret)) == 1
}
