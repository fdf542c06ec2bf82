package controllers_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
)

const allOfIngressd = "clusterrolebindings clusterroles daemonsets namespaces rolebindings roles secrets serviceaccounts services"

// ingress creates an Ingress for the Service of the same name, and waits for the controllers.
func (c *cluster) ingress(name, class string) {
	c.t.Helper()
	c.make(&networkingv1.Ingress{}, fmt.Sprintf(`{metadata: {name: %s, namespace: default}, spec: {ingressClassName: %s, rules: [{
		host: %[1]s.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: %[1]s, port: {number: 80}}}}]}}]}}`,
		name, class))
	pass(time.Second)
}

func (c *cluster) deleteIngress(name string) {
	c.t.Helper()
	if err := c.admin.Delete(c.t.Context(), api.Key{Resource: view.Ingresses, Namespace: "default", Name: name},
		metav1.DeleteOptions{}); err != nil {
		c.t.Fatal(err)
	}
}

// configure replaces the cluster's settings, and waits for the controllers.
func (c *cluster) configure(data map[string]string) {
	c.t.Helper()
	if c.store.Mem().Snapshot().Lookup(settings.Key) == nil {
		c.make(&corev1.ConfigMap{}, `{metadata: {name: wherry, namespace: kube-system}}`)
	}
	change(c, "configmaps", "kube-system", "wherry", func(m *corev1.ConfigMap) { m.Data = data })
	pass(time.Second)
}

// nodeWith adds a node, or changes its version, and waits for the controllers.
func (c *cluster) nodeWith(name, address, version string) {
	c.t.Helper()
	if _, err := get[*corev1.Node](c, "nodes", "", name); err != nil {
		c.node(name)
	}
	n := must(get[*corev1.Node](c, "nodes", "", name)).DeepCopy()
	n.ResourceVersion, n.Status.NodeInfo.KubeletVersion = "", version
	n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: address}}
	must(c.admin.UpdateStatus(c.t.Context(), n))
	pass(time.Second)
}

// ingressd lists the resources of ingressd's objects, without those that other controllers derive from them.
func (c *cluster) ingressd() string {
	var out []string
	snap := c.store.Mem().Snapshot()
	for resource := range snap.Resources() {
		for r := range snap.Scan(resource, "", api.Key{}) {
			if r.Index.Labels["app.kubernetes.io/name"] == routing.Name && len(r.Index.Owners) == 0 && resource != "endpoints" &&
				resource != view.Classes {
				out = append(out, strings.Split(resource, ".")[0])
			}
		}
	}
	return strings.Join(out, " ")
}

func (c *cluster) addressesOf(name string) string {
	var out []string
	for _, a := range must(get[*networkingv1.Ingress](c, view.Ingresses, "default", name)).Status.LoadBalancer.Ingress {
		out = append(out, a.IP)
	}
	return strings.Join(out, " ")
}

// warnings returns how often an Ingress got Warnings that contain a text.
func (c *cluster) warnings(name, text string) (n int32) {
	for _, e := range list[*corev1.Event](c, "events", "default") {
		if e.InvolvedObject.Kind == "Ingress" && e.InvolvedObject.Name == name && e.Type == "Warning" && strings.Contains(e.Message, text) {
			n += e.Count
		}
	}
	return n
}

