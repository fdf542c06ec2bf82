package controllers_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/cli/definitions"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/routing"
)

// installGatewayAPI creates the definitions of classes, Gateways, ListenerSets and HTTPRoutes. adjust may be nil.
func (c *cluster) installGatewayAPI(adjust func(*apiextensionsv1.CustomResourceDefinition)) {
	c.t.Helper()
	for _, u := range must(definitions.Standard()) {
		if !slices.Contains([]string{gateways.Classes, gateways.Gateways, gateways.ListenerSets, gateways.HTTPRoutes}, u.GetName()) {
			continue
		}
		definition := &apiextensionsv1.CustomResourceDefinition{}
		if err := json.Unmarshal(must(u.MarshalJSON()), definition); err != nil {
			c.t.Fatal(err)
		}
		if adjust != nil {
			adjust(definition)
		}
		must(c.admin.Create(c.t.Context(), definition))
	}
	pass(time.Second)
}

// TestGatewayAPIComesAndGoes checks the class and the users' rights.
func TestGatewayAPIComesAndGoes(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		rights := func() string {
			var out []string
			for _, role := range []string{"view", "edit", "admin"} {
				for _, resource := range []string{"gateways", "httproutes", "referencegrants"} {
					target := api.Target{Group: gatewayv1.GroupName, Resource: resource, Namespace: "default"}
					for _, verb := range []string{"get", "create"} {
						if (verb == "create" || role == "view") && c.api.Authorize(api.User{Name: role}, target, verb) == nil {
							out = append(out, role+" "+verb+" "+resource)
						}
					}
				}
			}
			return strings.Join(out, ", ")
		}
		controller := func() any {
			if class, err := get[*api.Dynamic](c, gateways.Classes, "", routing.GatewayClass); err == nil {
				return class.Content["spec"].(map[string]any)["controllerName"]
			}
			return nil
		}
		for _, role := range []string{"view", "edit", "admin"} {
			c.make(&rbacv1.RoleBinding{}, fmt.Sprintf(`{metadata: {name: %s, namespace: default}, roleRef: {kind: ClusterRole, name: %[1]s},
				subjects: [{kind: User, name: %[1]s}]}`, role))
		}
		pass(time.Second)
		is(t, "rights without definitions", rights(), "")
		c.installGatewayAPI(nil)
		is(t, "rights", rights(), "view get gateways, view get httproutes, view get referencegrants, "+
			"edit create httproutes, admin create httproutes, admin create referencegrants")
		is(t, "the class's controller", controller(), routing.GatewayController)
		is(t, "objects without a Gateway", c.ingressd(), "")

		c.configure(map[string]string{"ingress": "false"})
		is(t, "rights while the ingress is off", rights(), "")
		is(t, "the class's controller while the ingress is off", controller(), nil)
		c.make(&api.Dynamic{}, `{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: wherry},
			spec: {controllerName: example.com/other}}`)
		pass(time.Second)
		c.configure(nil)
		is(t, "the controller of a foreign class", controller(), "example.com/other")

		for _, resource := range []string{gateways.Classes, gateways.Gateways} {
			c.delete(customresource.Resource, "", resource)
		}
		pass(10 * time.Second)
		is(t, "rights after the definitions", rights(), "")
	})
}

// gateway creates a Gateway in the namespace default, with a listener on port 80 for all namespaces, and waits for its address.
func (c *cluster) gateway(name, more string) {
	c.t.Helper()
	c.make(&api.Dynamic{}, fmt.Sprintf(`{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: %s, namespace: default},
		spec: {gatewayClassName: wherry, listeners: [{name: http, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}], %s}}`,
		name, more))
	pass(5 * time.Second)
}

func (c *cluster) route(namespace, name, gateway string) {
	c.t.Helper()
	c.make(&api.Dynamic{}, fmt.Sprintf(`{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: %s, namespace: %s},
		spec: {parentRefs: [{name: %s, namespace: default}], hostnames: [%[1]s.test], rules: [{backendRefs: [{name: %[1]s, port: 80}]}]}}`,
		name, namespace, gateway))
}

// typed returns a custom resource as its Go type.
func typed[T any](c *cluster, resource, namespace, name string) (out T) {
	c.t.Helper()
	if err := json.Unmarshal(must(json.Marshal(must(get[*api.Dynamic](c, resource, namespace, name)))), &out); err != nil {
		c.t.Fatal(err)
	}
	return out
}

