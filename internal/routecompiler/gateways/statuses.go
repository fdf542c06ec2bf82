package gateways

import (
	"cmp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routing"
)

// maxParents is the definition's limit.
const maxParents = 32

// Statuses returns the statuses that differ from the stored ones. It does not read the Objects. It is not for concurrent use,
// also not with the Statuses of another Model of the same Resolver.
func (m *Model) Statuses() (out []Status) {
	for _, obj := range m.classes.own {
		out = update(out, obj, func(old gatewayv1.GatewayClassStatus) gatewayv1.GatewayClassStatus {
			return m.classes.status(obj, old, m.env.Enabled)
		})
	}
	attached := m.attachedRoutes()
	for _, g := range m.Gateways {
		out = update(out, g.Object, func(old gatewayv1.GatewayStatus) gatewayv1.GatewayStatus { return m.gatewayStatus(g, old, attached) })
	}
	for _, p := range m.sets {
		out = update(out, p.object, func(old gatewayv1.ListenerSetStatus) gatewayv1.ListenerSetStatus {
			return m.setStatus(p, old, attached)
		})
	}
	for _, r := range m.Routes {
		out = append(out, r.statusChange()...)
	}
	for _, p := range m.policies.all {
		out = update(out, p.Object, p.status)
	}
	return out
}

// update appends an object's next status, if it differs.
func update[T any](out []Status, obj *api.Dynamic, next func(old T) T) []Status {
	var old T
	_ = routes.Decode(obj.Content["status"], &old) // what cannot be read is replaced
	if status := next(old); !equality.Semantic.DeepEqual(status, old) {
		return append(out, Status{Object: obj, Value: status})
	}
	return out
}

// positive returns a condition that is true, with its type as the reason, unless there is a fault.
func positive[T ~string](kind T, f routes.Fault) metav1.Condition {
	if f.Exists() {
		return metav1.Condition{Type: string(kind), Status: metav1.ConditionFalse, Reason: f.Reason, Message: f.Message}
	}
	return metav1.Condition{Type: string(kind), Status: metav1.ConditionTrue, Reason: string(kind)}
}

// withNegative appends a condition that exists only while there is a fault.
func withNegative[T ~string](list []metav1.Condition, kind T, f routes.Fault) []metav1.Condition {
	if !f.Exists() {
		return list
	}
	return append(list, metav1.Condition{Type: string(kind), Status: metav1.ConditionTrue, Reason: f.Reason, Message: f.Message})
}

// conditions completes a list by the generation, the times of the old list, and its conditions that have a domain: those are
// other programs'.
func conditions(obj *api.Dynamic, old, list []metav1.Condition) []metav1.Condition {
	for i := range list {
		c := &list[i]
		c.ObservedGeneration = obj.Generation
		if before := meta.FindStatusCondition(old, c.Type); before != nil && before.Status == c.Status {
			c.LastTransitionTime = before.LastTransitionTime
		}
	}
	for _, c := range old {
		if strings.Contains(c.Type, "/") {
			list = append(list, c)
		}
	}
	if sameEntries(list, old) {
		return old
	}
	return list
}

// sameEntries reports whether two lists differ at most in their order. Two controllers must not sort one list in turn.
func sameEntries[T any](a, b []T) bool {
	within := func(x, y []T) bool {
		return !slices.ContainsFunc(x, func(entry T) bool {
			return !slices.ContainsFunc(y, func(other T) bool { return equality.Semantic.DeepEqual(entry, other) })
		})
	}
	switch {
	case len(a) != len(b):
		return false
	case equality.Semantic.DeepEqual(a, b): // the usual case, and cheaper
		return true
	}
	return within(a, b) && within(b, a)
}

func (r *Route) refusalBy(p *Parent) routes.Fault {
	f := cmp.Or(p.refusal, r.Refusal)
	if !f.Exists() && !slices.ContainsFunc(p.Listeners, func(l *Listener) bool { return !r.Closed[l].Exists() }) {
		return r.Closed[p.Listeners[0]]
	}
	return f
}