func is[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// TestIngressdRunsOnDemand follows ingressd's objects from before the first Ingress until after the last.
func TestIngressdRunsOnDemand(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		exists := func(key api.Key) bool { return c.store.Mem().Snapshot().Lookup(key) != nil }
		class := api.Key{Resource: view.Classes, Name: ingresses.Class}
		service := func() *corev1.Service {
			return must(get[*corev1.Service](c, "services", routing.Namespace, routing.Name))
		}
		c.nodeWith("n1", "192.0.2.11", "v1")
		c.nodeWith("n2", "192.0.2.12", "v1")
		change(c, "nodes", "", "n2", func(n *corev1.Node) { n.Labels[corev1.LabelNodeExcludeBalancers] = "" })
		c.ingress("foreign", "other")
		is(t, "objects without an Ingress of the class", c.ingressd(), "")
		is(t, "the class exists", exists(class), true)
		is(t, "the record exists", exists(ingresses.OwnersKey), false)

		c.ingress("web", "wherry")
		is(t, "objects", c.ingressd(), allOfIngressd)
		is(t, "the record exists", exists(ingresses.OwnersKey), true)
		namespace := must(get[*corev1.Namespace](c, "namespaces", "", routing.Namespace))
		is(t, "Pod Security", namespace.Labels["pod-security.kubernetes.io/enforce"], "restricted")
		is(t, "pods", len(list[*corev1.Pod](c, "pods", routing.Namespace)), 1)
		is(t, "addresses", c.addressesOf("web"), "192.0.2.11")
		is(t, "addresses of another class", c.addressesOf("foreign"), "")
		key := must(get[*corev1.Secret](c, "secrets", routing.Namespace, routing.KeySecret)).Data["key"]
		is(t, "the key is random", len(key) == 32 && slices.Max(key) > 0, true)

		c.configure(map[string]string{"ingress-dns-zone": "home.arpa"})
		is(t, "objects with a zone", c.ingressd(), allOfIngressd+" services")
		c.configure(nil)
		is(t, "objects without the zone", c.ingressd(), allOfIngressd)

		before := service().UID
		c.deleteIngress("web")
		pass(20 * time.Second)
		c.ingress("web", "wherry")
		pass(20 * time.Second)
		is(t, "the Service after the Ingress was recreated", service().UID, before)

		c.make(&corev1.Secret{}, `{metadata: {name: ingress-ca, namespace: wherry-ingress}}`)
		c.deleteIngress("web")
		pass(31 * time.Second)
		is(t, "objects after the last Ingress", c.ingressd(), "namespaces")
		is(t, "pods", len(list[*corev1.Pod](c, "pods", routing.Namespace)), 0)
		is(t, "the record exists", exists(ingresses.OwnersKey), false)
		is(t, "the CA exists", exists(api.Key{Resource: "secrets", Namespace: routing.Namespace, Name: routing.CASecret}), true)

		c.ingress("web", "wherry")
		is(t, "addresses", c.addressesOf("web"), "192.0.2.11")
		c.configure(map[string]string{"ingress": "false"})
		is(t, "objects while the ingress is off", c.ingressd(), "namespaces")
		is(t, "the class exists", exists(class), false)
		is(t, "addresses", c.addressesOf("web"), "")
	})
}

// TestIngressdRollsOut checks which changes replace ingressd's pods, and that an administrator's changes stay.
func TestIngressdRollsOut(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		const sets = "daemonsets.apps"
		set := func() *appsv1.DaemonSet {
			return must(get[*appsv1.DaemonSet](c, sets, routing.Namespace, routing.Name))
		}
		c.nodeWith("n1", "192.0.2.11", "v1")
		c.ingress("web", "wherry")
		for i, step := range []struct{ node, version, newPodOn string }{
			{"n2", "v1", "n2"}, {"n3", "v0", "n3"}, {"n1", "v2", "n1"}, {"n2", "v2", "n2"}, {"n2", "v2", ""}, {"n2", "v1", "n2"},
		} {
			before := list[*corev1.Pod](c, "pods", routing.Namespace)
			c.nodeWith(step.node, "192.0.2.1"+step.node[1:], step.version)
			var newPodOn string
			for _, p := range list[*corev1.Pod](c, "pods", routing.Namespace) {
				if !slices.ContainsFunc(before, func(old *corev1.Pod) bool { return old.UID == p.UID }) {
					newPodOn += p.Spec.NodeName
				}
			}
			is(t, fmt.Sprint("the nodes with a new pod after step ", i), newPodOn, step.newPodOn)
		}
		is(t, "pods", len(list[*corev1.Pod](c, "pods", routing.Namespace)), 3)
		is(t, "updated pods", set().Status.UpdatedNumberScheduled, 3)

		change(c, sets, routing.Namespace, routing.Name, func(s *appsv1.DaemonSet) {
			s.Spec.Template.Annotations["kubectl.kubernetes.io/restartedAt"] = "now"
			s.Spec.Template.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
			s.Spec.Template.Spec.Containers[0].Args = []string{"--old"}
		})
		change(c, "services", routing.Namespace, routing.Name, func(s *corev1.Service) {
			s.Spec.LoadBalancerIP, s.Spec.LoadBalancerSourceRanges, s.Annotations["note"] = "192.0.2.12", []string{"192.0.2.0/24"}, "kept"
		})
		check := func(when string, args int) {
			t.Helper()
			pass(time.Second)
			template, s := set().Spec.Template, must(get[*corev1.Service](c, "services", routing.Namespace, routing.Name))
			is(t, when, fmt.Sprint(template.Annotations["kubectl.kubernetes.io/restartedAt"], len(template.Spec.Tolerations),
				s.Spec.LoadBalancerSourceRanges, s.Annotations["note"]), "now1 [192.0.2.0/24]kept")
			is(t, when+", arguments", len(template.Spec.Containers[0].Args), args)
			is(t, when+", addresses", c.addressesOf("web"), "192.0.2.12")
		}
		c.resign()
		c.lead()
		check("with a new leader", 1)
		const definition = "wherry.dev/definition"
		change(c, sets, routing.Namespace, routing.Name, func(s *appsv1.DaemonSet) { s.Annotations[definition] = "older" })
		change(c, "services", routing.Namespace, routing.Name, func(s *corev1.Service) { s.Annotations[definition] = "older" })
		check("with a new definition", 0)
	})
}

