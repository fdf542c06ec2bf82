package suites

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/dnstest"
)

const (
	// acmeLife is the life of pebble's certificates. They are renewed after two thirds of it.
	acmeLife = 150 * time.Second
	acmeTSIG = "YSBrZXkgZm9yIG9uZSB0ZXN0YmVkLCBub3Qgc2VjcmV0"
	// acmeTarget is the target of all CNAMEs at _acme-challenge. It has a TXT value that Wherry has not added.
	acmeTarget       = "_acme-challenge.shared.example.com."
	acmeForeignValue = "foreign"
)

var (
	acmeNodes = []string{"n1", "n2", "n3"}
	// Each name of example.org resolves to one node, so replicas must answer the challenges of other replicas. No name of
	// example.com or example.net resolves to a node. Only example.com takes updates, and CNAMEs lead there from example.net.
	acmeNames = []string{"n1.example.org", "n2.example.org", "n3.example.org", "*.apps.example.com", "*.example.net", "www.example.net"}
)

// TestACME runs pebble and Knot on the client host of a cluster with three nodes.
func TestACME(t *testing.T) {
	programs := input(t, "WHERRY_ACME", "acme")
	b := &acmeBed{Cluster: harness.WithBusybox(t, harness.OwnBed(t, "acme", 1, len(acmeNodes), ""))}
	b.startServers(programs)
	defer func() {
		if t.Failed() {
			t.Log(b.Try(testbed.Client, "", "sh", "-c", "wherry --request-timeout=20s get pods,services,events -A -o wide; "+
				"wherry --request-timeout=20s -n wherry-ingress logs -l app.kubernetes.io/name=ingressd --prefix --tail=30"))
		}
	}()
	b.Wherry("", "create", "ingress", "stuck", "--rule=stuck.example.com/*=web:80,tls", "--annotation=wherry.dev/certificates=true")
	waiting := b.awaitStuckOrder()
	for i, name := range acmeNames { // a namespace may order only 30 certificates per hour
		namespace := fmt.Sprint("app", i)
		b.Wherry("", "create", "namespace", namespace)
		b.Wherry("", "-n", namespace, "create", "ingress", "web", "--rule="+name+"/*=web:80,tls",
			"--annotation=wherry.dev/certificates=true")
	}
	first := b.awaitCertificates(nil)
	b.Says(testbed.Client, "*.apps.example.com has a new certificate", "wherry", "-n", "app3", "describe", "ingress", "web")
	if now := b.awaitStuckOrder(); now != waiting {
		t.Errorf("the stuck order has ended before the others: its value is %s, and was %s", now, waiting)
	}
	t.Log("issued beside a stuck order")

	b.actAsCertManager()
	t.Log("the challenge of cert-manager's solver has passed")

	b.awaitCertificates(first)
	issued := b.checkIssuedOnce()
	t.Log("renewed")

	b.awaitStuckOrder() // the power cut leaves its value in the zone
	for _, host := range append([]string{"c1"}, acmeNodes...) {
		b.Check(b.Bed.PowerOff(t.Context(), host))
	}
	for _, node := range acmeNodes {
		b.Check(b.Bed.PowerOn(t.Context(), node))
	}
	retained := b.awaitCertificates(first)
	for name, leaf := range retained {
		if !slices.ContainsFunc(issued, leaf.Equal) {
			t.Errorf("after the power cut, %s has a certificate that was not issued before", name)
		}
	}
	t.Log("served after a power cut, without the control plane")

	b.Check(b.Bed.PowerOn(t.Context(), "c1"))
	b.Start("c1")
	b.Wherry("", "delete", "ingress", "stuck")
	b.awaitCertificates(retained)
	t.Logf("renewed again; %d certificates were issued", len(b.checkIssuedOnce()))

	b.awaitOnlyForeignValue()
	t.Log("only the foreign TXT value is left")

	b.orderForGateway()
	t.Log("issued for a Gateway's listeners")
}