func (m *Model) attachedRoutes() map[*Listener]int32 {
	counts := map[*Listener]int32{}
	last := map[*Listener]*Route{}
	for _, r := range m.Routes {
		for _, p := range r.Parents {
			if r.refusalBy(p).Exists() {
				continue
			}
			for _, l := range p.Listeners {
				if last[l] != r {
					last[l] = r
					counts[l]++
				}
			}
		}
	}
	return counts
}

// statusCheck is the last comparison of a route's stored status with the wanted one. A comparison takes up to milliseconds, so
// repeating it for unchanged routes would let one namespace delay the statuses of all.
type statusCheck struct {
	causes []statusCause
	change []Status // empty if the stored status is right
}

// statusCause is a part of what a route's status depends on, besides the object itself.
type statusCause struct {
	parent gatewayv1.ParentReference
	fault  routes.Fault
}

// statusChange returns the route's next status, if it differs from the stored one.
func (r *Route) statusChange() []Status {
	causes := make([]statusCause, 0, 3+len(r.Parents)+len(r.services))
	causes = append(causes, statusCause{fault: r.Unresolved}, statusCause{fault: r.Partial}, statusCause{fault: r.condition(r.Protection)})
	for _, p := range r.Parents {
		causes = append(causes, statusCause{p.ref, r.refusalBy(p)})
	}
	for _, ref := range r.services {
		causes = append(causes, statusCause{parent: ref})
	}
	if !slices.Equal(causes, r.checked.causes) {
		*r.checked = statusCheck{causes, update(nil, r.Object, r.status)}
	}
	return r.checked.change
}

func (r *Route) status(old gatewayv1.RouteStatus) gatewayv1.RouteStatus {
	status := gatewayv1.RouteStatus{Parents: []gatewayv1.RouteParentStatus{}}
	for _, p := range old.Parents {
		if p.ControllerName != routing.GatewayController {
			status.Parents = append(status.Parents, p)
		}
	}
	others := status.Parents
	namespace := r.Object.Namespace
	add := func(ref gatewayv1.ParentReference, list []metav1.Condition) {
		var before []metav1.Condition
		for _, p := range old.Parents {
			if p.ControllerName == routing.GatewayController && sameParent(p.ParentRef, ref, namespace) {
				before = p.Conditions
			}
		}
		written := complete(ref, namespace)
		written.Namespace = ref.Namespace // as in the spec
		if len(status.Parents) < maxParents {
			status.Parents = append(status.Parents, gatewayv1.RouteParentStatus{ParentRef: written,
				ControllerName: routing.GatewayController, Conditions: conditions(r.Object, before, list)})
		}
	}
	for _, p := range r.Parents {
		refusal := r.refusalBy(p)
		list := []metav1.Condition{positive(gatewayv1.RouteConditionAccepted, refusal),
			positive(gatewayv1.RouteConditionResolvedRefs, r.Unresolved)}
		if !refusal.Exists() {
			list = withNegative(list, gatewayv1.RouteConditionPartiallyInvalid, r.Partial)
		}
		add(p.ref, withNegative(list, conditionRequired, r.condition(r.Protection)))
	}
	if len(r.Parents) == 0 { // the requirement outlasts a Gateway that is replaced, a typo in parentRefs, and a time without the ingress
		for _, p := range old.Parents {
			if p.ControllerName == routing.GatewayController && meta.FindStatusCondition(p.Conditions, conditionRequired) != nil {
				add(p.ParentRef, withNegative(nil, conditionRequired, r.condition("")))
			}
		}
	}
	for _, ref := range r.services {
		// A mesh that is installed answers for such a parent.
		if !slices.ContainsFunc(others, func(p gatewayv1.RouteParentStatus) bool { return sameParent(p.ParentRef, ref, namespace) }) {
			add(ref, []metav1.Condition{positive(gatewayv1.RouteConditionAccepted, routes.Faultf(gatewayv1.RouteReasonUnsupportedValue,
				"a service mesh is not built, so the route does not apply to the Service; attach it to a Gateway"))})
		}
	}
	if sameEntries(status.Parents, old.Parents) {
		return old
	}
	return status
}