func TestStalledNodeDelaysNoUpdateOfIngressd(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.nodeWith("n1", "192.0.2.11", "v1")
		stalled := c.register("n2") // nothing runs its pods
		c.nodeWith("n2", "192.0.2.12", "v1")
		c.ingress("web", "wherry")
		for range 3 {
			c.workOnce(t.Context(), stalled, "n2", c.store.Mem().Snapshot())
			pass(time.Second)
		}
		podOfN1 := func() string {
			pods := list[*corev1.Pod](c, "pods", routing.Namespace)
			return pods[slices.IndexFunc(pods, func(p *corev1.Pod) bool { return p.Spec.NodeName == "n1" })].Name
		}
		before := podOfN1()
		c.nodeWith("n2", "192.0.2.12", "v2")
		c.nodeWith("n1", "192.0.2.11", "v2")
		is(t, "n1 has a new pod", podOfN1() != before, true)
	})
}

// TestIngressBesideAnotherController checks the Events and statuses while another controller has port 80 or the Ingress.
func TestIngressBesideAnotherController(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.nodeWith("n1", "192.0.2.11", "v1")
		c.make(&corev1.Service{}, `{metadata: {name: traefik, namespace: default}, spec: {type: LoadBalancer, ports: [{port: 80}]}}`)
		c.ingress("web", "traefik")
		c.ingress("own", "wherry")
		pass(5 * time.Second)
		is(t, "Warnings about the port", c.warnings("web", "port 80 of the nodes belongs to Service default/traefik"), 1)
		is(t, "addresses", c.addressesOf("web"), "")
		c.configure(map[string]string{"load-balancer-addresses": "192.0.2.240-192.0.2.241"})
		is(t, "addresses from the pool", c.addressesOf("web"), "192.0.2.241")

		c.make(&networkingv1.IngressClass{}, `{metadata: {name: traefik}, spec: {controller: traefik.io/ingress-controller}}`)
		pass(time.Second)
		is(t, "addresses after the class was taken", c.addressesOf("web"), "")
		write := func(name string, addresses ...networkingv1.IngressLoadBalancerIngress) {
			ing := must(get[*networkingv1.Ingress](c, view.Ingresses, "default", name)).DeepCopy()
			ing.Status.LoadBalancer.Ingress = addresses
			must(c.admin.UpdateStatus(t.Context(), ing))
			pass(time.Second)
		}
		write("web", networkingv1.IngressLoadBalancerIngress{IP: "192.0.2.241"})
		write("own")
		is(t, "addresses that another controller wrote", c.addressesOf("web"), "192.0.2.241")
		is(t, "addresses that another controller removed", c.addressesOf("own"), "192.0.2.241")
	})
}

