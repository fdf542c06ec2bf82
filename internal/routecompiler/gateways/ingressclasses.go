package gateways

import (
	"cmp"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routing"
)

// IngressClasses is the resource of IngressClasses, as in api.Key.
const IngressClasses = "ingressclasses.networking.k8s.io"

// readIngressClasses gives each IngressClass with an address a Gateway that is stored nowhere and has no listeners. So the class
// gets its Service, its pod ports and the reservation of its address as a Gateway does, without the Gateway API's definitions.
func (m *Model) readIngressClasses() {
	for _, class := range m.env.AddressedClasses {
		meta := metav1.ObjectMeta{
			Namespace:   routing.Namespace,
			Name:        "ingressclass-" + class.Name,
			UID:         class.UID,
			Annotations: class.Annotations,
		}
		g := &Resolved{
			Gateway: Gateway{Gateway: &gatewayv1.Gateway{ObjectMeta: meta}, Class: class},
			Source:  routing.Source{Kind: kindGateway, Namespace: meta.Namespace, Name: meta.Name, UID: string(meta.UID)},
			Sockets: []*Socket{{Number: 80}, {Number: 443}},
		}
		g.refusal = cmp.Or(g.readAddresses(), g.readSourceRanges())
		m.problems.report(class, g.invalid(), true)
		m.OfClasses = append(m.OfClasses, g)
	}
}

// stored returns the object that gets the Gateway's Problems.
func (g *Resolved) stored() api.Object {
	if g.Class != nil {
		return g.Class
	}
	return g.Object
}
