package ingresses

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	fromAll = "allowedRoutes: {namespaces: {from: All}}"
	// onEdge and toWeb are parts of a route's spec.
	onEdge = "parentRefs: [{name: edge, namespace: net}]"
	toWeb  = "backendRefs: [{name: web, port: 80}]"
)

type states = map[string]string

const (
	appRoute  = "HTTPRoute a/app: " + onEdge + ", hostnames: [x], "
	plainApp  = appRoute + "rules: [{" + toWeb + "}]"
	allowList = "annotations: {allowlist-source-range: 10.0.0.0/8}, "
	secure    = "protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}, " + fromAll
	grant     = "from: [{group: gateway.networking.k8s.io, "
	refused   = "edge(!Accepted=UnsupportedValue)"
)

// newGatewayCluster returns a cluster with Wherry's class, the Secret net/tls, and the Gateway net/edge with port 80.
func newGatewayCluster(t testing.TB) *cluster {
	c := newCluster(t)
	c.custom = map[string][]*api.Dynamic{}
	c.settings(withPool)
	c.put("daemonsets.apps", &appsv1.DaemonSet{ObjectMeta: c.meta(routing.Namespace + "/" + routing.Name),
		Status: appsv1.DaemonSetStatus{NumberReady: 1}})
	c.certificate("net/tls", "*.example.com")
	c.apply("GatewayClass /wherry: controllerName: " + routing.GatewayController)
	c.apply(edge("{name: http, port: 80, protocol: HTTP, " + fromAll + "}"))
	return c
}

const withPool = "{load-balancer-addresses: 192.0.2.1-192.0.2.99}"

// edge returns the Gateway net/edge with some listeners, and further fields.
func edge(listeners string, fields ...string) string {
	return "Gateway net/edge: " + strings.Join(append(fields, "gatewayClassName: wherry, listeners: ["+listeners+"]"), ", ")
}

func resourceOf(kind string) string {
	lower := strings.ToLower(kind)
	i := slices.IndexFunc(gateways.Resources(), func(r string) bool {
		name, _, _ := strings.Cut(r, ".")
		return name == lower+"s" || name == lower+"es" || name == strings.TrimSuffix(lower, "y")+"ies"
	})
	return gateways.Resources()[i]
}

// apply creates or replaces custom objects. Each is "KIND NAMESPACE/NAME: FIELDS", with the fields of the spec in YAML. The
// fields annotations and labels go to the metadata; the default prefix of an annotation is nginx'.
func (c *cluster) apply(texts ...string) {
	c.Helper()
	for _, text := range texts {
		id, fields, _ := strings.Cut(text, ": ")
		kind, name, _ := strings.Cut(id, " ")
		spec := fromYAML[map[string]any](c, "{"+strings.ReplaceAll(fields, "\t", " ")+"}")
		obj := &api.Dynamic{ObjectMeta: c.meta(name), Content: map[string]any{"spec": spec}}
		obj.Kind, obj.UID, obj.Generation = kind, types.UID(id), int64(c.revision)
		obj.Annotations = map[string]string{}
		for key, value := range convert[map[string]string](c, spec["annotations"]) {
			if !strings.Contains(key, "/") {
				key = nginx + key
			}
			obj.Annotations[key] = value
		}
		obj.Labels = convert[map[string]string](c, spec["labels"])
		delete(spec, "annotations")
		delete(spec, "labels")
		if old := c.drop(id); old != nil {
			obj.CreationTimestamp, obj.Content["status"] = old.CreationTimestamp, old.Content["status"]
		}
		c.custom[resourceOf(kind)] = append(c.custom[resourceOf(kind)], obj)
	}
}

func (c *cluster) find(id string) *api.Dynamic {
	kind, _, _ := strings.Cut(id, " ")
	for _, obj := range c.custom[resourceOf(kind)] {
		if string(obj.UID) == id {
			return obj
		}
	}
	return nil
}

func (c *cluster) drop(id string) *api.Dynamic {
	kind, _, _ := strings.Cut(id, " ")
	old := c.find(id)
	c.custom[resourceOf(kind)] = slices.DeleteFunc(c.custom[resourceOf(kind)], func(obj *api.Dynamic) bool { return obj == old })
	return old
}

func convert[T any](t testing.TB, value any) (out T) {
	t.Helper()
	data, err := json.Marshal(value)
	if err == nil {
		err = json.Unmarshal(data, &out)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func (c *cluster) gatewayService(g gateways.Gateway) *corev1.Service {
	key := api.Key{Resource: "services", Namespace: routing.Namespace, Name: gateways.ServiceName(g.Gateway)}
	svc, _ := c.objects[key].(*corev1.Service)
	return svc
}

func (c *cluster) setStatus(obj *api.Dynamic, status any) {
	c.revision++
	obj.ResourceVersion = fmt.Sprint(c.revision)
	obj.Content["status"] = convert[map[string]any](c, status)
}

// settle does the controller's work: it creates the Gateways' Services and writes the statuses. Nothing may be left to write.
func (c *cluster) settle() Result {
	c.Helper()
	for i, g := range c.compile().Gateways {
		svc := cmp.Or(c.gatewayService(g), &corev1.Service{ObjectMeta: c.meta(routing.Namespace + "/" + gateways.ServiceName(g.Gateway))})
		for _, port := range g.Ports {
			if !slices.ContainsFunc(svc.Spec.Ports, func(p corev1.ServicePort) bool { return p.Port == port }) {
				target := intstr.FromInt(routing.FirstPodPort + c.podPorts)
				svc.Spec.Ports = append(svc.Spec.Ports, corev1.ServicePort{Port: port, TargetPort: target})
				c.podPorts++
			}
		}
		svc.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: fmt.Sprint("192.0.2.", i+1)}}
		if len(g.Addresses) > 0 {
			svc.Status.LoadBalancer.Ingress[0].IP = g.Addresses[0].String()
		}
		c.put("services", svc)
	}
	for _, s := range c.compile().Statuses() {
		c.setStatus(s.Object, s.Value)
	}
	r := c.compile()
	for _, s := range r.Statuses() {
		c.Errorf("the status of %s differs although it was written: %+v", s.Object.UID, s.Value)
	}
	return r
}