// TestIngressProblems checks that a problem is reported once, and again before its Event expires, until it is solved.
func TestIngressProblems(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		const noAddress, noService = "has no address", "Service web"
		c.ingress("web", "wherry")
		c.ingress("more", "wherry")
		pass(30 * time.Second)
		is(t, "Warnings about the Service", c.warnings("web", noService), 1)
		is(t, "Warnings while ingressd starts", c.warnings("web", noAddress), 0)
		pass(time.Minute)
		is(t, "Warnings without a node", c.warnings("web", noAddress), 1)
		c.make(&corev1.Service{}, `{metadata: {name: web, namespace: default}, spec: {ports: [{port: 80}]}}`)
		pass(50 * time.Minute)
		is(t, "Warnings about a solved problem", c.warnings("web", noService), 1)
		is(t, "Warnings about a lasting problem", c.warnings("web", noAddress), 2)
		if err := c.admin.Delete(t.Context(), api.Key{Resource: "services", Namespace: "default", Name: "web"},
			metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		pass(5 * time.Second)
		is(t, "Warnings about a problem that has returned", c.warnings("web", noService), 2)
	})
}

// TestIngressdRights compares ingressd's rights with those of any service account, and checks who else may read the private keys.
func TestIngressdRights(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.ingress("web", "wherry")
		account := func(name string) api.User {
			return authn.Known(api.User{Name: "system:serviceaccount:" + routing.Namespace + ":" + name,
				Groups: []string{"system:serviceaccounts"}})
		}
		ingressd, other := account(routing.Name), account("default")
		var more []string
		for _, k := range c.api.Kinds().Stored() {
			for _, namespace := range []string{"default", routing.Namespace} {
				for _, verb := range api.AllVerbs() {
					target := api.Target{Group: k.Group, Resource: k.Resource, Namespace: namespace}
					if c.api.Authorize(ingressd, target, verb) == nil && c.api.Authorize(other, target, verb) != nil {
						more = append(more, verb+" "+namespace+"/"+k.KeyResource())
					}
				}
			}
		}
		slices.Sort(more)
		is(t, "ingressd's rights", strings.ReplaceAll(strings.Join(more, ", "), routing.Namespace, "own"), "create default/events, "+
			"create own/events, create own/secrets, delete own/secrets, get own/secrets, list own/secrets, update own/secrets")
		key := must(get[*corev1.Secret](c, "secrets", routing.Namespace, routing.KeySecret)).DeepCopy()
		key.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Secret", Name: "gone", UID: "gone"}}
		_, err := c.api.As(ingressd).Update(t.Context(), key)
		is(t, "ingressd may not have its key collected", errors.Is(err, apierr.ErrForbidden), true)
		err = c.api.As(ingressd).Delete(t.Context(), api.Key{Resource: "secrets", Namespace: key.Namespace, Name: key.Name},
			metav1.DeleteOptions{})
		is(t, "ingressd may not delete its key", errors.Is(err, apierr.ErrForbidden), true)
		is(t, "ingressd reads the feed", c.api.AuthorizePath(ingressd, "get", routing.FeedPath), nil)
		c.make(&corev1.Secret{}, `{metadata: {name: lasting, namespace: wherry-ingress,
			annotations: {kubernetes.io/service-account.name: ingressd}}, type: kubernetes.io/service-account-token}`)
		pass(time.Second)
		is(t, "keys in a token Secret", len(must(get[*corev1.Secret](c, "secrets", routing.Namespace, "lasting")).Data), 0)

		users := []api.User{other, {Name: authn.Anonymous, Groups: []string{authn.Unauthenticated}},
			authn.Known(api.User{Name: authz.NodePrefix + "n1", Groups: []string{authz.Nodes}})}
		for name := range controllers.Roles() {
			users = append(users, api.User{Name: name})
		}
		for _, u := range users {
			is(t, u.Name+" reads the feed", c.api.AuthorizePath(u, "get", routing.FeedPath) == nil, false)
		}
		var roles []string
		for _, r := range list[*rbacv1.ClusterRole](c, "clusterroles."+rbacv1.GroupName, "") {
			if slices.ContainsFunc(r.Rules, func(rule rbacv1.PolicyRule) bool {
				return authz.Allows(rule, authz.Attributes{Verb: "get", Path: routing.FeedPath})
			}) {
				roles = append(roles, r.Name)
			}
		}
		is(t, "roles that read the feed", fmt.Sprint(roles), "[cluster-admin system:wherry:ingressd]")
	})
}

