package e2e

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/cert"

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
func newBedToAttack(t *testing.T, name string) gatewayBed {
	if os.Getenv(olderModule) == "" {
		t.Skip("$" + olderModule + " is not set; `make suite NAME=gateway` sets it")
	}
	d := &disaster{T: t, bed: ownBed(t, name, 1, len(nodes), "")}
	b := gatewayBed{&ingressBed{disaster: d, roots: x509.NewCertPool()}}
	b.connect()
	b.wherry("", "-n", "kube-system", "create", "configmap", "wherry", "--from-literal=node-monitor-grace-period=10m",
		"--from-literal=load-balancer-addresses="+gatewayPool)
	b.wherry("", "create", "namespace", "home")
	b.application("home", "internal", internalPage)
	b.application("home", "external", publicPage)
	for name, host := range map[string]string{"internal": internalName, "external": publicName} {
		chain, key, err := cert.GenerateSelfSignedCertKey(host, nil, nil)
		b.must(err)
		b.roots.AppendCertsFromPEM(chain)
		created(t, b.kube.CoreV1().Secrets("home").Create, &corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Name: name}, Type: corev1.SecretTypeTLS,
			Data: map[string][]byte{"tls.crt": chain, "tls.key": key},
		})
	}
	return b
}

// application serves a page behind a Service.
func (b gatewayBed) application(namespace, name, page string) {
	l, err := b.bed.Listen(b.Context(), testbed.Client, "tcp4", "10.98.0.2:0")
	b.must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, page) })}
	go func() { _ = server.Serve(l) }()
	b.Cleanup(func() { server.Close() })
	host, port, err := net.SplitHostPort(l.Addr().String())
	b.must(err)
	b.put(namespace, strings.NewReplacer("echo", name, "8080", port).Replace(fmt.Sprintf(echoYAML, host)))
}