type acmeBed struct {
	*harness.Cluster
	knot   dnstest.Server
	server string       // pebble's directory
	client *http.Client // trusts pebble's HTTPS
	roots  *x509.CertPool
	log    *harness.LockedBuffer // pebble's
}

// startServers starts Knot and pebble, and configures the cluster for them.
func (b *acmeBed) startServers(programs string) {
	machines, err := b.Bed.Machines()
	b.Check(err)
	const apex = "@ 60 SOA ns admin 1 60 60 600 60\n@ 60 NS ns\n"
	var own string
	org := apex
	for _, m := range machines {
		if m.Name == testbed.Client {
			own = m.Address.String()
		}
		org += fmt.Sprintf("%s 60 A %s\nother.%[1]s 60 A %[2]s\n", m.Name, m.Address)
	}
	chain, key, err := cert.GenerateSelfSignedCertKey(own, nil, nil)
	b.Check(err)
	const dir = "/var/lib/acme/"
	for name, content := range map[string]string{
		"example.org.zone": org + "ns 60 A " + own + "\nhop 60 CNAME " + acmeTarget + "\ninside 60 A " + fixture.ExternalAddress + "\n",
		// Knot never answers with a record below the delegation stuck, so an order for that name waits for its record.
		"example.com.zone": apex + "ns 60 A " + own + "\nstuck 60 NS ns\n" + acmeTarget + " 60 TXT " + acmeForeignValue + "\n",
		"example.net.zone": apex + "ns 60 A " + own + "\n_acme-challenge 60 CNAME hop.example.org.\n" +
			"_acme-challenge.www 60 CNAME " + acmeTarget + "\n_acme-challenge.lan 60 CNAME " + acmeTarget + "\n",
		"knot.conf": fmt.Sprintf(`
server:
  listen: %[1]s@53
  rundir: %[2]s
database:
  storage: %[2]s
key:
  - id: ingress
    algorithm: hmac-sha256
    secret: %[3]s
acl:
  - id: challenges
    key: ingress
    action: update
    update-type: TXT
  - id: test
    address: %[1]s
    action: transfer
template:
  - id: default
    storage: %[2]s
zone:
  - domain: example.org
  - domain: example.net
  - domain: example.com
    acl: [challenges, test]
`, own, dir, acmeTSIG),
		"tls.crt": string(chain), "tls.key": string(key),
		"pebble.json": fmt.Sprintf(`{"pebble": {"listenAddress": "%[1]s:14000", "managementListenAddress": "%[1]s:15000", "httpPort": 80,
			"certificate": "%[2]stls.crt", "privateKey": "%[2]stls.key", "keyAlgorithm": "ecdsa",
			"profiles": {"default": {"validityPeriod": %.0[3]f}}}}`, own, dir, acmeLife.Seconds()),
	} {
		b.Check(b.Bed.WriteFile(testbed.Client, dir+name, []byte(content), 0o600))
	}
	b.Serve("server started", []string{"LD_LIBRARY_PATH=" + filepath.Join(programs, "lib")},
		filepath.Join(programs, "knotd"), "-c", dir+"knot.conf")
	b.knot = func() (net.Conn, error) { return b.Bed.Dial(b.Context(), testbed.Client, "tcp", own+":53") }
	resolver, err := b.Bed.Listen(b.Context(), testbed.Client, "tcp", own+":5300")
	b.Check(err)
	b.knot.ServeResolver(b, resolver) // pebble follows no CNAME itself
	b.log = b.Serve("ACME directory available", []string{"PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "PEBBLE_AUTHZREUSE=0"},
		filepath.Join(programs, "pebble"), "-config", dir+"pebble.json", "-dnsserver", own+":5300")

	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(chain)
	b.server, b.roots = "https://"+own+":14000/dir", x509.NewCertPool()
	b.client = &http.Client{Timeout: harness.Attempt, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: trusted}, DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			return b.Bed.Dial(ctx, testbed.Client, network, address)
		},
	}}
	b.roots.AppendCertsFromPEM(b.askPebble("/roots/0"))

	b.Wherry("", "-n", "kube-system", "create", "configmap", "wherry", "--from-literal=node-monitor-grace-period=10m",
		"--from-literal=ingress-acme-server="+b.server, "--from-literal=ingress-acme-ca="+string(chain))
	b.Wherry("", "create", "namespace", "wherry-ingress")
	b.Wherry("", "-n", "wherry-ingress", "create", "secret", "generic", "dns-provider", "--from-literal=provider=rfc2136",
		"--from-literal=zones=example.com", "--from-literal=nameservers="+own, "--from-literal=server="+own,
		"--from-literal=domains=example.com,example.net", "--from-literal=key_name=ingress", "--from-literal=key="+acmeTSIG)
}

