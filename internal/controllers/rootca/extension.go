package rootca

import (
	"context"
	"errors"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// extension is the ConfigMap in kube-system in which extension API servers
	// find out how the cluster's users authenticate.
	extension = "extension-apiserver-authentication"
)

// Extension returns the controller that maintains the ConfigMap
// kube-system/extension-apiserver-authentication: the CA of user certificates, and
// the front proxy whose user headers extension API
// servers trust. The controller preserves other keys.
func Extension(w reconcile.Writer, ca func(*store.Snapshot) (string, error)) reconcile.Controller {
	mine := func(store.Event, *store.Snapshot) []reconcile.Key {
		return []reconcile.Key{{Namespace: metav1.NamespaceSystem, Name: extension}}
	}
	return reconcile.Controller{
		Name: "extension authentication",
		Inputs: []reconcile.Input{
			{Resource: "namespaces", Keys: only(api.Key{Name: metav1.NamespaceSystem})},
			{Resource: "configmaps", Keys: only(api.Key{Namespace: metav1.NamespaceSystem, Name: extension})},
			{Resource: seal.Authority, Keys: mine},
		},
		Reconcile: func(ctx context.Context, s *store.Snapshot, _ reconcile.Key) (time.Duration, error) {
			text, err := ca(s)
			if err != nil {
				return 0, err
			}
			err = publish(ctx, w, s, map[string]string{
				"client-ca-file":                     text,
				"requestheader-client-ca-file":       text,
				"requestheader-allowed-names":        `["` + pki.FrontProxyUser + `"]`,
				"requestheader-username-headers":     `["X-Remote-User"]`,
				"requestheader-uid-headers":          `["X-Remote-Uid"]`,
				"requestheader-group-headers":        `["X-Remote-Group"]`,
				"requestheader-extra-headers-prefix": `["X-Remote-Extra-"]`,
			})
			if errors.Is(err, apierr.ErrAlreadyExists) || errors.Is(err, apierr.ErrNotFound) {
				return 0, nil
			}
			return 0, err
		},
	}
}

// only maps changes of one object to its key and ignores all other objects.
func only(want api.Key) func(store.Event, *store.Snapshot) []reconcile.Key {
	return func(e store.Event, _ *store.Snapshot) []reconcile.Key {
		if k := e.Key(); k.Namespace != want.Namespace || k.Name != want.Name {
			return nil
		}
		return []reconcile.Key{{Namespace: metav1.NamespaceSystem, Name: extension}}
	}
}

func publish(ctx context.Context, w reconcile.Writer, s *store.Snapshot, data map[string]string) error {
	have, err := store.Get[*corev1.ConfigMap](s, api.Key{Resource: "configmaps", Namespace: metav1.NamespaceSystem, Name: extension})
	if errors.Is(err, apierr.ErrNotFound) {
		_, err = w.Create(ctx,
			&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: extension}, Data: data})
		return err
	}
	if err != nil || have.DeletionTimestamp != nil {
		return err
	}
	next := have.DeepCopy()
	if next.Data == nil {
		next.Data = map[string]string{}
	}
	maps.Copy(next.Data, data)
	if maps.Equal(next.Data, have.Data) {
		return nil
	}
	_, err = w.Update(ctx, next)
	return err
}
