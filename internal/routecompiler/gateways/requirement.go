package gateways

import (
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
)

// conditionRequired is the condition by which a route or a listener records that another implementation's policy has protected
// it. So deleting the policy, as by uninstalling that implementation, opens nothing.
const conditionRequired = "ProtectionRequired"

// reasonSpecific is the condition's reason if Requirement.Specific is set.
const reasonSpecific = "UnsupportedListenerPolicy"

// Requirement says whether a route or a listener still needs a protection in place of a policy.
type Requirement struct {
	// Required is what the stored status says.
	Required bool
	// Specific means that a policy has named the listener or its ListenerSet, so the Gateway's allow list does not replace it.
	Specific bool
	// Replaced is set by the Model's user when a protection of Wherry's applies. That ends the requirement.
	Replaced bool
}

// condition returns the fault for conditionRequired. policy is the name of the present policy, or empty.
func (r Requirement) condition(policy string) routes.Fault {
	outstanding := r.Required && !r.Replaced
	if policy == "" && !outstanding {
		return routes.Fault{}
	}
	reason := "UnsupportedPolicy"
	if r.Specific {
		reason = reasonSpecific
	}
	return routes.Faultf(reason,
		"another implementation's policy has protected it, so nothing is served without authentication or an allow list")
}

// Requirements returns the requirements in a stored status, by the names of listeners. That of a route has the key "". No
// other change of a status affects what is served.
func Requirements(obj *api.Dynamic) map[string]Requirement {
	required := map[string]Requirement{}
	status := obj.Content["status"]
	for _, entry := range slices.Concat(member[[]any](status, "listeners"), member[[]any](status, "parents")) {
		for _, condition := range member[[]any](entry, "conditions") {
			if member[string](condition, "type") == conditionRequired {
				specific := member[string](condition, "reason") == reasonSpecific
				required[member[string](entry, "name")] = Requirement{Required: true, Specific: specific}
			}
		}
	}
	return required
}

// GatewayRequirements returns the requirements of a Gateway's listeners. A listener that the stored status does not list, such as a
// new or renamed one, inherits the requirement from a policy for the whole Gateway, since that policy would have protected it too.
func GatewayRequirements(gateway *api.Dynamic) map[string]Requirement {
	required := Requirements(gateway)
	if anyGatewayWide(required) {
		for _, name := range unrecordedListeners(gateway) {
			required[name] = Requirement{Required: true}
		}
	}
	return required
}

// SetRequirements is GatewayRequirements for a ListenerSet. Its new listeners also inherit the requirements from its own policies,
// because the status does not say whether a policy named one listener or all. gateway is nil if the ListenerSet has lost its Gateway.
func SetRequirements(set, gateway *api.Dynamic) map[string]Requirement {
	required := Requirements(set)
	unrecorded := unrecordedListeners(set)
	if len(unrecorded) == 0 {
		return required
	}
	if len(required) == 0 && (gateway == nil || !anyGatewayWide(Requirements(gateway))) {
		return required
	}
	inherited := Requirement{Required: true, Specific: anySpecific(required)}
	for _, name := range unrecorded {
		required[name] = inherited
	}
	return required
}

func (p *parent) requirements() map[string]Requirement {
	if p.kind == kindSet {
		return SetRequirements(p.object, p.gateway.Object)
	}
	return GatewayRequirements(p.object)
}

// unrecordedListeners returns the names of the listeners that the stored status does not list.
func unrecordedListeners(obj *api.Dynamic) []string {
	recorded := member[[]any](obj.Content["status"], "listeners")
	return slices.DeleteFunc(ListenerNames(obj), func(name string) bool {
		return slices.ContainsFunc(recorded, func(entry any) bool { return member[string](entry, "name") == name })
	})
}

// anySpecific reports whether one of the requirements comes from a policy for a listener or a ListenerSet.
func anySpecific(required map[string]Requirement) bool {
	for _, r := range required {
		if r.Specific {
			return true
		}
	}
	return false
}

// anyGatewayWide reports whether one of the requirements comes from a policy for the whole Gateway.
func anyGatewayWide(required map[string]Requirement) bool {
	for _, r := range required {
		if !r.Specific {
			return true
		}
	}
	return false
}

// IdleListeners returns the entries of status.listeners for a Gateway or a ListenerSet whose listeners are not read. The entries
// keep the requirements during that time. Listeners without a requirement are listed too, or they would later count as new and
// inherit one.
func IdleListeners(obj *api.Dynamic, required map[string]Requirement) (out []gatewayv1.ListenerStatus) {
	if len(required) == 0 {
		return nil
	}
	var old []gatewayv1.ListenerStatus
	_ = routes.Decode(member[any](obj.Content["status"], "listeners"), &old) // what cannot be read is replaced
	for _, name := range ListenerNames(obj) {
		list := []metav1.Condition{{
			Type:    string(gatewayv1.ListenerConditionProgrammed),
			Status:  metav1.ConditionUnknown,
			Reason:  string(gatewayv1.ListenerReasonPending),
			Message: "the listener is not served",
		}}
		list = withNegative(list, conditionRequired, required[name].condition(""))
		out = append(out, gatewayv1.ListenerStatus{
			Name:           gatewayv1.SectionName(name),
			SupportedKinds: []gatewayv1.RouteGroupKind{},
			Conditions:     conditions(obj, listenerConditions(old, name), list),
		})
	}
	return out
}

// idleListeners returns nil if the parent's listeners were read.
func (m *Model) idleListeners(p *parent) []gatewayv1.ListenerStatus {
	if len(p.listeners) > 0 {
		return nil
	}
	required := p.requirements()
	for _, name := range ListenerNames(p.object) {
		if policy, specific := m.protectionOf(p, name); policy != "" {
			required[name] = Requirement{Required: true, Specific: specific || required[name].Specific}
		}
	}
	return IdleListeners(p.object, required)
}

// member returns a field of a decoded JSON object, or the zero value.
func member[T any](object any, name string) T {
	fields, _ := object.(map[string]any)
	value, _ := fields[name].(T)
	return value
}