// askPebble returns a page of pebble's management interface.
func (b *acmeBed) askPebble(path string) (page []byte) {
	harness.Eventually(b, func() error {
		resp, err := b.client.Get(strings.Replace(b.server, ":14000/dir", ":15000"+path, 1))
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		page, err = io.ReadAll(resp.Body)
		return err
	})
	return page
}

// served returns the certificate that all nodes serve for a name. It must be pebble's, but may have expired.
func (b *acmeBed) served(name string) (*x509.Certificate, error) { return b.servedAt(acmeNodes, name) }

func (b *acmeBed) servedAt(hosts []string, name string) (leaf *x509.Certificate, err error) {
	name = strings.Replace(name, "*", "any", 1)
	ctx, cancel := context.WithTimeout(b.Context(), harness.Attempt/4) // a node drops packets for a service that it does not know yet
	defer cancel()
	for _, node := range hosts {
		raw, err := b.Bed.Dial(ctx, testbed.Client, "tcp", node+":443")
		if err != nil {
			return nil, err
		}
		conn := tls.Client(raw, &tls.Config{ServerName: name, InsecureSkipVerify: true})
		if err := errors.Join(conn.HandshakeContext(ctx), conn.Close()); err != nil {
			return nil, err
		}
		chain := conn.ConnectionState().PeerCertificates
		options := x509.VerifyOptions{DNSName: name, Roots: b.roots, Intermediates: x509.NewCertPool(), CurrentTime: chain[0].NotBefore}
		options.Intermediates.AddCert(chain[len(chain)-1])
		if _, err := chain[0].Verify(options); err != nil {
			return nil, fmt.Errorf("%s on %s: %w", name, node, err)
		}
		if leaf != nil && !leaf.Equal(chain[0]) {
			return nil, fmt.Errorf("the nodes serve different certificates for %s", name)
		}
		leaf = chain[0]
	}
	return leaf, nil
}

// awaitCertificates waits until all nodes serve one certificate for each name, other than the old one.
func (b *acmeBed) awaitCertificates(old map[string]*x509.Certificate) map[string]*x509.Certificate {
	b.Helper()
	leaves := map[string]*x509.Certificate{}
	for _, name := range acmeNames {
		harness.Eventually(b, func() (err error) {
			if leaves[name], err = b.served(name); err == nil && leaves[name].Equal(old[name]) {
				err = fmt.Errorf("the certificate for %s is not renewed", name)
			}
			if err != nil {
				time.Sleep(500 * time.Millisecond) // handshakes are expensive
			}
			return err
		})
	}
	return leaves
}

// checkIssuedOnce returns all certificates that pebble has issued, none of which may have come before its renewal was due.
func (b *acmeBed) checkIssuedOnce() (all []*x509.Certificate) {
	b.Helper()
	last := map[string]time.Time{}
	for _, match := range regexp.MustCompile(`Issued certificate serial (\w+)`).FindAllStringSubmatch(b.log.String(), -1) {
		var status struct{ Certificate string }
		b.Check(json.Unmarshal(b.askPebble("/cert-status-by-serial/"+match[1]), &status))
		chain, err := cert.ParseCertsPEM([]byte(status.Certificate))
		b.Check(err)
		name, at := chain[0].DNSNames[0], chain[0].NotBefore
		if age := at.Sub(last[name]); age < acmeLife*2/3-2*time.Second { // dates are in whole seconds
			b.Errorf("%s was issued again after %v", name, age)
		}
		last[name], all = at, append(all, chain[0])
	}
	if len(all) < 2*len(acmeNames) {
		b.Errorf("pebble's log names only %d certificates", len(all))
	}
	return all
}

