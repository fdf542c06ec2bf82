package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/unserved"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
)

// reportedRoute has the fields that all kinds of routes share, and the paths of an HTTPRoute.
type reportedRoute struct {
	Spec struct {
		Hostnames []string       `json:"hostnames"`
		Rules     []reportedRule `json:"rules"`
	} `json:"spec"`
	Status gatewayv1.RouteStatus `json:"status"`
}

type reportedRule struct {
	Matches []struct {
		Path struct {
			Value string `json:"value"`
		} `json:"path"`
	} `json:"matches"`
	BackendRefs []gatewayv1.BackendRef `json:"backendRefs"`
}

// reportedRoutes describes the routes of a namespace by their own statuses. It serves a user who may not read all that the
// compiler needs, and who therefore learns neither schemes, nor addresses, nor certificates.
func (o *ingressObjects) reportedRoutes(namespace string) (rows [][]string, problems []ingresses.Problem, err error) {
	for _, resource := range unserved.RouteResources() {
		for _, obj := range o.custom[resource] {
			if !inNamespace(obj.Namespace, namespace) {
				continue
			}
			var route reportedRoute
			if err := runtime.DefaultUnstructuredConverter.FromUnstructured(obj.Content, &route); err != nil {
				return nil, nil, fmt.Errorf("read the %s %s/%s: %w", obj.Kind, obj.Namespace, obj.Name, err)
			}
			accepted, messages := route.parents(obj.Namespace)
			for _, parent := range accepted {
				rows = append(rows, o.reportedRows(obj, &route, parent)...)
			}
			for _, message := range messages {
				problems = append(problems, ingresses.Problem{Object: obj, Message: message})
			}
		}
	}
	return rows, problems, nil
}

// parents returns Wherry's Gateways that have accepted a route, and the messages of the conditions that tell of a problem.
func (r *reportedRoute) parents(namespace string) (accepted, messages []string) {
	if len(r.Status.Parents) == 0 {
		return nil, []string{"no controller has accepted it; check the names and the namespaces in spec.parentRefs"}
	}
	for _, p := range r.Status.Parents {
		if p.ControllerName != gateways.Controller {
			continue
		}
		if meta.IsStatusConditionTrue(p.Conditions, string(gatewayv1.RouteConditionAccepted)) {
			key, _ := gateways.ParentKey(p.ParentRef, namespace)
			accepted = appendNew(accepted, key.Namespace+"/"+key.Name)
		}
		for _, c := range p.Conditions {
			if c.Status == metav1.ConditionFalse || c.Type == string(gatewayv1.RouteConditionPartiallyInvalid) {
				messages = appendNew(messages, cmp.Or(c.Message, c.Reason))
			}
		}
	}
	return accepted, messages
}

func (o *ingressObjects) reportedRows(obj *api.Dynamic, route *reportedRoute, parent string) (rows [][]string) {
	hosts := route.Spec.Hostnames
	if len(hosts) == 0 {
		hosts = []string{"*"}
	}
	name := strings.ToLower(obj.Kind) + "/" + obj.Name
	for _, host := range hosts {
		for _, rule := range route.Spec.Rules {
			backends, ready := o.reportedBackends(obj.Namespace, rule.BackendRefs)
			for _, path := range rule.paths() {
				rows = append(rows, []string{obj.Namespace, name, parent, host + path, backends, ready, "?"})
			}
		}
	}
	return rows
}

func (r reportedRule) paths() (paths []string) {
	if len(r.Matches) == 0 {
		return []string{""}
	}
	for _, match := range r.Matches {
		paths = appendNew(paths, match.Path.Value)
	}
	return paths
}

// reportedBackends returns a rule's backends with their shares, and the number of ready endpoints of each.
func (o *ingressObjects) reportedBackends(namespace string, refs []gatewayv1.BackendRef) (backends, ready string) {
	refs = slices.DeleteFunc(slices.Clone(refs), func(ref gatewayv1.BackendRef) bool { return ptr.Deref(ref.Weight, 1) == 0 })
	total := 0.0
	for _, ref := range refs {
		total += float64(ptr.Deref(ref.Weight, 1))
	}
	var names, counts []string
	for _, ref := range refs {
		name := fmt.Sprintf("%s:%d", ref.Name, ptr.Deref(ref.Port, 0))
		count := strconv.Itoa(o.readyEndpoints(namespace, string(ref.Name)))
		if ref.Namespace != nil && string(*ref.Namespace) != namespace {
			name = string(*ref.Namespace) + "/" + name
			count = "?"
		}
		if len(refs) > 1 {
			name += fmt.Sprintf(" %.4g%%", 100*float64(ptr.Deref(ref.Weight, 1))/total)
		}
		names = append(names, name)
		counts = append(counts, count)
	}
	return cmp.Or(strings.Join(names, ", "), "-"), cmp.Or(strings.Join(counts, ", "), "-")
}

// readyEndpoints counts the ready endpoints of a Service, in the address family that has most.
func (o *ingressObjects) readyEndpoints(namespace, service string) (most int) {
	byFamily := map[string]int{}
	for _, slice := range o.Slices(namespace, service) {
		for _, e := range slice.Endpoints {
			if ptr.Deref(e.Conditions.Ready, true) {
				byFamily[string(slice.AddressType)]++
			}
		}
		most = max(most, byFamily[string(slice.AddressType)])
	}
	return most
}
