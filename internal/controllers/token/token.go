// Package token maintains Secrets of the type
// kubernetes.io/service-account-token. It fills in the token, the CA certificate
// and the namespace, and deletes Secrets whose account no longer exists. It
// creates no Secrets: users create them, with an annotation that names the
// account.
package token

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user and rights.
var Identity = reconcile.NewIdentity("token").Allow("update delete", "", "secrets").Allow("update", "", "serviceaccounts")

const (
	secrets  = "secrets"
	accounts = "serviceaccounts"
)

type controller struct {
	write  reconcile.Writer
	tokens *authn.Accounts
	ca     func(*store.Snapshot) (string, error)
}

// New returns the controller. ca returns the CA certificates in PEM.
func New(w reconcile.Writer, tokens *authn.Accounts, ca func(*store.Snapshot) (string, error)) reconcile.Controller {
	c := &controller{w, tokens, ca}
	return reconcile.Controller{
		Name: Identity.Name,
		Inputs: []reconcile.Input{
			{Resource: secrets, Keys: func(e store.Event, _ *store.Snapshot) []reconcile.Key {
				if !holder(e.New) && !holder(e.Old) {
					return nil
				}
				return []reconcile.Key{{Namespace: e.Key().Namespace, Name: e.Key().Name}}
			}},
			{Resource: accounts, Keys: func(e store.Event, s *store.Snapshot) []reconcile.Key {
				stillExists := e.Old != nil && e.New != nil && e.New.UID == e.Old.UID
				if e.Old == nil || stillExists {
					return nil
				}
				return holders(s, e.Old.Namespace)
			}},
			// If a signing key is removed, the tokens that it signed must be replaced.
			{Resource: authn.TokenKeys(), Keys: func(_ store.Event, s *store.Snapshot) []reconcile.Key { return holders(s, "") }},
			{Resource: seal.Authority, Keys: func(_ store.Event, s *store.Snapshot) []reconcile.Key { return holders(s, "") }},
		},
		Reconcile: c.reconcile,
	}
}

// holder reports whether a record is a token Secret. ingressd may create the Secrets of its namespace, and must not get a token that
// outlasts its pod: a removed node could go on reading private keys.
func holder(r *api.Record) bool {
	return r != nil && r.Namespace != routing.Namespace && r.Index.Fields.Get("type") == string(corev1.SecretTypeServiceAccountToken)
}

// holders returns the keys of the token Secrets in a namespace, or in all
// namespaces if it is empty.
func holders(s *store.Snapshot, namespace string) []reconcile.Key {
	var keys []reconcile.Key
	for r := range s.Scan(secrets, namespace, api.Key{}) {
		if holder(r) {
			keys = append(keys, reconcile.KeyOf(r))
		}
	}
	return keys
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	secret, err := store.Get[*corev1.Secret](s, api.Key{Resource: secrets, Namespace: key.Namespace, Name: key.Name})
	switch {
	case errors.Is(err, apierr.ErrNotFound):
		return 0, c.unname(ctx, s, key)
	case err != nil:
		return 0, err
	case secret.Type != corev1.SecretTypeServiceAccountToken || secret.DeletionTimestamp != nil:
		return 0, nil
	}
	account, err := store.Get[*corev1.ServiceAccount](s,
		api.Key{Resource: accounts, Namespace: key.Namespace, Name: secret.Annotations[corev1.ServiceAccountNameKey]})
	uid := secret.Annotations[corev1.ServiceAccountUIDKey]
	switch {
	case errors.Is(err, apierr.ErrNotFound), err == nil && uid != "" && uid != string(account.UID):
		return 0, c.remove(ctx, secret)
	case err != nil:
		return 0, err
	}
	return 0, apierr.IgnoreNotFound(c.fill(ctx, s, secret, account))
}

// remove deletes a Secret whose account was deleted or replaced.
func (c *controller) remove(ctx context.Context, secret *corev1.Secret) error {
	err := c.write.Delete(ctx, api.Key{Resource: secrets, Namespace: secret.Namespace, Name: secret.Name},
		metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(secret.UID))})
	if errors.Is(err, apierr.ErrConflict) {
		return nil // the Secret was replaced in the meantime
	}
	return apierr.IgnoreNotFound(err)
}

// fill adds missing data to a Secret, unless the Secret is immutable.
func (c *controller) fill(ctx context.Context, s *store.Snapshot, secret *corev1.Secret, account *corev1.ServiceAccount) error {
	if secret.Immutable != nil && *secret.Immutable {
		return nil
	}
	token := secret.Data[corev1.ServiceAccountTokenKey]
	forgotten, err := c.tokens.Forgotten(s, string(token))
	if err != nil {
		return err
	}
	next := secret.DeepCopy()
	if next.Data == nil {
		next.Data = map[string][]byte{}
	}
	if len(token) == 0 || forgotten {
		fresh, err := c.tokens.ForSecret(s, account, secret.Name)
		if err != nil {
			return err
		}
		next.Data[corev1.ServiceAccountTokenKey] = []byte(fresh)
	}
	ca, err := c.ca(s)
	if err != nil {
		return err
	}
	next.Data[corev1.ServiceAccountRootCAKey] = []byte(ca)
	if len(next.Data[corev1.ServiceAccountNamespaceKey]) == 0 {
		next.Data[corev1.ServiceAccountNamespaceKey] = []byte(secret.Namespace)
	}
	next.Annotations[corev1.ServiceAccountUIDKey] = string(account.UID)
	if same(next, secret) {
		return nil
	}
	_, err = c.write.Update(ctx, next)
	return err
}

// same reports whether a Secret needs no update.
func same(next, secret *corev1.Secret) bool {
	if len(next.Data) != len(secret.Data) ||
		next.Annotations[corev1.ServiceAccountUIDKey] != secret.Annotations[corev1.ServiceAccountUIDKey] {
		return false
	}
	for key, value := range next.Data {
		if !bytes.Equal(value, secret.Data[key]) {
			return false
		}
	}
	return true
}

// unname removes a deleted Secret from the accounts that list it.
func (c *controller) unname(ctx context.Context, s *store.Snapshot, key reconcile.Key) error {
	all, err := store.List[*corev1.ServiceAccount](s, accounts, key.Namespace)
	if err != nil {
		return err
	}
	named := func(r corev1.ObjectReference) bool { return r.Name == key.Name }
	for _, account := range all {
		if !slices.ContainsFunc(account.Secrets, named) || account.DeletionTimestamp != nil {
			continue
		}
		next := account.DeepCopy()
		next.Secrets = slices.DeleteFunc(next.Secrets, named)
		if _, err := c.write.Update(ctx, next); apierr.IgnoreNotFound(err) != nil {
			return err
		}
	}
	return nil
}