// awaitValues waits until the TXT values of example.com are as wanted.
func (b *acmeBed) awaitValues(wanted func([]string) bool) {
	b.Helper()
	harness.Eventually(b, func() error {
		values, err := b.knot.TXTValues("example.com")
		if err == nil && !wanted(values) {
			time.Sleep(500 * time.Millisecond)
			return fmt.Errorf("example.com has the TXT values %q", values)
		}
		return err
	})
}

// awaitStuckOrder returns the TXT value for which the order for stuck.example.com is waiting.
func (b *acmeBed) awaitStuckOrder() (value string) {
	b.Helper()
	b.awaitValues(func(values []string) bool {
		i := slices.IndexFunc(values, func(v string) bool { return strings.HasPrefix(v, "_acme-challenge.stuck.") })
		if i >= 0 {
			value = values[i]
		}
		return i >= 0
	})
	return value
}

func (b *acmeBed) awaitOnlyForeignValue() {
	b.Helper()
	b.awaitValues(func(values []string) bool { return slices.Equal(values, []string{acmeTarget + " " + acmeForeignValue}) })
}

// orderForGateway gets certificates for an internal Gateway. The public DNS has the external Gateway's address for its
// route's name, and no address for its wildcard.
func (b *acmeBed) orderForGateway() {
	b.Wherry("", "delete", "ingresses", "--all", "-A")
	b.Wherry("", "-n", "kube-system", "patch", "configmap", "wherry", "-p",
		`{"data": {"load-balancer-addresses": "`+fixture.GatewayPool+`"}}`)
	b.Wherry("", "ingress", "install-gateway-api", "--timeout=10m")
	b.Wherry(fmt.Sprintf(`---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: external}
spec:
  gatewayClassName: wherry
  addresses: [{value: %s}]
  listeners:
  - {name: http, protocol: HTTP, port: 80, hostname: public.example.org}
  - {name: https, protocol: HTTPS, port: 443, tls: {options: {wherry.dev/certificates: "true"}}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: internal}
spec:
  gatewayClassName: wherry
  addresses: [{value: %s}]
  listeners:
  - {name: wildcard, protocol: HTTPS, port: 443, hostname: "*.lan.example.net", tls: {options: {wherry.dev/certificates: "true"}}}
  - {name: others, protocol: HTTPS, port: 443, tls: {options: {wherry.dev/certificates: "true"}}}
`, fixture.ExternalAddress, fixture.InternalAddress), "apply", "-f", "-")
	b.Wherry("", "wait", "--for=condition=Programmed", "--timeout=5m", "gateway/external", "gateway/internal")
	b.Wherry(`---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: inside}
spec:
  parentRefs: [{name: internal, sectionName: others}]
  hostnames: [inside.example.org]
  rules: [{backendRefs: [{name: web, port: 80}]}]
`, "apply", "-f", "-")
	for _, name := range []string{"*.lan.example.net", "inside.example.org"} {
		harness.Eventually(b, func() error {
			_, err := b.servedAt([]string{fixture.InternalAddress}, name)
			if err != nil {
				time.Sleep(500 * time.Millisecond) // handshakes are expensive
			}
			return err
		})
		_, err := b.servedAt([]string{fixture.ExternalAddress}, name)
		if _, ok := errors.AsType[x509.HostnameError](err); !ok {
			b.Errorf("%s at the external Gateway: %v, want a certificate for another name", name, err)
		}
	}
	b.Says(testbed.Client, "*.lan.example.net has a new certificate", "wherry", "events", "--for=gateway/internal")
	b.Says(testbed.Client, "inside.example.org has a new certificate", "wherry", "events", "--for=httproute/inside")
}

