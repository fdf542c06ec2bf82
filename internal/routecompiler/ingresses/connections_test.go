package ingresses

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
)

const composeService = "{clusterIP: None, selector: {" + projects.ServiceLabel + ": x}}"

func TestComposeServiceHasAllPorts(t *testing.T) {
	c := newCluster(t)
	c.service("a/wiki", composeService,
		"{endpoints: [{addresses: [10.0.0.7]}, {addresses: [10.0.0.8], conditions: {ready: true, serving: false}}]}")
	c.ingress("a/x", "x/ wiki")
	if got := fmt.Sprint(c.expect("x[a] />a/wiki").Config.Backends["a/wiki:80"].Endpoints); got != "[10.0.0.7:80]" {
		t.Errorf("got the endpoints %s, want only the healthy pod", got)
	}
	c.service("a/wiki", "{clusterIP: None, selector: {app: x}}")
	c.expect("x[a] />503", "a/x: has no TCP port")
}

func TestOnlyProjectsAskAProjectsAuthServer(t *testing.T) {
	const proxy = projects.SharedLabelPrefix + "proxy"
	for _, test := range []struct {
		name, project, ports string
		open                 bool
	}{
		{"an offered port", "a", "1,9091", true},
		{"a shared network", "a", proxy, true},
		{"another network", "a", projects.SharedLabelPrefix + "monitoring", false},
		{"another port", "a", "9092", false},
		{"another port as a label", "a", "9093", false},
		{"a tenant", "", "9091," + proxy, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newCluster(t)
			labels := map[string]string{projects.ProjectLabel: test.project}
			c.put("namespaces", &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "a", Labels: labels}})
			c.policies = map[string][]*networkingv1.NetworkPolicy{"a": {{}}, "b": {{}}}
			c.policies["a"][0].Spec.PodSelector.MatchLabels = map[string]string{proxy: "true", "9093": "true"}
			c.service("b/sso", composeService).Annotations = map[string]string{projects.AuthPortsAnnotation: test.ports}
			c.ingress("a/x", "x/ web", "auth-url: http://sso.b.svc:9091/", authForward+": true")
			r := c.compile()
			if route := r.Config.Hosts["x"].Routes[0]; (route.Unavailable == "") != test.open || !route.ExternalAuth.Forward {
				t.Errorf("got the route %+v, want open: %t", route, test.open)
			}
			if connects := len(r.Connections) > 0; connects != test.open {
				t.Errorf("got the connections %v, want any: %t", r.Connections, test.open)
			}
		})
	}
}

// The controller would write a policy for the connection. That policy would then be a reason to refuse the route, and so on.
func TestAuthURLWithoutConsentCausesNoPolicy(t *testing.T) {
	c := newCluster(t)
	c.put("namespaces", &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "b", Labels: map[string]string{projects.ProjectLabel: "b"}}})
	c.service("b/sso", composeService)
	c.ingress("a/x", "x/ web", "auth-url: http://sso.b.svc:9091/")
	r := c.compile()
	for _, to := range r.Connections {
		if to.ToProject {
			t.Errorf("got a connection to %s/%s", to.Service.Namespace, to.Service.Name)
		}
	}
	if route := r.Config.Hosts["x"].Routes[0]; route.Unavailable != "" {
		t.Errorf("the route is refused: %s", route.Unavailable)
	}
}

func TestBlockedIngressGivesOnlyItsReason(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/x", "x/ missing", blocked+": no label defines sso")
	c.expect("x[a] />503", "a/x: no label defines sso")
}
