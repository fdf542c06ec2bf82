package ingress

import (
	"slices"
	"strings"

	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/unserved"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

// abandonedStatuses resets the statuses of the Gateways that have lost their class, and of the ListenerSets that have lost their
// Gateway. No controller is responsible for these, so they would claim their addresses and listeners forever.
func abandonedStatuses(s *store.Snapshot) (out []gateways.Status) {
	abandoned := func(gateway api.Key) bool {
		r, exists := s.Get(gateway)
		if !exists {
			return true
		}
		class, _, _ := unstructured.NestedString(decode[api.Dynamic](s, r).Content, "spec", "gatewayClassName") // empty if it is no text
		_, exists = s.Get(api.Key{Resource: gateways.Classes, Name: class})
		return !exists && class != routing.GatewayClass && class != ""
	}
	for r := range s.Scan(gateways.Gateways, "", api.Key{}) {
		if abandoned(r.Key) {
			gateway := decode[api.Dynamic](s, r)
			out = appendReset(out, gateway, gateways.GatewayRequirements(gateway))
		}
	}
	for r := range s.Scan(gateways.ListenerSets, "", api.Key{}) {
		if set := decode[api.Dynamic](s, r); slices.ContainsFunc(unserved.Parents(set), abandoned) {
			out = appendReset(out, set, gateways.SetRequirements(set, nil))
		}
	}
	return out
}

// commonStatus is the part of the status that Gateways and ListenerSets have in common.
type commonStatus struct {
	Conditions []metav1.Condition         `json:"conditions"`
	Listeners  []gatewayv1.ListenerStatus `json:"listeners,omitempty"`
}

// appendReset appends the status of a new object, if obj has another status that this controller wrote. Conditions with a domain
// are other programs', and stay. So do the requirements of the listeners.
func appendReset(out []gateways.Status, obj *api.Dynamic, required map[string]gateways.Requirement) []gateways.Status {
	var old commonStatus
	_ = routes.Decode(obj.Content["status"], &old) // the other fields are dropped
	accepted := string(gatewayv1.GatewayConditionAccepted)
	if !writtenHere(obj) || apimeta.IsStatusConditionPresentAndEqual(old.Conditions, accepted, metav1.ConditionUnknown) {
		return out
	}
	list := slices.DeleteFunc(old.Conditions, func(c metav1.Condition) bool { return !strings.Contains(c.Type, "/") })
	for _, kind := range []string{accepted, string(gatewayv1.GatewayConditionProgrammed)} {
		list = append(list, metav1.Condition{
			Type: kind, Status: metav1.ConditionUnknown, Reason: string(gatewayv1.GatewayReasonPending), Message: "Waiting for controller",
		})
	}
	return append(out, gateways.Status{Object: obj, Value: commonStatus{list, gateways.IdleListeners(obj, required)}})
}