// actAsCertManager gets a certificate for an Ingress, with the objects that cert-manager creates.
func (b *acmeBed) actAsCertManager() {
	const name = "other.n2.example.org"
	b.Wherry("", "create", "ingress", "web", "--rule="+name+"/*=web:80,tls=web-tls", "--annotation=cert-manager.io/cluster-issuer=pebble")
	accountKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	b.Check(err)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	b.Check(err)
	client := acmez.Client{
		Client:           &acme.Client{Directory: b.server, HTTPClient: b.client},
		ChallengeSolvers: map[string]acmez.Solver{acme.ChallengeTypeHTTP01: certManagerSolver{b}},
	}
	account, err := client.NewAccount(b.Context(), acme.Account{PrivateKey: accountKey, TermsOfServiceAgreed: true})
	b.Check(err)
	chains, err := client.ObtainCertificateForSANs(b.Context(), account, key, []string{name})
	b.Check(err)
	keyPEM, err := keyutil.MarshalPrivateKeyToPEM(key)
	b.Check(err)
	_, err = b.Kube.CoreV1().Secrets("default").Create(b.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "web-tls", Annotations: map[string]string{"cert-manager.io/certificate-name": "web-tls"}},
		Type:       corev1.SecretTypeTLS, Data: map[string][]byte{"tls.crt": chains[0].ChainPEM, "tls.key": keyPEM},
	}, metav1.CreateOptions{})
	b.Check(err)
	harness.Eventually(b, func() error { _, err := b.served(name); return err })
}

// certManagerSolver solves HTTP-01 with a pod, a Service and a second Ingress for the host.
type certManagerSolver struct{ *acmeBed }

func (s certManagerSolver) Present(_ context.Context, c acme.Challenge) error {
	s.Wherry(fmt.Sprintf(`---
apiVersion: v1
kind: Pod
metadata: {name: cm-acme-http-solver, labels: {acme.cert-manager.io/http01-solver: "true"}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: acmesolver
    image: %[1]s
    command: [sh, -c, "mkdir -p /www/.well-known/acme-challenge && echo %[3]s > /www%[2]s && httpd -f -p 8089 -h /www"]
    ports: [{name: http, containerPort: 8089}]
---
apiVersion: v1
kind: Service
metadata: {name: cm-acme-http-solver, labels: {acme.cert-manager.io/http01-solver: "true"}}
spec: {type: NodePort, selector: {acme.cert-manager.io/http01-solver: "true"}, ports: [{name: http, port: 8089, targetPort: 8089}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: cm-acme-http-solver
  labels: {acme.cert-manager.io/http01-solver: "true"}
  annotations: {nginx.ingress.kubernetes.io/whitelist-source-range: "0.0.0.0/0,::/0"}
spec:
  ingressClassName: wherry
  rules:
  - host: %[4]s
    http: {paths: [{path: %[2]s, pathType: Exact, backend: {service: {name: cm-acme-http-solver, port: {number: 8089}}}}]}
`, harness.BusyboxImage, c.HTTP01ResourcePath(), c.KeyAuthorization, c.Identifier.Value), "apply", "-f", "-")
	return nil
}

// Wait is cert-manager's self check.
func (s certManagerSolver) Wait(ctx context.Context, c acme.Challenge) error {
	harness.Eventually(s, func() error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://n2:80"+c.HTTP01ResourcePath(), nil)
		s.Check(err)
		req.Host = c.Identifier.Value
		resp, err := s.client.Transport.RoundTrip(req) // follows no redirect
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if page, err := io.ReadAll(resp.Body); strings.TrimSpace(string(page)) != c.KeyAuthorization {
			return errors.Join(err, fmt.Errorf("the solver's path answers %s: %s", resp.Status, page))
		}
		return nil
	})
	return nil
}

func (s certManagerSolver) CleanUp(context.Context, acme.Challenge) error {
	s.Wherry("", "delete", "pods,services,ingresses", "-l", "acme.cert-manager.io/http01-solver", "--wait=false")
	return nil
}