// programmed returns the reason of a Gateway's condition Programmed, and its addresses.
func (c *cluster) programmed(name string) string {
	c.t.Helper()
	status := typed[gatewayv1.Gateway](c, gateways.Gateways, "default", name).Status
	text := meta.FindStatusCondition(status.Conditions, "Programmed").Reason
	for _, a := range status.Addresses {
		text += " " + a.Value
	}
	return text
}

func (c *cluster) accepted(namespace, route string) bool {
	c.t.Helper()
	parents := typed[gatewayv1.HTTPRoute](c, gateways.HTTPRoutes, namespace, route).Status.Parents
	return len(parents) == 1 && meta.IsStatusConditionTrue(parents[0].Conditions, "Accepted")
}

// services returns the names of a namespace's Services, with the Gateway's name for a Gateway's Service.
func (c *cluster) services(namespace string) string {
	var out []string
	for _, s := range list[*corev1.Service](c, "services", namespace) {
		out = append(out, cmp.Or(gateways.Of(s), s.Name))
	}
	return strings.Join(out, " ")
}

// expectIdle checks that a new leader changes no Service, ConfigMap or object of the Gateway API.
func (c *cluster) expectIdle() {
	c.t.Helper()
	pass(5 * time.Second)
	before := c.store.Mem().Snapshot().Revision()
	c.resign()
	c.lead()
	pass(time.Minute)
	for _, resource := range append(gateways.Resources(), "services", "configmaps") {
		for r := range c.store.Mem().Snapshot().Scan(resource, "", api.Key{}) {
			if r.Revision > before {
				c.t.Errorf("%s was written in an idle cluster", r.Key)
			}
		}
	}
}

func (c *cluster) warned(name, reason string) bool {
	return slices.ContainsFunc(list[*corev1.Event](c, "events", ""), func(e *corev1.Event) bool {
		return e.InvolvedObject.Name == name && e.Reason == reason && e.Type == corev1.EventTypeWarning
	})
}

