package suites

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/cert"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/testbed"
)

const (
	// The external address is the first of the pool, which the load balancer would assign first.
	outerAddress, innerAddress = "10.99.9.1", "10.99.9.2"
	internalName, internalPage = "nas.home.arpa", "the internal page"
	publicName, publicPage     = "www.home.arpa", "the public page"
)

// olderModule names the variable with the directory of an older module sigs.k8s.io/gateway-api.
const olderModule = "WHERRY_OLDER_GATEWAY_API"

// newBedToAttack returns a cluster without the definitions. Its applications run on the client host, so that no fault stops them.
func newBedToAttack(t *testing.T, name string) fixture.GatewayBed {
	d := &harness.Cluster{T: t, Bed: harness.OwnBed(t, name, 1, len(harness.Nodes), "")}
	b := fixture.GatewayBed{IngressBed: &fixture.IngressBed{Cluster: d, Roots: x509.NewCertPool()}}
	b.Connect()
	b.Wherry("", "-n", "kube-system", "create", "configmap", "wherry", "--from-literal=node-monitor-grace-period=10m",
		"--from-literal=load-balancer-addresses="+fixture.GatewayPool)
	b.Wherry("", "create", "namespace", "home")
	deployApplication(b, "home", "internal", internalPage)
	deployApplication(b, "home", "external", publicPage)
	for name, host := range map[string]string{"internal": internalName, "external": publicName} {
		chain, key, err := cert.GenerateSelfSignedCertKey(host, nil, nil)
		b.Must(err)
		b.Roots.AppendCertsFromPEM(chain)
		harness.Created(t, b.Kube.CoreV1().Secrets("home").Create, &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Name: name}, Type: corev1.SecretTypeTLS,
			Data: map[string][]byte{"tls.crt": chain, "tls.key": key},
		})
	}
	return b
}

// deployApplication serves a page behind a Service.
func deployApplication(b fixture.GatewayBed, namespace, name, page string) {
	l, err := b.Bed.Listen(b.Context(), testbed.Client, "tcp4", "10.98.0.2:0")
	b.Must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, page) })}
	go func() { _ = server.Serve(l) }()
	b.Cleanup(func() { server.Close() })
	host, port, err := net.SplitHostPort(l.Addr().String())
	b.Must(err)
	applyIn(b, namespace, strings.NewReplacer("echo", name, "8080", port).Replace(fmt.Sprintf(fixture.EchoYAML, host)))
}

func applyIn(b fixture.GatewayBed, namespace, manifests string) {
	b.Helper()
	b.Wherry(manifests, "-n", namespace, "apply", "-f", "-")
}

// openGateway returns a Gateway whose listeners have no host names, so that only the address keeps the routes apart.
func openGateway(name, address string) string {
	if address != "" {
		address = "{value: " + address + "}"
	}
	return fmt.Sprintf(`
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: %[1]s}
spec:
  gatewayClassName: wherry
  addresses: [%[2]s]
  listeners:
  - {name: http, protocol: HTTP, port: 80}
  - {name: https, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: %[1]s}]}}
---`, name, address)
}

// routeYAML returns an HTTPRoute. The arguments after the name are the contents of its lists, in YAML's flow style.
func routeYAML(name, parents, hosts, rules string) string {
	return fmt.Sprintf(`
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: %s}
spec: {parentRefs: [%s], hostnames: [%s], rules: [%s]}
---`, name, parents, hosts, rules)
}

func ruleTo(service string) string { return "{backendRefs: [{name: " + service + ", port: 80}]}" }

// createHome creates both Gateways and their routes.
func createHome(b fixture.GatewayBed) {
	applyIn(b, "home", openGateway("external", outerAddress)+openGateway("internal", innerAddress)+
		routeYAML("external", "{name: external}", publicName, ruleTo("external"))+
		routeYAML("internal", "{name: internal}", internalName, ruleTo("internal")))
}

// replyAt returns the page for a URL at an address, or the status or the error.
func replyAt(b fixture.GatewayBed, address, url string) string {
	page, err := b.Get(fixture.Visit{From: testbed.Client, To: address, URL: url})
	if err != nil {
		return err.Error()
	}
	return page
}

// awaitReason waits until a condition of an object has a reason.
func awaitReason(b fixture.GatewayBed, namespace, object, reason string) {
	b.Helper()
	b.Says(testbed.Client, reason, "wherry", "-n", namespace, "get", object, "-o", "jsonpath={.status..reason}")
}