// TestPortsStayWithTheirService checks that a waiting Service gets a port only when its holder no longer asks for the port.
func TestPortsStayWithTheirService(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		edit := func(name string, f func(*corev1.ServiceSpec)) {
			change(c, "services", "default", name, func(s *corev1.Service) { f(&s.Spec) })
			pass(time.Second)
		}
		want := func(when, text string) {
			t.Helper()
			var served []string
			for _, s := range list[*corev1.Service](c, "services", "default") {
				if len(s.Status.LoadBalancer.Ingress) > 0 {
					served = append(served, s.Name)
				}
			}
			is(t, "Services with an address "+when, strings.Join(served, " "), text)
		}
		c.nodeWith("n1", "192.0.2.11", "v1")
		for _, s := range []struct{ name, port string }{{"older", "81"}, {"traefik", "80"}} {
			c.make(&corev1.Service{}, `{metadata: {name: `+s.name+`, namespace: default},
				spec: {type: LoadBalancer, ports: [{name: a, port: `+s.port+`}]}}`)
			pass(time.Second)
		}
		edit("older", func(s *corev1.ServiceSpec) { s.Ports[0].Port = 80 })
		want("at first", "traefik")

		edit("traefik", func(s *corev1.ServiceSpec) { s.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal })
		c.resign()
		c.lead()
		c.ingress("web", "wherry")
		pass(5 * time.Second)
		want("while the holder has no endpoints", "")
		is(t, "Warnings about the holder", c.warnings("web", "port 80 of the nodes belongs to Service default/traefik"), 1)
		edit("traefik", func(s *corev1.ServiceSpec) { s.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyCluster })
		for _, exclude := range []map[string]string{{corev1.LabelNodeExcludeBalancers: ""}, nil} {
			change(c, "nodes", "", "n1", func(n *corev1.Node) { n.Labels = exclude })
			pass(time.Second)
		}
		want("after a time without nodes", "traefik")
		c.configure(map[string]string{"load-balancer-addresses": "192.0.2.240-192.0.2.249"})
		want("with a pool", "older traefik")
		c.configure(nil)
		want("after the pool", "traefik")

		edit("traefik", func(s *corev1.ServiceSpec) { s.Type = corev1.ServiceTypeClusterIP })
		conditions := must(get[*corev1.Service](c, "services", "default", "traefik")).Status.Conditions
		is(t, "conditions of a ClusterIP Service", len(conditions), 0)
		want("after the holder changed its type", "older")
	})
}

// TestIngressdMakesWay checks that ingressd without Ingresses stays only until another Service waits for its ports.
func TestIngressdMakesWay(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.nodeWith("n1", "192.0.2.11", "v1")
		c.ingress("web", "traefik")
		c.make(&networkingv1.IngressClass{}, `{metadata: {name: traefik}, spec: {controller: traefik.io/ingress-controller}}`)
		c.make(&corev1.Service{}, `{metadata: {name: ssh, namespace: default}, spec: {type: LoadBalancer, ports: [{port: 22}]}}`)
		pass(time.Second)
		is(t, "objects while no Service waits", c.ingressd(), allOfIngressd)
		c.make(&corev1.Service{}, `{metadata: {name: traefik, namespace: default}, spec: {type: LoadBalancer, ports: [{port: 443}]}}`)
		pass(time.Second)
		is(t, "addresses of the Service that waited",
			len(must(get[*corev1.Service](c, "services", "default", "traefik")).Status.LoadBalancer.Ingress), 1)
	})
}

