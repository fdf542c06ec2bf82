package ingress

import (
	"context"
	"errors"
	"fmt"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

const definitions = "customresourcedefinitions.apiextensions.k8s.io"

// The ClusterRoles that are aggregated into the default roles.
const (
	viewRole  = "system:wherry:gateway-api-view"
	editRole  = "system:wherry:gateway-api-edit"
	adminRole = "system:wherry:gateway-api-admin"
)

var gatewayClassKey = api.Key{Resource: gateways.Classes, Name: routing.GatewayClass}

func definitionKey(resource string) api.Key { return api.Key{Resource: definitions, Name: resource} }

// defined reports whether a resource has a definition that is not being deleted.
func defined(s *store.Snapshot, resource string) bool {
	r, ok := s.Get(definitionKey(resource))
	return ok && !r.Index.Deleting
}

// servedKind returns a version in which a custom resource can be written: the storage version, if that is served.
func servedKind(kinds *api.Kinds, resource string) (*api.Kind, bool) {
	k, ok := kinds.ByKey(resource)
	if ok && k.Unserved {
		k, ok = kinds.Resource(k.Group, "", k.Resource)
	}
	return k, ok && !k.Unserved
}

// awaitDefinitions lets the served kinds catch up with the stored definitions. It fails while stored objects cannot be read, since
// their Gateways would seem to be gone.
func awaitDefinitions(ctx context.Context, s *store.Snapshot) error {
	if _, ok := s.Get(definitionKey(gateways.Classes)); !ok {
		return nil
	}
	for _, resource := range gateways.Resources() {
		if _, ok := s.Codec().Kinds().ByKey(resource); ok || !defined(s, resource) {
			continue
		}
		if err := s.Codec().Catalog().Sync(ctx); err != nil {
			return err
		}
		if _, ok := s.Codec().Kinds().ByKey(resource); !ok && s.Count(resource, "") > 0 {
			return fmt.Errorf("%s are stored, but not served", resource)
		}
	}
	return nil
}

// gatewayClass creates or deletes the GatewayClass. It leaves alone a class of that name that belongs to another controller.
func (c *controller) gatewayClass(ctx context.Context, s *store.Snapshot, enabled bool) (err error) {
	k, served := servedKind(s.Codec().Kinds(), gateways.Classes)
	if !served || !defined(s, gateways.Classes) {
		return nil
	}
	switch have, exists := s.Lookup(gatewayClassKey).(*api.Dynamic); {
	case enabled && !exists:
		_, err = c.write.Create(ctx, &api.Dynamic{
			TypeMeta:   metav1.TypeMeta{APIVersion: k.APIVersion(), Kind: k.Kind},
			ObjectMeta: metav1.ObjectMeta{Name: routing.GatewayClass},
			Content:    map[string]any{"spec": map[string]any{"controllerName": routing.GatewayController}},
		})
	case !enabled && exists:
		if spec, _ := have.Content["spec"].(map[string]any); spec["controllerName"] == routing.GatewayController {
			err = c.remove(ctx, s, gatewayClassKey)
		}
	}
	return err
}

func userRoleKeys() (out []api.Key) {
	for _, name := range []string{viewRole, editRole, adminRole} {
		out = append(out, api.Key{Resource: clusterRoleKey.Resource, Name: name})
	}
	return out
}

// userRoles gives the default roles their rights to the Gateway API while it is defined and the ingress is on.
//
// Gateways and classes are left to the cluster's administrators, because a Gateway takes addresses. ReferenceGrants open a namespace
// to others, and ListenerSets open ports and take host names, so they need admin. A BackendTLSPolicy only concerns the Services of
// its own namespace.
func (c *controller) userRoles(ctx context.Context, s *store.Snapshot, enabled bool) (failed error) {
	if !enabled || !defined(s, gateways.Gateways) {
		return c.remove(ctx, s, userRoleKeys()...)
	}
	const (
		write    = "create update patch delete deletecollection"
		forEdit  = "httproutes grpcroutes tlsroutes tcproutes udproutes backendtlspolicies"
		forAdmin = "referencegrants listenersets"
	)
	for _, want := range []*rbacv1.ClusterRole{
		userRole(viewRole, "view", "get list watch", "gatewayclasses gateways "+forAdmin+" "+forEdit),
		userRole(editRole, "edit", write, forEdit),
		userRole(adminRole, "admin", write, forAdmin),
	} {
		have := s.Lookup(api.Key{Resource: clusterRoleKey.Resource, Name: want.Name})
		_, err := c.ensure(ctx, have, want, func(api.Object, bool) error { return nil })
		failed = errors.Join(failed, err)
	}
	return failed
}

func userRole(name, aggregate, verbs, resources string) *rbacv1.ClusterRole {
	return &rbacv1.ClusterRole{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{rbacv1.GroupName + "/aggregate-to-" + aggregate: "true"}},
		Rules: []rbacv1.PolicyRule{
			{Verbs: strings.Fields(verbs), APIGroups: []string{gatewayv1.GroupName}, Resources: strings.Fields(resources)},
		},
	}
}