// conditions describes the status of an object: the reasons of its conditions, with "!" if one is false. Conditions that are
// true with their usual reason are left out. Each listener, parent and ancestor follows as NAME(...).
func (c *cluster) conditions(id string) string {
	type part struct {
		Name                          string
		ParentRef, AncestorRef        struct{ Name string }
		AttachedRoutes                *int
		Conditions                    []metav1.Condition
		Listeners, Parents, Ancestors []part
	}
	obj := c.find(id)
	var describe func(p part) string
	describe = func(p part) string {
		var words []string
		if p.AttachedRoutes != nil {
			words = append(words, fmt.Sprint(*p.AttachedRoutes))
		}
		for _, cond := range p.Conditions {
			if cond.ObservedGeneration != obj.Generation {
				words = append(words, "stale")
			}
			if cond.Status != metav1.ConditionTrue {
				words = append(words, "!"+cond.Type+"="+cond.Reason)
			} else if cond.Reason != cond.Type {
				words = append(words, cond.Type+"="+cond.Reason)
			}
		}
		for _, sub := range slices.Concat(p.Listeners, p.Parents, p.Ancestors) {
			words = append(words, sub.Name+sub.ParentRef.Name+sub.AncestorRef.Name+"("+describe(sub)+")")
		}
		return strings.Join(words, " ")
	}
	return describe(convert[part](c, obj.Content["status"]))
}

// listenerSummary has a line for each host of a listener: "GATEWAY:PORT:LISTENER/HOST", and its routes.
func listenerSummary(cfg routing.Config) string {
	var lines []string
	for key, h := range cfg.Hosts {
		if _, onListener := routing.HostOf(key); !onListener {
			continue
		}
		var podPort uint16
		_, _ = fmt.Sscan(key[:5], &podPort)
		words := []string{fmt.Sprint(cfg.Ports[podPort].Gateway.Name, ":", cfg.Ports[podPort].Number, key[5:])}
		if h.Managed != "" {
			words = append(words, "managed")
		}
		for _, r := range h.Routes {
			words = append(words, map[routing.Match]string{routing.Exact: "=", routing.Full: "~"}[r.Match]+r.Path+">"+outcomeOf(r))
		}
		lines = append(lines, strings.Join(words, " "))
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func outcomeOf(r *routing.Route) string {
	switch {
	case r.Unavailable != "":
		return "503"
	case r.Invalid == "" && r.Filters != nil && r.Filters.Redirect != nil:
		return fmt.Sprint(r.Filters.Redirect.Code)
	case r.Invalid != "" || len(r.Backends) == 0:
		return "500"
	}
	var list []string
	for _, w := range r.Backends {
		word := strings.TrimSuffix(w.Backend, ":80") + strings.TrimSuffix(":"+string(w.Protocol), ":")
		if w.Invalid != "" {
			word = "500"
		}
		list = append(list, word+strings.TrimSuffix(fmt.Sprint("*", w.Weight), "*1"))
	}
	return strings.Join(list, "+")
}

// expectation is the state after settle.
type expectation struct {
	hosts      string
	conditions map[string]string
	// problems has "KIND NAMESPACE/NAME: REASON" for each Problem, with "!" appended for an outage.
	problems []string
}

func (c *cluster) expectGateways(want expectation) Result {
	c.Helper()
	r := c.settle()
	if got := listenerSummary(r.Config); got != strings.TrimSpace(strings.ReplaceAll(want.hosts, "\t", "")) {
		c.Errorf("hosts\n%s\nwant\n%s", got, want.hosts)
	}
	for _, id := range slices.Sorted(maps.Keys(want.conditions)) {
		if got := c.conditions(id); got != want.conditions[id] {
			c.Errorf("conditions of %s\n%s\nwant\n%s", id, got, want.conditions[id])
		}
	}
	var got []string
	for _, p := range r.Problems {
		text := string(p.Object.GetUID()) + ": " + p.Reason
		if p.Outage {
			text += "!"
		}
		got = append(got, text)
		if !strings.Contains(p.Message, "; ") {
			c.Errorf("problem %q has no remedy", p.Message)
		}
	}
	if !slices.Equal(got, want.problems) {
		c.Errorf("problems %q, want %q\n%+v", got, want.problems, r.Problems)
	}
	return r
}

// gatewayCase is a set of objects, as for apply, and the state that they cause in a new cluster.
type gatewayCase struct {
	name    string
	objects []string
	want    expectation
}

func runGatewayCases(t *testing.T, cases []gatewayCase) {
	for _, tt := range cases {
		t.Run(tt.name, func(t *testing.T) {
			c := newGatewayCluster(t)
			c.apply(tt.objects...)
			c.expectGateways(tt.want)
		})
	}
}
