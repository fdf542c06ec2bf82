// Package rootca publishes the cluster's CA certificate: in the ConfigMap
// kube-root-ca.crt of every namespace, with which pods verify the API server,
// and for extension API servers, which verify user certificates with it.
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
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user and rights.
var Identity = reconcile.NewIdentity("root-ca-cert-publisher").Allow("create update", "", "configmaps")

const (
	configMap = "kube-root-ca.crt"
	file      = "ca.crt"
	// why is the annotation that describes the purpose of the ConfigMap.
	why  = "kubernetes.io/description"
	text = "Contains the CA certificate with which pods verify the API server at its internal names and addresses. " +
		"The cluster maintains this ConfigMap and mounts it into pods that have a service account token."
)

// New returns the controller. ca returns the CA certificates in PEM.
func New(w reconcile.Writer, ca func(*store.Snapshot) (string, error)) reconcile.Controller {
	return reconcile.Controller{
		Name: Identity.Name,
		Inputs: []reconcile.Input{
			{Resource: "namespaces"},
			{Resource: "configmaps", Keys: func(e store.Event, _ *store.Snapshot) []reconcile.Key {
				if e.Key().Name != configMap {
					return nil
				}
				return []reconcile.Key{{Name: e.Key().Namespace}}
			}},
			{Resource: seal.Authority, Keys: func(_ store.Event, s *store.Snapshot) []reconcile.Key {
				var all []reconcile.Key
				for ns := range s.Scan("namespaces", "", api.Key{}) {
					all = append(all, reconcile.KeyOf(ns))
				}
				return all
			}},
		},
		Reconcile: func(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
			ns, ok := s.Get(api.Key{Resource: "namespaces", Name: key.Name})
			if !ok || ns.Index.Deleting {
				return 0, nil
			}
			text, err := ca(s)
			if err != nil {
				return 0, err
			}
			err = ensure(ctx, w, s, key.Name, text)
			if errors.Is(err, apierr.ErrAlreadyExists) || errors.Is(err, apierr.ErrNotFound) {
				return 0, nil
			}
			return 0, err
		},
	}
}

func ensure(ctx context.Context, w reconcile.Writer, s *store.Snapshot, namespace, ca string) error {
	data := map[string]string{file: ca}
	have, err := store.Get[*corev1.ConfigMap](s, api.Key{Resource: "configmaps", Namespace: namespace, Name: configMap})
	if errors.Is(err, apierr.ErrNotFound) {
		_, err = w.Create(ctx, &corev1.ConfigMap{
			ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: configMap, Annotations: map[string]string{why: text}},
			Data:       data,
		})
		return err
	}
	if err != nil {
		return err
	}
	upToDate := maps.Equal(have.Data, data) && len(have.BinaryData) == 0
	if upToDate || have.DeletionTimestamp != nil {
		return nil
	}
	next := have.DeepCopy()
	next.Data = data
	next.BinaryData = nil
	_, err = w.Update(ctx, next)
	return err
}