// waiting says why a port of a Gateway does not answer yet.
func (m *Model) waiting(g *Resolved, sockets ...*Socket) routes.Fault {
	switch {
	case g.refusal.Exists():
		return routes.Faultf(gatewayv1.GatewayReasonInvalid, "%s", g.refusal.Message)
	case g.unusable.Exists() || g.pending.Exists():
		return cmp.Or(g.unusable, g.pending)
	case slices.ContainsFunc(sockets, func(s *Socket) bool { return s.PodPort == 0 }):
		return routes.Faultf(gatewayv1.GatewayReasonPending, "waiting for the Gateway's Service to get the port")
	case !m.ready:
		return routes.Faultf(gatewayv1.GatewayReasonPending, "waiting for a ready pod of the DaemonSet %s/%s", routing.Namespace,
			routing.Name)
	}
	return routes.Fault{}
}

// accepted returns the condition of a Gateway or a ListenerSet. It is true with another reason if only some listeners are valid.
func (p *parent) accepted(refusal routes.Fault) metav1.Condition {
	c := positive(gatewayv1.GatewayConditionAccepted, refusal)
	invalid := func(l *Listener) bool { return cmp.Or(l.conflict, l.refusal).Exists() }
	if i := slices.IndexFunc(p.listeners, invalid); i >= 0 && !refusal.Exists() {
		c.Reason = string(gatewayv1.GatewayReasonListenersNotValid)
		c.Message = p.listeners[i].fault().Message
	}
	return c
}

func (m *Model) gatewayStatus(g *Resolved, old gatewayv1.GatewayStatus, attached map[*Listener]int32) gatewayv1.GatewayStatus {
	unresolved := g.unresolved
	for _, l := range g.own.listeners {
		if l.unresolved.Exists() {
			unresolved = cmp.Or(unresolved, routes.Faultf(gatewayv1.GatewayReasonListenersNotResolved, "%s", l.unresolved.Message))
		}
	}
	list := []metav1.Condition{g.own.accepted(g.refusal), positive(gatewayv1.GatewayConditionProgrammed, m.waiting(g, g.Sockets...)),
		positive(gatewayv1.GatewayConditionResolvedRefs, unresolved)}
	if slices.ContainsFunc(g.Sockets, func(s *Socket) bool { return s.Validation != nil && s.Validation.Optional }) {
		list = withNegative(list, gatewayv1.GatewayConditionInsecureFrontendValidationMode,
			routes.Faultf(gatewayv1.GatewayReasonConfigurationChanged, "clients without a valid certificate are admitted"))
	}
	status := gatewayv1.GatewayStatus{Conditions: conditions(g.Object, old.Conditions, list)}
	for _, a := range g.Assigned {
		status.Addresses = append(status.Addresses, gatewayv1.GatewayStatusAddress{Type: new(gatewayv1.IPAddressType), Value: a.String()})
	}
	status.Listeners = m.idleListeners(g.own)
	for _, l := range g.own.listeners {
		status.Listeners = append(status.Listeners, m.listenerStatus(l, listenerConditions(old.Listeners, l.Name), attached[l]))
	}
	var sets int32
	for _, p := range g.sets {
		if !p.setRefusal().Exists() {
			sets++
		}
	}
	// Older definitions lack the field, and would drop it at every write.
	if m.classes.installed.hasSets() || sets > 0 || old.AttachedListenerSets != nil {
		status.AttachedListenerSets = &sets
	}
	return status
}

func listenerConditions(list []gatewayv1.ListenerStatus, name string) []metav1.Condition {
	if i := slices.IndexFunc(list, func(s gatewayv1.ListenerStatus) bool { return string(s.Name) == name }); i >= 0 {
		return list[i].Conditions
	}
	return nil
}