// TestGatewayIsolation asks for the internal name at the external address during changes and faults. The same probes at the
// internal address prove that they would notice an answer.
func TestGatewayIsolation(t *testing.T) {
	b := newBedToAttack(t, "isolation")
	b.Wherry("", "ingress", "install-gateway-api")
	p := probers{outer: startProber(b, outerAddress), inner: startProber(b, innerAddress)}
	steps := []fixture.GatewayStep{
		{Name: "first Gateways", Do: createHome},
		{Name: "recreated in either order", Do: p.recreate},
		{Name: "the external address has no owner", Do: p.ownerAbsent},
		{Name: "the external address is requested twice", Do: p.requestedTwice},
		{Name: "a node is cut off", Do: p.cutOff},
		{Name: "boot without the control plane", Do: p.boot},
		{Name: "boot with old service rules and new routes", Do: p.bootWithOldRules},
	}
	for i, step := range steps {
		steps[i].Do = func(b fixture.GatewayBed) {
			defer neverSawInternal(b, p.outer)
			step.Do(b)
			p.bothServe(b)
		}
	}
	b.RunSteps(steps)
	for _, probe := range p.outer.probes {
		t.Logf("by %s: %d answers of the external Gateway", probe.way, probe.counts[otherAnswer].Load())
	}
}

// probers watch the external and the internal address.
type probers struct{ outer, inner *prober }

func (p probers) bothServe(b fixture.GatewayBed) {
	b.Helper()
	awaitOutcome(b, p.inner, internalSeen)
	awaitOutcome(b, p.outer, otherAnswer)
	b.AnswersAt(outerAddress, "https://"+publicName+"/", publicPage)
}

// replaceGateways deletes both Gateways and creates them again. If pod ports were reused, a change of the order would swap them.
func replaceGateways(b fixture.GatewayBed, order ...string) {
	addresses := map[string]string{"external": outerAddress, "internal": innerAddress}
	b.Wherry("", "-n", "home", "delete", "gateways", "--all")
	for _, name := range order {
		applyIn(b, "home", openGateway(name, addresses[name]))
		b.Says(testbed.Client, addresses[name], "wherry", "-n", "home", "get", "gateway", name, "-o", "jsonpath={.status.addresses}")
	}
}

func (p probers) recreate(b fixture.GatewayBed) {
	order := []string{"external", "internal"}
	for range 4 {
		slices.Reverse(order)
		replaceGateways(b, order...)
		p.bothServe(b)
	}
}

// ownerAbsent checks that neither a Gateway nor a Service gets the address of a deleted Gateway without naming it.
func (p probers) ownerAbsent(b fixture.GatewayBed) {
	b.Wherry("", "-n", "home", "delete", "gateways", "--all")
	awaitOutcome(b, p.outer, noAnswer)
	applyIn(b, "home", openGateway("internal", ""))
	b.Wherry("", "-n", "home", "patch", "service", "internal", "-p", `{"spec": {"type": "LoadBalancer"}}`)
	for object, field := range map[string]string{
		"gateway/internal": "{.status.addresses[0].value}", "service/internal": "{.status.loadBalancer.ingress[0].ip}",
	} {
		b.Wherry("", "-n", "home", "wait", "--timeout=5m", "--for=jsonpath="+field, object)
		address := b.Wherry("", "-n", "home", "get", object, "-o", "jsonpath="+field)
		if address == outerAddress || address == innerAddress {
			b.Errorf("%s got the reserved address %s", object, address)
		}
		b.AnswersAt(address, "http://"+internalName+"/", internalPage)
	}
	awaitOutcome(b, p.outer, noAnswer)
	b.Wherry("", "-n", "home", "patch", "service", "internal", "-p", `{"spec": {"type": "ClusterIP"}}`)
	createHome(b)
}

// requestedTwice lets the older Gateway request the address that the newer has.
func (p probers) requestedTwice(b fixture.GatewayBed) {
	replaceGateways(b, "internal", "external")
	p.bothServe(b)
	applyIn(b, "home", openGateway("internal", outerAddress))
	awaitReason(b, "home", "gateway/internal", "AddressNotUsable")
	awaitOutcome(b, p.outer, otherAnswer)
	createHome(b)
}

