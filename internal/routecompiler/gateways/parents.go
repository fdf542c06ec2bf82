package gateways

import (
	"cmp"
	"slices"

	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routing"
)

// ParentKey returns the key of a parent of an object in a namespace. Unless the parent is a Gateway or a ListenerSet, ok is
// false and the key has no Resource.
func ParentKey(ref gatewayv1.ParentReference, namespace string) (key api.Key, ok bool) {
	key = api.Key{Namespace: or(ref.Namespace, namespace), Name: string(ref.Name)}
	if or(ref.Group, gatewayv1.GroupName) != gatewayv1.GroupName {
		return key, false
	}
	switch or(ref.Kind, kindGateway) {
	case kindGateway:
		key.Resource = Gateways
	case kindSet:
		key.Resource = ListenerSets
	}
	return key, key.Resource != ""
}

// isService reports whether a parent is a Service, as in a mesh.
func isService(ref gatewayv1.ParentReference) bool {
	group := or(ref.Group, gatewayv1.GroupName)
	return or(ref.Kind, kindGateway) == "Service" && (group == "" || group == "core")
}

// Serves reports whether a route names a Gateway of one of Wherry's classes, or a ListenerSet of such a Gateway.
func Serves(namespace string, route *routes.Spec, lookup func(api.Key) api.Object) bool {
	field := func(key api.Key, path ...string) string {
		obj, ok := lookup(key).(*api.Dynamic)
		if !ok {
			return ""
		}
		return textAt(obj, append([]string{"spec"}, path...)...)
	}
	return slices.ContainsFunc(route.Parents, func(ref gatewayv1.ParentReference) bool {
		key, ok := ParentKey(ref, namespace)
		if key.Resource == ListenerSets {
			key = api.Key{
				Resource:  Gateways,
				Namespace: cmp.Or(field(key, "parentRef", "namespace"), key.Namespace),
				Name:      field(key, "parentRef", "name"),
			}
		}
		return ok && field(api.Key{Resource: Classes, Name: field(key, "gatewayClassName")}, "controllerName") == routing.GatewayController
	})
}

// complete returns a reference with its defaults.
func complete(ref gatewayv1.ParentReference, namespace string) gatewayv1.ParentReference {
	ref.Group = new(gatewayv1.Group(or(ref.Group, gatewayv1.GroupName)))
	ref.Kind = new(gatewayv1.Kind(or(ref.Kind, kindGateway)))
	ref.Namespace = new(gatewayv1.Namespace(or(ref.Namespace, namespace)))
	return ref
}

// sameParent reports whether two references of an object in a namespace mean the same.
func sameParent(a, b gatewayv1.ParentReference, namespace string) bool {
	return a.Name == b.Name && or(a.Namespace, namespace) == or(b.Namespace, namespace) &&
		or(a.Group, gatewayv1.GroupName) == or(b.Group, gatewayv1.GroupName) && or(a.Kind, kindGateway) == or(b.Kind, kindGateway) &&
		or(a.SectionName, "") == or(b.SectionName, "") && ptr.Equal(a.Port, b.Port)
}