func (p *parent) setRefusal() routes.Fault {
	if p.refusal.Exists() || slices.ContainsFunc(p.listeners, func(l *Listener) bool { return !l.fault().Exists() }) {
		return p.refusal
	}
	return routes.Faultf(gatewayv1.ListenerSetReasonListenersNotValid, "no listener is valid")
}

func (m *Model) setStatus(p *parent, old gatewayv1.ListenerSetStatus, attached map[*Listener]int32) gatewayv1.ListenerSetStatus {
	var status gatewayv1.ListenerSetStatus
	for _, idle := range m.idleListeners(p) {
		status.Listeners = append(status.Listeners, gatewayv1.ListenerEntryStatus(idle))
	}
	var sockets []*Socket
	for _, l := range p.listeners {
		var before []metav1.Condition
		if i := slices.IndexFunc(old.Listeners, func(s gatewayv1.ListenerEntryStatus) bool { return string(s.Name) == l.Name }); i >= 0 {
			before = old.Listeners[i].Conditions
		}
		status.Listeners = append(status.Listeners, gatewayv1.ListenerEntryStatus(m.listenerStatus(l, before, attached[l])))
		if l.Socket != nil {
			sockets = append(sockets, l.Socket)
		}
	}
	refusal := p.setRefusal()
	status.Conditions = conditions(p.object, old.Conditions, []metav1.Condition{p.accepted(refusal),
		positive(gatewayv1.ListenerSetConditionProgrammed, cmp.Or(refusal, asPending(m.waiting(p.gateway, sockets...))))})
	return status
}

// asPending gives a fault of a Gateway the reason that its listeners have for it.
func asPending(f routes.Fault) routes.Fault {
	if f.Exists() {
		f.Reason = string(gatewayv1.ListenerReasonPending)
	}
	return f
}

func (m *Model) listenerStatus(l *Listener, old []metav1.Condition, attached int32) gatewayv1.ListenerStatus {
	idle := l.conflict
	switch {
	case idle.Exists():
	case l.fault().Exists():
		idle = routes.Faultf(gatewayv1.ListenerReasonInvalid, "%s", l.fault().Message)
	case l.Socket == nil:
		idle = asPending(m.waiting(l.Gateway))
	default:
		idle = asPending(m.waiting(l.Gateway, l.Socket))
	}
	list := withNegative([]metav1.Condition{
		positive(gatewayv1.ListenerConditionAccepted, cmp.Or(l.conflict, l.refusal)),
		positive(gatewayv1.ListenerConditionProgrammed, idle),
		positive(gatewayv1.ListenerConditionResolvedRefs, l.unresolved),
	}, gatewayv1.ListenerConditionConflicted, l.conflict)
	list = withNegative(list, gatewayv1.ListenerConditionOverlappingTLSConfig, l.overlap())
	list = withNegative(list, conditionRequired, l.condition(l.Protection))
	status := gatewayv1.ListenerStatus{Name: gatewayv1.SectionName(l.Name), SupportedKinds: []gatewayv1.RouteGroupKind{},
		AttachedRoutes: attached, Conditions: conditions(l.Object, old, list)}
	for _, kind := range l.kinds {
		status.SupportedKinds = append(status.SupportedKinds,
			gatewayv1.RouteGroupKind{Group: new(gatewayv1.Group(gatewayv1.GroupName)), Kind: gatewayv1.Kind(kind)})
	}
	return status
}

// overlap tells whether a client may reuse a connection of this listener for the names of another.
func (l *Listener) overlap() routes.Fault {
	overlaps := func(other *Listener) bool { return other != l && other.EndsTLS() && other.Admits(l.Hostname) }
	if l.Socket == nil || !l.EndsTLS() || !slices.ContainsFunc(l.Socket.Listeners, overlaps) {
		return routes.Fault{}
	}
	return routes.Faultf(gatewayv1.ListenerReasonOverlappingHostnames, "another listener of the port has an overlapping hostname; "+
		"a request on the wrong connection gets 421, and the client connects anew")
}