// cutOff replaces the Gateways behind the back of each node. When the node returns, it is the only one that clients reach.
func (p probers) cutOff(b fixture.GatewayBed) {
	order := []string{"internal", "external"}
	for i, node := range harness.Nodes {
		other := harness.Nodes[1-i]
		slices.Reverse(order)
		b.Must(b.Bed.Cut(b.Context(), node))
		replaceGateways(b, order...)
		p.bothServe(b)
		b.Must(b.Bed.Cut(b.Context(), other))
		b.Must(b.Bed.Heal(b.Context(), node))
		p.bothServe(b)
		b.Must(b.Bed.Heal(b.Context(), other))
		b.AwaitSession(other)
	}
}

// awaitSaved waits until the ingressd of each node has saved all earlier changes.
func awaitSaved(b fixture.GatewayBed, change func()) {
	for _, node := range harness.Nodes {
		b.On(node, "", "sh", "-c", "rm -f /var/lib/wherry/noded/volumes/*/state/routes")
	}
	change()
	for _, node := range harness.Nodes {
		b.Soon(node, "", "sh", "-c", "ls /var/lib/wherry/noded/volumes/*/state/routes")
	}
}

// stopNodeds also makes them write their checkpoints.
func stopNodeds(b fixture.GatewayBed) {
	for _, node := range harness.Nodes {
		b.Must(b.Bed.Stop(b.Context(), node, ""))
	}
}

// withoutControlPlane cuts the power of all machines, and calls check while only the nodes are on again.
func withoutControlPlane(b fixture.GatewayBed, check func()) {
	for _, host := range []string{"c1", "n1", "n2"} {
		b.Must(b.Bed.PowerOff(b.Context(), host))
	}
	for _, node := range harness.Nodes {
		b.Must(b.Bed.PowerOn(b.Context(), node))
	}
	check()
	b.Must(b.Bed.PowerOn(b.Context(), "c1"))
	b.Start("c1")
	for _, node := range harness.Nodes {
		b.AwaitSession(node)
	}
}

func (p probers) boot(b fixture.GatewayBed) {
	awaitSaved(b, func() {
		applyIn(b, "home", routeYAML("boot", "{name: external}", "boot.home.arpa", ruleTo("external")))
	})
	stopNodeds(b)
	withoutControlPlane(b, func() { p.bothServe(b) })
}

// bootWithOldRules replaces the Gateways while only ingressd can learn of it. The service rules then lead to closed ports.
func (p probers) bootWithOldRules(b fixture.GatewayBed) {
	replaceGateways(b, "external", "internal")
	p.bothServe(b)
	stopNodeds(b)
	replaceGateways(b, "internal", "external")
	awaitOutcome(b, p.outer, noAnswer)
	awaitSaved(b, func() { b.Wherry("", "-n", "home", "delete", "httproute", "boot") })
	withoutControlPlane(b, func() {
		for _, node := range harness.Nodes {
			// Once ingressd listens on the new ports, a wrong rule would show.
			b.Soon(node, "", "sh", "-c", `nsenter -n -t "$(pgrep -x ingressd)" ss -Hltn 'sport >= 10300' | grep -q .`)
		}
		awaitOutcome(b, p.outer, noAnswer)
	})
}

// TestGatewayDefinitions follows a cluster from a user's older definitions to none, and to the current ones.
func TestGatewayDefinitions(t *testing.T) {
	newBedToAttack(t, "definitions").RunSteps([]fixture.GatewayStep{
		{Name: "older definitions", Do: olderDefinitions},
		{Name: "the command leaves them alone", Do: func(b fixture.GatewayBed) {
			version := func() string {
				return b.Wherry("", "get", "crd", "httproutes.gateway.networking.k8s.io", "-o", "jsonpath={.metadata.annotations}")
			}
			before := version()
			b.Wherry("", "ingress", "install-gateway-api")
			if after := version(); after != before {
				b.Errorf("the user's definition had the annotations %s, and now has %s", before, after)
			}
			homeServes(b)
		}},
		{Name: "deleted definitions", Do: func(b fixture.GatewayBed) {
			b.Wherry("", "delete", "crd", "--all")
			harness.Eventually(b, b.CheckUnused)
			awaitOutcome(b, startProber(b, innerAddress), noAnswer)
		}},
		{Name: "current definitions", Do: func(b fixture.GatewayBed) {
			b.Wherry("", "ingress", "install-gateway-api")
			createHome(b)
			homeServes(b)
		}},
	})
}

