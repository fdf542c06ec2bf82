package controllers_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/gateways"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/cli/definitions"
)

// installGatewayAPI creates the definitions of classes, Gateways and HTTPRoutes. adjust may be nil.
func (c *cluster) installGatewayAPI(adjust func(*apiextensionsv1.CustomResourceDefinition)) {
	c.t.Helper()
	for _, u := range must(definitions.Standard()) {
		if !slices.Contains([]string{gateways.Classes, gateways.Gateways, gateways.HTTPRoutes}, u.GetName()) {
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
			if class, err := get[*api.Dynamic](c, gateways.Classes, "", gateways.Class); err == nil {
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
		is(t, "the class's controller", controller(), gateways.Controller)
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