// TestGateways follows Gateways and their Services from the definitions' creation to their deletion.
func TestGateways(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		const fixed = "addresses: [{value: 192.0.2.240}]"
		set := map[string]string{"load-balancer-addresses": "192.0.2.240-192.0.2.249"}
		c.nodeWith("n1", "192.0.2.11", "v1")
		c.configure(set)
		c.installGatewayAPI(nil)
		c.make(&corev1.Service{}, `{metadata: {name: gateway-internal, namespace: default}, spec: {ports: [{port: 1}]}}`)
		c.gateway("external", fixed+", infrastructure: {labels: {a: b}, annotations: {c: d}}")
		c.gateway("internal", "")
		c.route("default", "web", "external")
		pass(2 * time.Second)
		is(t, "external", c.programmed("external"), "Programmed 192.0.2.240")
		is(t, "internal", c.programmed("internal"), "Programmed 192.0.2.241")
		is(t, "the route is accepted", c.accepted("default", "web"), true)
		is(t, "a Warning about the wait for an automatic address", c.warned("internal", "AddressNotAssigned"), false)
		is(t, "Services", c.services(routing.Namespace), "default/external default/internal")
		is(t, "the Gateway knows that its name is taken", c.warned("internal", "ServiceNameTaken"), true)
		is(t, "the user's Service", must(get[*corev1.Service](c, "services", "default", "gateway-internal")).Spec.Type, "ClusterIP")
		alias := func() string {
			s := must(get[*corev1.Service](c, "services", "default", "gateway-external"))
			fields := []string{s.Labels[gatewayv1.GatewayNameLabelKey], s.Labels["a"], s.Annotations["c"], s.Spec.ExternalName}
			return strings.Join(fields, " ")
		}
		target := func() string {
			return gateways.ServiceName(new(typed[gatewayv1.Gateway](c, gateways.Gateways, "default", "external"))) +
				".wherry-ingress.svc.cluster.test"
		}
		is(t, "the alias", alias(), "external b d "+target())
		c.expectIdle()

		uid := list[*corev1.Service](c, "services", routing.Namespace)[0].UID
		c.delete(gateways.Classes, "", routing.GatewayClass)
		pass(time.Second)
		is(t, "the Service after the class was deleted", list[*corev1.Service](c, "services", routing.Namespace)[0].UID, uid)

		c.gateway("copy", fixed)
		c.delete(gateways.Gateways, "default", "external")
		c.gateway("other", "")
		is(t, "the Gateway that was waiting", c.programmed("copy"), "AddressNotUsable")
		is(t, "a new Gateway", c.programmed("other"), "Programmed 192.0.2.242")
		for _, address := range []string{"{type: Hostname, value: typo}", "{value: 192.0.2.240}"} {
			change(c, gateways.Gateways, "default", "copy", func(g *api.Dynamic) {
				var value any
				if err := yaml.Unmarshal([]byte(address), &value); err != nil {
					t.Fatal(err)
				}
				g.Content["spec"].(map[string]any)["addresses"] = []any{value}
			})
			pass(5 * time.Second)
			svc := list[*corev1.Service](c, "services", routing.Namespace)[0]
			is(t, "the Service of a Gateway with "+address,
				fmt.Sprint(svc.Spec.LoadBalancerIP, svc.Status.LoadBalancer.Ingress), "192.0.2.240[]")
		}
		c.gateway("external", fixed)
		is(t, "external, created again", c.programmed("external"), "Programmed 192.0.2.240")
		is(t, "its alias", alias(), "external   "+target())

		c.ingress("shop", "wherry")
		pass(3 * time.Second)
		is(t, "the Ingress's own address", c.addressesOf("shop"), "192.0.2.243")
		set["ingress-gateway"] = "default/internal"
		c.configure(set)
		pass(time.Second)
		is(t, "the Ingress's address on a Gateway", c.addressesOf("shop"), "192.0.2.241")
		is(t, "Services", c.services(routing.Namespace), "default/copy default/external default/internal default/other")

		c.deleteIngress("shop")
		for _, resource := range []string{gateways.Gateways, gateways.Classes, gateways.HTTPRoutes} {
			c.delete(customresource.Resource, "", resource)
		}
		pass(40 * time.Second)
		is(t, "objects after the definitions", c.ingressd(), "namespaces")
		is(t, "the users' Services", c.services("default"), "gateway-internal kubernetes")
	})
}

// TestGatewaysOnTheNodes checks that the internal Gateway does not inherit the nodes' addresses, and that refused statuses in one
// namespace disturb no other. Its definitions lack a field of the status, and refuse another.
func TestGatewaysOnTheNodes(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.nodeWith("n1", "192.0.2.11", "v1")
		c.installGatewayAPI(func(d *apiextensionsv1.CustomResourceDefinition) {
			for i, v := range d.Spec.Versions {
				d.Spec.Versions[i].Storage = v.Name == "v1beta1" || len(d.Spec.Versions) == 1
				d.Spec.Versions[i].Served = v.Name == "v1"
				switch status := v.Schema.OpenAPIV3Schema.Properties["status"].Properties; d.Name {
				case gateways.Gateways:
					delete(status, "listeners")
				case gateways.Classes:
					status["supportedFeatures"] = apiextensionsv1.JSONSchemaProps{Type: "string"}
				}
			}
		})
		class := typed[gatewayv1.GatewayClass](c, gateways.Classes, "", routing.GatewayClass)
		is(t, "the class is accepted", meta.IsStatusConditionTrue(class.Status.Conditions, "Accepted"), true)
		c.gateway("external", "")
		c.gateway("internal", "")
		is(t, "external", c.programmed("external"), "Programmed 192.0.2.11")
		c.delete(gateways.Gateways, "default", "external")
		pass(5 * time.Second)
		is(t, "internal", c.programmed("internal"), "AddressNotAssigned")
		c.gateway("external", "")
		is(t, "external, created again", c.programmed("external"), "Programmed 192.0.2.11")

		c.make(&corev1.Namespace{}, `{metadata: {name: closed}}`)
		c.make(&admissionv1.ValidatingAdmissionPolicy{}, `{metadata: {name: closed}, spec: {matchConstraints: {resourceRules: [{
			apiGroups: ["*"], apiVersions: ["*"], operations: [UPDATE], resources: [httproutes/status]}]},
			validations: [{expression: "request.namespace != 'closed'"}]}}`)
		c.make(&admissionv1.ValidatingAdmissionPolicyBinding{}, `{metadata: {name: closed},
			spec: {policyName: closed, validationActions: [Deny]}}`)
		c.route("closed", "refused", "external")
		c.route("default", "web", "external")
		pass(5 * time.Second)
		is(t, "the route in the other namespace is accepted", c.accepted("default", "web"), true)
		is(t, "the refusal is reported", c.warned("refused", "StatusNotWritten"), true)
		c.delete("validatingadmissionpolicybindings.admissionregistration.k8s.io", "", "closed")
		pass(10 * time.Second)
		is(t, "the refused route is accepted in the end", c.accepted("closed", "refused"), true)
		c.expectIdle()
	})
}