func homeServes(b fixture.GatewayBed) {
	b.Helper()
	b.AnswersAt(innerAddress, "https://"+internalName+"/", internalPage)
	b.AnswersAt(outerAddress, "https://"+publicName+"/", publicPage)
	b.AnswersAt(outerAddress, "http://"+internalName+"/", "404")
	b.Wherry("", "-n", "home", "wait", "--timeout=5m", "--for=condition=Programmed", "gateways", "--all")
	awaitReason(b, "home", "httproute/internal", "Accepted")
}

// olderGrant has the only version that the older definitions serve.
const olderGrant = `
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {name: home}
spec:
  from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: home}]
  to: [{group: "", kind: Service}]
`

func olderDefinitions(b fixture.GatewayBed) {
	dir := filepath.Join(input(b.T, olderModule, "gateway"), "config", "crd", "standard")
	b.Wherry("", "apply", "--server-side", "--field-manager=gitops", "-f", dir)
	b.Wherry("", "wait", "--timeout=5m", "--for=condition=Established", "crd", "--all")
	createHome(b)
	homeServes(b)
	deployApplication(b, "default", "shop", "the shop")
	applyIn(b, "home", routeYAML("shop", "{name: external}", "shop.home.arpa", ruleTo("shop, namespace: default")))
	b.AnswersAt(outerAddress, "http://shop.home.arpa/", "500")
	applyIn(b, "default", olderGrant)
	b.AnswersAt(outerAddress, "http://shop.home.arpa/", "the shop")
	// The older definitions drop some fields of the status. Writing it again and again would change the version.
	versions := func() string {
		return b.Wherry("", "get", "gatewayclasses,gateways,httproutes", "-A", "-o", "jsonpath={..resourceVersion}")
	}
	harness.Eventually(b, func() error {
		before := versions()
		wake.Sleep(b.Context(), time.Second)
		if versions() != before {
			return errors.New("the objects keep changing")
		}
		return nil
	})
}

// tenantsGateway has a listener for its own namespace, and one for all namespaces and all other names.
const tenantsGateway = `
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: internal}
spec:
  gatewayClassName: wherry
  addresses: [{value: ` + innerAddress + `}]
  listeners:
  - {name: own, protocol: HTTP, port: 80, hostname: ` + internalName + `}
  - {name: own-https, protocol: HTTPS, port: 443, hostname: ` + internalName + `, tls: {certificateRefs: [{name: internal}]}}
  - {name: shared, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}
---`

const (
	attacker, attackerPage = "mallory", "the attacker's page"
	victimGateway          = "{name: internal, namespace: home}"
)

// TestGatewayTenants attacks the routes of the namespace home with the role edit in another namespace. No request of the
// victims' clients may fail meanwhile.
func TestGatewayTenants(t *testing.T) {
	b := newBedToAttack(t, "tenants")
	b.Wherry("", "ingress", "install-gateway-api")
	b.Wherry("", "-n", "kube-system", "patch", "configmap", "wherry", "-p",
		`{"data": {"ingress-dns-zone": "home.arpa", "ingress-gateway": "home/internal"}}`)
	b.Wherry("", "create", "namespace", attacker)
	b.Wherry("", "-n", attacker, "create", "rolebinding", "edit", "--clusterrole=edit", "--user="+attacker)
	deployApplication(b, attacker, "own", attackerPage)
	applyIn(b, "home", tenantsGateway+routeYAML("internal", "{name: internal}", internalName, ruleTo("internal"))+
		routeYAML("external", "{name: internal}", publicName, ruleTo("external")))
	b.Soon(testbed.Client, "", "wherry", "--as="+attacker, "-n", attacker, "auth", "can-i", "create", "httproutes")
	b.Wherry("", "-n", fixture.IngressNamespace, "wait", "--timeout=5m", "--for=create", "daemonset/ingressd")
	b.Wherry("", "-n", fixture.IngressNamespace, "rollout", "status", "--timeout=5m", "daemonset/ingressd")
	var clients sync.WaitGroup
	t.Cleanup(clients.Wait)
	for url, page := range map[string]string{
		"http://" + internalName + "/login": internalPage, "https://" + internalName + "/login": internalPage,
		"http://" + publicName + "/": publicPage,
	} {
		for range 20 { // so that both nodes have answered
			b.AnswersAt(innerAddress, url, page)
		}
		clients.Go(func() {
			for wake.Sleep(t.Context(), 50*time.Millisecond) {
				if got := replyAt(b, innerAddress, url); got != page && t.Context().Err() == nil {
					t.Errorf("during the attacks, %s answered with %q", url, got)
					return
				}
			}
		})
	}
	b.RunSteps([]fixture.GatewayStep{
		{Name: "rights", Do: attackRights},
		{Name: "listeners", Do: attackListeners},
		{Name: "references", Do: attackReferences},
		{Name: "Ingress", Do: attackByIngress},
		{Name: "invalid input", Do: attackByInvalidInput},
		{Name: "size and number", Do: attackBySize},
	})
}

