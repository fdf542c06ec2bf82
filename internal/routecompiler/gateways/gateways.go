// Package gateways reads the objects of the Gateway API (https://gateway-api.sigs.k8s.io): it validates Gateways and their
// listeners, attaches routes to the listeners, and computes the statuses.
package gateways

import (
	"crypto/sha256"
	"encoding/hex"
	"net/netip"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
)

// Version is the release of the Gateway API that Wherry implements.
const Version = "v1.6.3"

// The resources of the Gateway API, as in api.Key.
const (
	Classes            = "gatewayclasses." + gatewayv1.GroupName
	Gateways           = "gateways." + gatewayv1.GroupName
	ListenerSets       = "listenersets." + gatewayv1.GroupName
	HTTPRoutes         = "httproutes." + gatewayv1.GroupName
	GRPCRoutes         = "grpcroutes." + gatewayv1.GroupName
	TLSRoutes          = "tlsroutes." + gatewayv1.GroupName
	TCPRoutes          = "tcproutes." + gatewayv1.GroupName
	UDPRoutes          = "udproutes." + gatewayv1.GroupName
	ReferenceGrants    = "referencegrants." + gatewayv1.GroupName
	BackendTLSPolicies = "backendtlspolicies." + gatewayv1.GroupName
)

// AddressCondition is a condition of a Gateway's Service. While the Service lacks an address, the condition is False,
// with the reason AddressNotUsable or AddressNotAssigned and a message that has the remedy. The Gateway's condition
// Programmed repeats both.
const AddressCondition = "wherry.dev/AddressAssigned"

// Gateway is a Gateway of one of Wherry's classes, with what its Service needs.
type Gateway struct {
	*gatewayv1.Gateway
	// Ports has the TCP ports of the accepted listeners, those of ListenerSets included, in ascending order.
	Ports []int32
	// Addresses has the fixed addresses, at most one of each family. Without any, the load balancer chooses.
	Addresses []netip.Addr
	// SourceRanges limits the clients, unless it is empty.
	SourceRanges []netip.Prefix
	// Unchanged marks a Gateway that has turned invalid. It serves nothing, but keeps its Service and its address: the other
	// fields repeat what that Service has.
	Unchanged bool
	// Class is set if the Gateway is not stored, and only stands for an IngressClass with an address of its own.
	Class *networkingv1.IngressClass
}

// Key returns the key of the Gateway, or of its Class.
func (g *Gateway) Key() api.Key {
	if g.Class != nil {
		return api.Key{Resource: IngressClasses, Name: g.Class.Name}
	}
	return api.Key{Resource: Gateways, Namespace: g.Namespace, Name: g.Name}
}

// ServiceName returns the name of a Gateway's LoadBalancer Service in routing.Namespace. The name depends on the UID, so a
// Gateway never gets the Service of a deleted namesake. The numeric targetPort of each port is the pod port.
func ServiceName(g *gatewayv1.Gateway) string {
	const maxPrefix = 52
	sum := sha256.Sum256([]byte(g.UID))
	prefix := strings.ReplaceAll("gateway-"+g.Namespace+"-"+g.Name, ".", "-")
	return prefix[:min(len(prefix), maxPrefix)] + "-" + hex.EncodeToString(sum[:5])
}

// Status is a status that differs from the stored one.
type Status struct {
	// Object is the stored object.
	Object *api.Dynamic
	// Value is the object's whole status, such as a gatewayv1.GatewayStatus, with the entries of other controllers. A
	// condition whose status is new has no lastTransitionTime: the writer sets the time.
	Value any
}

// Attachment is a route on one Gateway.
type Attachment struct {
	// Route is an HTTPRoute, a GRPCRoute, a TLSRoute or a TCPRoute.
	Route   *api.Dynamic
	Gateway api.Key
	// HostKeys has the keys of routing.Config.Hosts under which the route is served. It is empty if no listener has
	// accepted the route, or if the Gateway has no Service yet.
	HostKeys []string
	// Services has the Services that the route's rules name as backends. It is empty if the route exceeds a limit.
	Services []api.Key
}