// TestGatewaysThatAreNoLongerServed checks that no status goes on claiming an address or a programmed listener.
func TestGatewaysThatAreNoLongerServed(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		set := map[string]string{"load-balancer-addresses": "192.0.2.240-192.0.2.249"}
		c.nodeWith("n1", "192.0.2.11", "v1")
		c.configure(set)
		c.installGatewayAPI(nil)
		c.gateway("edge", "addresses: [{value: 192.0.2.240}], allowedListeners: {namespaces: {from: Same}}")
		c.make(&api.Dynamic{}, `{apiVersion: gateway.networking.k8s.io/v1, kind: ListenerSet, metadata: {name: set, namespace: default},
			spec: {parentRef: {name: edge}, listeners: [{name: http, port: 81, protocol: HTTP}]}}`)
		expect := func(when, want string) {
			t.Helper()
			pass(5 * time.Second)
			conditions := typed[gatewayv1.ListenerSet](c, gateways.ListenerSets, "default", "set").Status.Conditions
			got := "ListenerSet " + string(meta.FindStatusCondition(conditions, "Programmed").Status)
			if _, err := get[*api.Dynamic](c, gateways.Gateways, "default", "edge"); err == nil {
				got += ", Gateway " + c.programmed("edge")
			}
			is(t, "the statuses "+when, got, want)
		}
		const served = "ListenerSet True, Gateway Programmed 192.0.2.240"
		expect("at first", served)

		c.configure(map[string]string{"ingress": "false"})
		pass(5 * time.Second)
		is(t, "the Gateway while the ingress is off", c.programmed("edge"), "Invalid")
		c.configure(set)
		expect("after the ingress was off", served)

		createClass := func() {
			c.make(&api.Dynamic{}, `{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: mine},
				spec: {controllerName: `+routing.GatewayController+`}}`)
		}
		createClass()
		change(c, gateways.Gateways, "default", "edge", func(g *api.Dynamic) {
			g.Content["spec"].(map[string]any)["gatewayClassName"] = "mine"
		})
		expect("with the user's class", served)
		c.delete(gateways.Classes, "", "mine")
		expect("without the class", "ListenerSet Unknown, Gateway Pending")
		c.expectIdle()
		createClass()
		expect("with the class again", served)
		c.delete(gateways.Gateways, "default", "edge")
		expect("without the Gateway", "ListenerSet Unknown")
	})
}

func TestClassWithItsOwnAddress(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.nodeWith("n1", "192.0.2.11", "v1")
		c.configure(map[string]string{"load-balancer-addresses": "192.0.2.240-192.0.2.249"})
		c.make(&networkingv1.IngressClass{}, `{metadata: {name: inside, annotations: {lbipam.cilium.io/ips: 192.0.2.245}},
			spec: {controller: wherry.dev/ingress}}`)
		c.ingress("private", "inside")
		is(t, "the class's address, without the Gateway API", c.addressesOf("private"), "192.0.2.245")
		is(t, "Services", c.services(routing.Namespace), "wherry-ingress/ingressclass-inside")

		c.installGatewayAPI(func(*apiextensionsv1.CustomResourceDefinition) {})
		c.gateway("invalid", "addresses: [{value: 192.0.2.240}], infrastructure: {parametersRef: {group: a.b, kind: C, name: d}},")
		c.ingress("public", "wherry")
		pass(3 * time.Second)
		is(t, "the first address that no Gateway names", c.addressesOf("public"), "192.0.2.241")

		c.delete(view.Classes, "", "inside")
		pass(time.Second)
		is(t, "the address without the class", c.addressesOf("private"), "")
	})
}