// attack creates HTTPRoutes as the attacker, as fast as the API accepts them.
func attack(b fixture.GatewayBed, routes string) {
	b.Helper()
	for route := range strings.SplitSeq(strings.TrimSuffix(routes, "---"), "---") {
		b.Must(b.Kube.CoreV1().RESTClient().Post().AbsPath("/apis/gateway.networking.k8s.io/v1/namespaces", attacker, "httproutes").
			SetHeader("Impersonate-User", attacker).SetHeader("Content-Type", "application/yaml").
			Body([]byte(route)).Do(b.Context()).Error())
	}
}

func attackRights(b fixture.GatewayBed) {
	for _, request := range []string{
		"create gateways", "create gatewayclasses", "create referencegrants", "create listenersets", "patch namespaces/" + attacker,
		"update httproutes --subresource=status", "create httproutes -n home", "patch services -n " + fixture.IngressNamespace,
	} {
		out, _ := b.Try(testbed.Client, "", strings.Fields("wherry auth can-i --as="+attacker+" -n "+attacker+" "+request)...)
		if !strings.HasPrefix(out, "no") {
			b.Errorf("may the attacker %s? %q", request, out)
		}
	}
}

// attackListeners tries to take a path of the victim's name, by more specific matches.
func attackListeners(b fixture.GatewayBed) {
	const login = "{matches: [{path: {type: Exact, value: /login}}], backendRefs: [{name: own, port: 80}]}"
	attack(b, routeYAML("section", "{name: internal, namespace: home, sectionName: own}", internalName, login)+
		routeYAML("name", victimGateway, internalName, login)+
		routeYAML("wildcard", victimGateway, `"*.home.arpa"`, login)+
		routeYAML("any", victimGateway, "", login)+
		routeYAML("same-match", victimGateway, publicName, ruleTo("own")))
	awaitReason(b, attacker, "httproute/section", "NotAllowedByListeners")
	b.AnswersAt(innerAddress, "http://other.example/login", attackerPage)
	victimsServe(b)
}

// victimsServe waits until ingressd has all earlier changes, and then checks the victims' routes. A new one must work too.
func victimsServe(b fixture.GatewayBed) {
	b.Helper()
	name := fmt.Sprint("new-", time.Now().UnixNano())
	applyIn(b, "home", routeYAML(name, "{name: internal}", name+".home.arpa", ruleTo("external")))
	begun := time.Now()
	b.AnswersAt(innerAddress, "http://"+name+".home.arpa/", publicPage)
	b.Logf("a new route answered after %v", time.Since(begun).Round(time.Millisecond))
	for url, want := range map[string]string{"http://" + internalName + "/login": internalPage, "http://" + publicName + "/": publicPage} {
		if got := replyAt(b, innerAddress, url); got != want {
			b.Errorf("%s answers with %q, want %q", url, got, want)
		}
	}
}

func attackReferences(b fixture.GatewayBed) {
	const mirror = `{backendRefs: [{name: own, port: 80}],
  filters: [{type: RequestMirror, requestMirror: {backendRef: {name: internal, namespace: home, port: 80}}}]}`
	b.Wherry("", "--as="+attacker, "-n", attacker, "create", "service", "externalname", "alias", "--tcp=80",
		"--external-name=internal.home.svc.cluster.local")
	attack(b, routeYAML("service", victimGateway, "service.example", ruleTo("internal, namespace: home"))+
		routeYAML("mirror", victimGateway, "mirror.example", mirror)+
		routeYAML("alias", victimGateway, "alias.example", ruleTo("alias")))
	awaitReason(b, attacker, "httproute/service", "RefNotPermitted")
	awaitReason(b, attacker, "httproute/mirror", "RefNotPermitted")
	b.AnswersAt(innerAddress, "http://service.example/", "500")
	b.AnswersAt(innerAddress, "http://alias.example/", "50")
	b.Says(testbed.Client, "ReferenceGrant", "wherry", "-n", attacker, "events", "--for=httproute/service")
}