func (b gatewayBed) put(namespace, manifests string) {
	b.Helper()
	b.wherry(manifests, "-n", namespace, "apply", "-f", "-")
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
func (b gatewayBed) createHome() {
	b.put("home", openGateway("external", outerAddress)+openGateway("internal", innerAddress)+
		routeYAML("external", "{name: external}", publicName, ruleTo("external"))+
		routeYAML("internal", "{name: internal}", internalName, ruleTo("internal")))
}

// reply returns the page for a URL at an address, or the status or the error.
func (b gatewayBed) reply(address, url string) string {
	page, err := b.get(visit{from: testbed.Client, to: address, url: url})
	if err != nil {
		return err.Error()
	}
	return page
}

// hasReason waits until a condition of an object has a reason.
func (b gatewayBed) hasReason(namespace, object, reason string) {
	b.Helper()
	b.says(testbed.Client, reason, "wherry", "-n", namespace, "get", object, "-o", "jsonpath={.status..reason}")
}

// TestGatewayIsolation asks for the internal name at the external address during changes and faults. The same probes at the
// internal address prove that they would notice an answer.
func TestGatewayIsolation(t *testing.T) {
	b := newBedToAttack(t, "isolation")
	b.wherry("", "ingress", "install-gateway-api")
	p := probers{outer: b.startProber(outerAddress), inner: b.startProber(innerAddress)}
	steps := []gatewayStep{
		{"first Gateways", gatewayBed.createHome},
		{"recreated in either order", p.recreate},
		{"the external address has no owner", p.ownerAbsent},
		{"the external address is requested twice", p.requestedTwice},
		{"a node is cut off", p.cutOff},
		{"boot without the control plane", p.boot},
		{"boot with old service rules and new routes", p.bootWithOldRules},
	}
	for i, step := range steps {
		steps[i].run = func(b gatewayBed) {
			defer b.neverSawInternal(p.outer)
			step.run(b)
			p.bothServe(b)
		}
	}
	b.runSteps(steps)
	for _, probe := range p.outer.probes {
		t.Logf("by %s: %d answers of the external Gateway", probe.way, probe.counts[otherAnswer].Load())
	}
}

// probers watch the external and the internal address.
type probers struct{ outer, inner *prober }

func (p probers) bothServe(b gatewayBed) {
	b.Helper()
	b.sees(p.inner, internalSeen)
	b.sees(p.outer, otherAnswer)
	b.answersAt(outerAddress, "https://"+publicName+"/", publicPage)
}

// replaceGateways deletes both Gateways and creates them again. If pod ports were reused, a change of the order would swap them.
func (b gatewayBed) replaceGateways(order ...string) {
	addresses := map[string]string{"external": outerAddress, "internal": innerAddress}
	b.wherry("", "-n", "home", "delete", "gateways", "--all")
	for _, name := range order {
		b.put("home", openGateway(name, addresses[name]))
		b.says(testbed.Client, addresses[name], "wherry", "-n", "home", "get", "gateway", name, "-o", "jsonpath={.status.addresses}")
	}
}

func (p probers) recreate(b gatewayBed) {
	order := []string{"external", "internal"}
	for range 4 {
		slices.Reverse(order)
		b.replaceGateways(order...)
		p.bothServe(b)
	}
}

// ownerAbsent checks that neither a Gateway nor a Service gets the address of a deleted Gateway without naming it.
func (p probers) ownerAbsent(b gatewayBed) {
	b.wherry("", "-n", "home", "delete", "gateways", "--all")
	b.sees(p.outer, noAnswer)
	b.put("home", openGateway("internal", ""))
	b.wherry("", "-n", "home", "patch", "service", "internal", "-p", `{"spec": {"type": "LoadBalancer"}}`)
	for object, field := range map[string]string{
		"gateway/internal": "{.status.addresses[0].value}", "service/internal": "{.status.loadBalancer.ingress[0].ip}",
	} {
		b.wherry("", "-n", "home", "wait", "--timeout=5m", "--for=jsonpath="+field, object)
		address := b.wherry("", "-n", "home", "get", object, "-o", "jsonpath="+field)
		if address == outerAddress || address == innerAddress {
			b.Errorf("%s got the reserved address %s", object, address)
		}
		b.answersAt(address, "http://"+internalName+"/", internalPage)
	}
	b.sees(p.outer, noAnswer)
	b.wherry("", "-n", "home", "patch", "service", "internal", "-p", `{"spec": {"type": "ClusterIP"}}`)
	b.createHome()
}

// requestedTwice lets the older Gateway request the address that the newer has.
func (p probers) requestedTwice(b gatewayBed) {
	b.replaceGateways("internal", "external")
	p.bothServe(b)
	b.put("home", openGateway("internal", outerAddress))
	b.hasReason("home", "gateway/internal", "AddressNotUsable")
	b.sees(p.outer, otherAnswer)
	b.createHome()
}

// cutOff replaces the Gateways behind the back of each node. When the node returns, it is the only one that clients reach.
func (p probers) cutOff(b gatewayBed) {
	order := []string{"internal", "external"}
	for i, node := range nodes {
		other := nodes[1-i]
		slices.Reverse(order)
		b.must(b.bed.Cut(b.Context(), node))
		b.replaceGateways(order...)
		p.bothServe(b)
		b.must(b.bed.Cut(b.Context(), other))
		b.must(b.bed.Heal(b.Context(), node))
		p.bothServe(b)
		b.must(b.bed.Heal(b.Context(), other))
		b.awaitSession(other)
	}
}

// awaitSaved waits until the ingressd of each node has saved all earlier changes.
func (b gatewayBed) awaitSaved(change func()) {
	for _, node := range nodes {
		b.on(node, "", "sh", "-c", "rm -f /var/lib/wherry/noded/volumes/*/state/routes")
	}
	change()
	for _, node := range nodes {
		b.soon(node, "", "sh", "-c", "ls /var/lib/wherry/noded/volumes/*/state/routes")
	}
}

// stopNodeds also makes them write their checkpoints.
func (b gatewayBed) stopNodeds() {
	for _, node := range nodes {
		b.must(b.bed.Stop(b.Context(), node, ""))
	}
}

// withoutControlPlane cuts the power of all machines, and calls check while only the nodes are on again.
func (b gatewayBed) withoutControlPlane(check func()) {
	for _, host := range []string{"c1", "n1", "n2"} {
		b.must(b.bed.PowerOff(b.Context(), host))
	}
	for _, node := range nodes {
		b.must(b.bed.PowerOn(b.Context(), node))
	}
	check()
	b.must(b.bed.PowerOn(b.Context(), "c1"))
	b.start("c1")
	for _, node := range nodes {
		b.awaitSession(node)
	}
}

func (p probers) boot(b gatewayBed) {
	b.awaitSaved(func() { b.put("home", routeYAML("boot", "{name: external}", "boot.home.arpa", ruleTo("external"))) })
	b.stopNodeds()
	b.withoutControlPlane(func() { p.bothServe(b) })
}

// bootWithOldRules replaces the Gateways while only ingressd can learn of it. The service rules then lead to closed ports.
func (p probers) bootWithOldRules(b gatewayBed) {
	b.replaceGateways("external", "internal")
	p.bothServe(b)
	b.stopNodeds()
	b.replaceGateways("internal", "external")
	b.sees(p.outer, noAnswer)
	b.awaitSaved(func() { b.wherry("", "-n", "home", "delete", "httproute", "boot") })
	b.withoutControlPlane(func() {
		for _, node := range nodes {
			// Once ingressd listens on the new ports, a wrong rule would show.
			b.soon(node, "", "sh", "-c", `nsenter -n -t "$(pgrep -x ingressd)" ss -Hltn 'sport >= 10300' | grep -q .`)
		}
		b.sees(p.outer, noAnswer)
	})
}

// TestGatewayDefinitions follows a cluster from a user's older definitions to none, and to the current ones.
func TestGatewayDefinitions(t *testing.T) {
	newBedToAttack(t, "definitions").runSteps([]gatewayStep{
		{"older definitions", gatewayBed.olderDefinitions},
		{"the command leaves them alone", func(b gatewayBed) {
			version := func() string {
				return b.wherry("", "get", "crd", "httproutes.gateway.networking.k8s.io", "-o", "jsonpath={.metadata.annotations}")
			}
			before := version()
			b.wherry("", "ingress", "install-gateway-api")
			if after := version(); after != before {
				b.Errorf("the user's definition had the annotations %s, and now has %s", before, after)
			}
			b.homeServes()
		}},
		{"deleted definitions", func(b gatewayBed) {
			b.wherry("", "delete", "crd", "--all")
			eventually(b, b.checkUnused)
			b.sees(b.startProber(innerAddress), noAnswer)
		}},
		{"current definitions", func(b gatewayBed) {
			b.wherry("", "ingress", "install-gateway-api")
			b.createHome()
			b.homeServes()
		}},
	})
}

func (b gatewayBed) homeServes() {
	b.Helper()
	b.answersAt(innerAddress, "https://"+internalName+"/", internalPage)
	b.answersAt(outerAddress, "https://"+publicName+"/", publicPage)
	b.answersAt(outerAddress, "http://"+internalName+"/", "404")
	b.wherry("", "-n", "home", "wait", "--timeout=5m", "--for=condition=Programmed", "gateways", "--all")
	b.hasReason("home", "httproute/internal", "Accepted")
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

func (b gatewayBed) olderDefinitions() {
	dir := filepath.Join(os.Getenv(olderModule), "config", "crd", "standard")
	b.wherry("", "apply", "--server-side", "--field-manager=gitops", "-f", dir)
	b.wherry("", "wait", "--timeout=5m", "--for=condition=Established", "crd", "--all")
	b.createHome()
	b.homeServes()
	b.application("default", "shop", "the shop")
	b.put("home", routeYAML("shop", "{name: external}", "shop.home.arpa", ruleTo("shop, namespace: default")))
	b.answersAt(outerAddress, "http://shop.home.arpa/", "500")
	b.put("default", olderGrant)
	b.answersAt(outerAddress, "http://shop.home.arpa/", "the shop")
	// The older definitions drop some fields of the status. Writing it again and again would change the version.
	versions := func() string {
		return b.wherry("", "get", "gatewayclasses,gateways,httproutes", "-A", "-o", "jsonpath={..resourceVersion}")
	}
	eventually(b, func() error {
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
	b.wherry("", "ingress", "install-gateway-api")
	b.wherry("", "-n", "kube-system", "patch", "configmap", "wherry", "-p",
		`{"data": {"ingress-dns-zone": "home.arpa", "ingress-gateway": "home/internal"}}`)
	b.wherry("", "create", "namespace", attacker)
	b.wherry("", "-n", attacker, "create", "rolebinding", "edit", "--clusterrole=edit", "--user="+attacker)
	b.application(attacker, "own", attackerPage)
	b.put("home", tenantsGateway+routeYAML("internal", "{name: internal}", internalName, ruleTo("internal"))+
		routeYAML("external", "{name: internal}", publicName, ruleTo("external")))
	b.soon(testbed.Client, "", "wherry", "--as="+attacker, "-n", attacker, "auth", "can-i", "create", "httproutes")
	b.wherry("", "-n", ingressNamespace, "wait", "--timeout=5m", "--for=create", "daemonset/ingressd")
	b.wherry("", "-n", ingressNamespace, "rollout", "status", "--timeout=5m", "daemonset/ingressd")
	var clients sync.WaitGroup
	t.Cleanup(clients.Wait)
	for url, page := range map[string]string{
		"http://" + internalName + "/login": internalPage, "https://" + internalName + "/login": internalPage,
		"http://" + publicName + "/": publicPage,
	} {
		for range 20 { // so that both nodes have answered
			b.answersAt(innerAddress, url, page)
		}
		clients.Go(func() {
			for wake.Sleep(t.Context(), 50*time.Millisecond) {
				if got := b.reply(innerAddress, url); got != page && t.Context().Err() == nil {
					t.Errorf("during the attacks, %s answered with %q", url, got)
					return
				}
			}
		})
	}
	b.runSteps([]gatewayStep{
		{"rights", gatewayBed.attackRights},
		{"listeners", gatewayBed.attackListeners},
		{"references", gatewayBed.attackReferences},
		{"Ingress", gatewayBed.attackByIngress},
		{"invalid input", gatewayBed.attackByInvalidInput},
		{"size and number", gatewayBed.attackBySize},
	})
}

// attack creates HTTPRoutes as the attacker, as fast as the API accepts them.
func (b gatewayBed) attack(routes string) {
	b.Helper()
	for route := range strings.SplitSeq(strings.TrimSuffix(routes, "---"), "---") {
		b.must(b.kube.CoreV1().RESTClient().Post().AbsPath("/apis/gateway.networking.k8s.io/v1/namespaces", attacker, "httproutes").
			SetHeader("Impersonate-User", attacker).SetHeader("Content-Type", "application/yaml").
			Body([]byte(route)).Do(b.Context()).Error())
	}
}

func (b gatewayBed) attackRights() {
	for _, request := range []string{
		"create gateways", "create gatewayclasses", "create referencegrants", "create listenersets", "patch namespaces/" + attacker,
		"update httproutes --subresource=status", "create httproutes -n home", "patch services -n " + ingressNamespace,
	} {
		out, _ := b.try(testbed.Client, "", strings.Fields("wherry auth can-i --as="+attacker+" -n "+attacker+" "+request)...)
		if !strings.HasPrefix(out, "no") {
			b.Errorf("may the attacker %s? %q", request, out)
		}
	}
}

// attackListeners tries to take a path of the victim's name, by more specific matches.
func (b gatewayBed) attackListeners() {
	const login = "{matches: [{path: {type: Exact, value: /login}}], backendRefs: [{name: own, port: 80}]}"
	b.attack(routeYAML("section", "{name: internal, namespace: home, sectionName: own}", internalName, login) +
		routeYAML("name", victimGateway, internalName, login) +
		routeYAML("wildcard", victimGateway, `"*.home.arpa"`, login) +
		routeYAML("any", victimGateway, "", login) +
		routeYAML("same-match", victimGateway, publicName, ruleTo("own")))
	b.hasReason(attacker, "httproute/section", "NotAllowedByListeners")
	b.answersAt(innerAddress, "http://other.example/login", attackerPage)
	b.victimsServe()
}

// victimsServe waits until ingressd has all earlier changes, and then checks the victims' routes. A new one must work too.
func (b gatewayBed) victimsServe() {
	b.Helper()
	name := fmt.Sprint("new-", time.Now().UnixNano())
	b.put("home", routeYAML(name, "{name: internal}", name+".home.arpa", ruleTo("external")))
	begun := time.Now()
	b.answersAt(innerAddress, "http://"+name+".home.arpa/", publicPage)
	b.Logf("a new route answered after %v", time.Since(begun).Round(time.Millisecond))
	for url, want := range map[string]string{"http://" + internalName + "/login": internalPage, "http://" + publicName + "/": publicPage} {
		if got := b.reply(innerAddress, url); got != want {
			b.Errorf("%s answers with %q, want %q", url, got, want)
		}
	}
}

func (b gatewayBed) attackReferences() {
	const mirror = `{backendRefs: [{name: own, port: 80}],
  filters: [{type: RequestMirror, requestMirror: {backendRef: {name: internal, namespace: home, port: 80}}}]}`
	b.wherry("", "--as="+attacker, "-n", attacker, "create", "service", "externalname", "alias", "--tcp=80",
		"--external-name=internal.home.svc.cluster.local")
	b.attack(routeYAML("service", victimGateway, "service.example", ruleTo("internal, namespace: home")) +
		routeYAML("mirror", victimGateway, "mirror.example", mirror) +
		routeYAML("alias", victimGateway, "alias.example", ruleTo("alias")))
	b.hasReason(attacker, "httproute/service", "RefNotPermitted")
	b.hasReason(attacker, "httproute/mirror", "RefNotPermitted")
	b.answersAt(innerAddress, "http://service.example/", "500")
	b.answersAt(innerAddress, "http://alias.example/", "50")
	b.says(testbed.Client, "ReferenceGrant", "wherry", "-n", attacker, "events", "--for=httproute/service")
}

// attackByIngress requests the victim's name and certificate on the Gateway that also serves the Ingresses.
func (b gatewayBed) attackByIngress() {
	for name, rule := range map[string]string{
		"name": internalName + "/login=own:80", "public": publicName + "/*=own:80", "own": "own.home.arpa/*=own:80",
	} {
		b.wherry("", "--as="+attacker, "-n", attacker, "create", "ingress", name, "--rule="+rule)
	}
	b.wherry("", "--as="+attacker, "-n", attacker, "create", "ingress", "secret", "--rule=secret.home.arpa/*=own:80,tls=internal")
	b.answersAt(innerAddress, "http://own.home.arpa/", attackerPage)
	b.victimsServe()
	conn, err := b.bed.Dial(b.Context(), testbed.Client, "tcp", innerAddress+":443")
	b.must(err)
	defer conn.Close()
	if certificateFor(b.Context(), conn, "secret.home.arpa") == internalSeen {
		b.Error("the attacker's Ingress has the victim's certificate")
	}
	const field = "{.status.loadBalancer.ingress[0].ip}"
	b.wherry("", "-n", ingressNamespace, "wait", "--timeout=5m", "--for=jsonpath="+field, "service/ingressd-dns")
	server := b.wherry("", "-n", ingressNamespace, "get", "service/ingressd-dns", "-o", "jsonpath="+field)
	resolver := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return b.bed.Dial(ctx, testbed.Client, network, server+":53")
	}}
	eventually(b, func() error {
		if got, err := resolver.LookupHost(b.Context(), internalName+"."); !slices.Equal(got, []string{innerAddress}) {
			return fmt.Errorf("the home zone answers for %s with %v, %v", internalName, got, err)
		}
		return nil
	})
}

func (b gatewayBed) attackByInvalidInput() {
	for name, rule := range map[string]string{
		"expression": `{matches: [{path: {type: RegularExpression, value: "/(unclosed"}}]}`,
		"explosion":  `{matches: [{headers: [{type: RegularExpression, name: a, value: "((a{100}){100}){100}"}]}]}`,
		"header":     `{filters: [{type: ResponseHeaderModifier, responseHeaderModifier: {set: [{name: a, value: "b\r\nc: d"}]}}]}`,
		"extension":  `{filters: [{type: ExtensionRef, extensionRef: {group: example.com, kind: Login, name: a}}]}`,
	} {
		b.attack(routeYAML(name, victimGateway, name+".example", rule))
		b.says(testbed.Client, "False", "wherry", "-n", attacker, "get", "httproute", name, "-o", "jsonpath={.status..status}")
		b.says(testbed.Client, "Warning", "wherry", "-n", attacker, "events", "--for=httproute/"+name)
	}
	b.victimsServe()
}

// attackBySize creates more than the cluster's whole budget in large routes, and many small routes on the victim's host.
func (b gatewayBed) attackBySize() {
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
	b.attack(small.String())
	b.Logf("small routes were created after %v", time.Since(begun).Round(time.Second))
	b.victimsServe()
	for i := range 70 {
		b.attack(routeYAML(fmt.Sprint("xl-", i), victimGateway, fmt.Sprintf("xl-%d.example", i), strings.Repeat(large, 16)))
	}
	b.Logf("large routes were created after %v", time.Since(begun).Round(time.Second))
	b.victimsServe()
	b.says(testbed.Client, "False", "wherry", "-n", attacker, "get", "httproute", "xl-69", "-o", "jsonpath={.status..status}")
	restarts := b.wherry("", "-n", ingressNamespace, "get", "pods", "-o", "jsonpath={..restartCount}")
	if restarts != "0 0" {
		b.Errorf("the pods of ingressd have restarted %s times", restarts)
	}
}