// TestIngressdObjectsReturn checks that a new key replaces the pods, and that new Services get the administrator's address and ranges.
func TestIngressdObjectsReturn(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		on := map[string]string{"ingress-dns-zone": "home.arpa", "load-balancer-addresses": "192.0.2.240-192.0.2.249"}
		generation := func() int64 {
			return must(get[*appsv1.DaemonSet](c, "daemonsets.apps", routing.Namespace, routing.Name)).Generation
		}
		c.nodeWith("n1", "192.0.2.11", "v1")
		c.configure(on)
		c.ingress("web", "wherry")
		is(t, "the generation with the first key", generation(), 1)
		c.delete("secrets", routing.Namespace, routing.KeySecret)
		pass(time.Second)
		is(t, "the generation with the second key", generation(), 2)

		for _, pins := range []map[string]corev1.ServiceSpec{
			{"ingressd": {LoadBalancerIP: "192.0.2.245", LoadBalancerSourceRanges: []string{"192.0.2.0/24"}},
				"ingressd-dns": {LoadBalancerIP: "192.0.2.246"}},
			{"ingressd": {}},
		} {
			for name, pin := range pins {
				change(c, "services", routing.Namespace, name, func(s *corev1.Service) {
					s.Spec.LoadBalancerIP, s.Spec.LoadBalancerSourceRanges = pin.LoadBalancerIP, pin.LoadBalancerSourceRanges
				})
			}
			c.configure(map[string]string{"ingress": "false"})
			is(t, "objects while the ingress is off", c.ingressd(), "namespaces")
			c.configure(on)
			for name, pin := range pins {
				spec := must(get[*corev1.Service](c, "services", routing.Namespace, name)).Spec
				is(t, name, fmt.Sprint(spec.LoadBalancerIP, spec.LoadBalancerSourceRanges),
					fmt.Sprint(pin.LoadBalancerIP, pin.LoadBalancerSourceRanges))
			}
		}
	})
}

func TestIngressIsAdmittedToRoutedPortsOfProjects(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		admitted := func() (text string) {
			pass(time.Second)
			for _, p := range list[*networkingv1.NetworkPolicy](c, view.Policies, "default") {
				for _, port := range p.Spec.Ingress[0].Ports {
					text += p.Spec.PodSelector.MatchLabels[projects.ServiceLabel] + ":" + port.Port.String()
				}
			}
			return text
		}
		c.make(&corev1.Service{}, `{metadata: {name: web, namespace: default}, spec: {selector: {`+projects.ServiceLabel+`: wiki},
			ports: [{name: a, port: 80, targetPort: 3000}, {name: b, port: 22}]}}`)
		c.ingress("web", "wherry")
		is(t, "outside a project", admitted(), "")
		change(c, "namespaces", "", "default", func(n *corev1.Namespace) { n.Labels[projects.ProjectLabel] = "p" })
		is(t, "in a project", admitted(), "wiki:3000")
		change(c, "services", "default", "web", func(s *corev1.Service) { s.Spec.Ports[0].TargetPort.IntVal = 3001 })
		is(t, "with another port", admitted(), "wiki:3001")
		change(c, view.Policies, "default", "web.wherry-ingress", func(p *networkingv1.NetworkPolicy) { p.Spec.Ingress[0].Ports = nil })
		is(t, "after an edit", admitted(), "wiki:3001")
		c.deleteIngress("web")
		is(t, "without the Ingress", admitted(), "")
	})
}

func TestClassRetainsItsProtectionWhileTheIngressIsOff(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.ingress("web", "wherry")
		for _, key := range []string{"nginx.ingress.kubernetes.io/allowlist-source-range", "metallb.io/loadBalancerIPs"} {
			change(c, view.Classes, "", ingresses.Class, func(class *networkingv1.IngressClass) {
				class.Annotations = map[string]string{key: "192.0.2.245"}
			})
			c.configure(map[string]string{"ingress": "false"})
			c.configure(nil)
			is(t, key, must(get[*networkingv1.IngressClass](c, view.Classes, "", ingresses.Class)).Annotations[key], "192.0.2.245")
		}
	})
}
