package loadbalancer

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// nodesKey is the key of the reservation of the nodes' addresses.
	nodesKey = "nodes"
	// maxReservations keeps the record within the size of a ConfigMap.
	maxReservations = 1024
	// maxReservedPorts limits the ports of the nodes that stay reserved although their Gateway no longer has them.
	maxReservedPorts = 256
)

// reservation ties an address to a Gateway beyond the life of the Gateway's Service: routers and DNS records still lead there.
type reservation struct {
	// Owner is the NAMESPACE/NAME of a Gateway, or routing.Name for the Service of the Ingresses.
	Owner string `json:"owner"`
	// Automatic means that the owner has never named the address.
	Automatic bool `json:"automatic,omitempty"`
	// Released is the time since which the owner has not had an automatic address.
	Released time.Time `json:"released,omitzero"`
	// Contested means that another Service was waiting for the address while the owner had it. That Service must not get the
	// address merely because the owner is deleted and created again.
	Contested bool `json:"contested,omitempty"`
	// Ports has the owner's TCP ports, under nodesKey only.
	Ports []int32 `json:"ports,omitempty"`
}

// reservations is the content of the ConfigMap gateways.ReservationsKey. A plan changes it.
type reservations map[string]reservation

// reservationKey replaces the colons, which the keys of a ConfigMap cannot have.
func reservationKey(ip netip.Addr) string { return strings.ReplaceAll(ip.String(), ":", "-") }

// readReservations returns the record. An entry that cannot be parsed reserves its address for no Service.
func readReservations(s *store.Snapshot) (reservations, error) {
	out := reservations{}
	record, err := store.Get[*corev1.ConfigMap](s, gateways.ReservationsKey)
	if err != nil {
		return out, apierr.IgnoreNotFound(err)
	}
	for key, text := range record.Data {
		var r reservation
		if json.Unmarshal([]byte(text), &r) != nil || r.Owner == "" {
			r = reservation{Owner: "(unknown)", Contested: true}
		}
		out[key] = r
	}
	return out, nil
}

// record stores the reservations, unless they have changed since the snapshot.
func (c *controller) record(ctx context.Context, s *store.Snapshot, all reservations) (err error) {
	data := make(map[string]string, len(all))
	for key, r := range all {
		text, err := json.Marshal(r)
		if err != nil {
			return err
		}
		data[key] = string(text)
	}
	key := gateways.ReservationsKey
	switch have, exists := s.Lookup(key).(*corev1.ConfigMap); {
	case !exists && len(data) > 0:
		_, err = c.write.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name}, Data: data})
	case exists && !maps.Equal(have.Data, data):
		next := have.DeepCopy()
		next.Data = data
		_, err = c.write.Update(ctx, next)
	}
	if err != nil {
		return fmt.Errorf("record the addresses of Gateways in the ConfigMap %s/%s: %w", key.Namespace, key.Name, err)
	}
	return nil
}

// releaseCommand returns the command that ends a reservation.
func releaseCommand(key string) string {
	record := gateways.ReservationsKey
	return fmt.Sprintf(`wherry -n %s patch configmap %s -p '{"data":{%q:null}}'`, record.Namespace, record.Name, key)
}

func isGateway(s *corev1.Service) bool { return gateways.Of(s) != "" }

func isIngressd(s *corev1.Service) bool {
	return s.Namespace == routing.Namespace && s.Name == routing.Name
}

// isHomeZone reports whether s is the Service of ingressd's DNS server, which may share a Gateway's address.
func isHomeZone(s *corev1.Service) bool {
	return s.Namespace == routing.Namespace && s.Name == routing.Name+"-dns"
}

// mayShare reports whether the kinds of two Services allow them to have one address.
func mayShare(a, b *corev1.Service) bool {
	if isHomeZone(a) || isHomeZone(b) {
		return true
	}
	return !isGateway(a) && !isGateway(b)
}

// describeService names a Service in a message.
func describeService(s *corev1.Service) string {
	if isGateway(s) {
		return "Gateway " + gateways.Of(s)
	}
	return fmt.Sprintf("service %s/%s", s.Namespace, s.Name)
}