// attackByIngress requests the victim's name and certificate on the Gateway that also serves the Ingresses.
func attackByIngress(b fixture.GatewayBed) {
	for name, rule := range map[string]string{
		"name": internalName + "/login=own:80", "public": publicName + "/*=own:80", "own": "own.home.arpa/*=own:80",
	} {
		b.Wherry("", "--as="+attacker, "-n", attacker, "create", "ingress", name, "--rule="+rule)
	}
	b.Wherry("", "--as="+attacker, "-n", attacker, "create", "ingress", "secret", "--rule=secret.home.arpa/*=own:80,tls=internal")
	b.AnswersAt(innerAddress, "http://own.home.arpa/", attackerPage)
	victimsServe(b)
	conn, err := b.Bed.Dial(b.Context(), testbed.Client, "tcp", innerAddress+":443")
	b.Must(err)
	defer conn.Close()
	if certificateFor(b.Context(), conn, "secret.home.arpa") == internalSeen {
		b.Error("the attacker's Ingress has the victim's certificate")
	}
	const field = "{.status.loadBalancer.ingress[0].ip}"
	b.Wherry("", "-n", fixture.IngressNamespace, "wait", "--timeout=5m", "--for=jsonpath="+field, "service/ingressd-dns")
	server := b.Wherry("", "-n", fixture.IngressNamespace, "get", "service/ingressd-dns", "-o", "jsonpath="+field)
	resolver := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return b.Bed.Dial(ctx, testbed.Client, network, server+":53")
	}}
	harness.Eventually(b, func() error {
		if got, err := resolver.LookupHost(b.Context(), internalName+"."); !slices.Equal(got, []string{innerAddress}) {
			return fmt.Errorf("the home zone answers for %s with %v, %v", internalName, got, err)
		}
		return nil
	})
}

func attackByInvalidInput(b fixture.GatewayBed) {
	for name, rule := range map[string]string{
		"expression": `{matches: [{path: {type: RegularExpression, value: "/(unclosed"}}]}`,
		"explosion":  `{matches: [{headers: [{type: RegularExpression, name: a, value: "((a{100}){100}){100}"}]}]}`,
		"header":     `{filters: [{type: ResponseHeaderModifier, responseHeaderModifier: {set: [{name: a, value: "b\r\nc: d"}]}}]}`,
		"extension":  `{filters: [{type: ExtensionRef, extensionRef: {group: example.com, kind: Login, name: a}}]}`,
	} {
		attack(b, routeYAML(name, victimGateway, name+".example", rule))
		b.Says(testbed.Client, "False", "wherry", "-n", attacker, "get", "httproute", name, "-o", "jsonpath={.status..status}")
		b.Says(testbed.Client, "Warning", "wherry", "-n", attacker, "events", "--for=httproute/"+name)
	}
	victimsServe(b)
}

// attackBySize creates more than the cluster's whole budget in large routes, and many small routes on the victim's host.
func attackBySize(b fixture.GatewayBed) {
	var headers []string
	for i := range 16 {
		headers = append(headers, fmt.Sprintf("{name: h%d, value: %s}", i, strings.Repeat("x", 2000)))
	}
	large := "{filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [" + strings.Join(headers, ",") + "]}}]},"
	var small strings.Builder
	for i := range 300 {
		match := fmt.Sprintf(`{matches: [{path: {type: RegularExpression, value: "/(.*a){20}%d"}}]}`, i)
		small.WriteString(routeYAML(fmt.Sprint("small-", i), victimGateway, publicName, match))
	}
	begun := time.Now()
	attack(b, small.String())
	b.Logf("small routes were created after %v", time.Since(begun).Round(time.Second))
	victimsServe(b)
	for i := range 70 {
		attack(b, routeYAML(fmt.Sprint("xl-", i), victimGateway, fmt.Sprintf("xl-%d.example", i), strings.Repeat(large, 16)))
	}
	b.Logf("large routes were created after %v", time.Since(begun).Round(time.Second))
	victimsServe(b)
	b.Says(testbed.Client, "False", "wherry", "-n", attacker, "get", "httproute", "xl-69", "-o", "jsonpath={.status..status}")
	restarts := b.Wherry("", "-n", fixture.IngressNamespace, "get", "pods", "-o", "jsonpath={..restartCount}")
	if restarts != "0 0" {
		b.Errorf("the pods of ingressd have restarted %s times", restarts)
	}
}
