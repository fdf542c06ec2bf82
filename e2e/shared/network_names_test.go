package shared

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
)

// TestNames resolves every kind of DNS name in the cluster.
func TestNames(t *testing.T) {
	fixture.ServeNames(t, harness.Shared.Testbed) // answers queries for names outside the cluster
	ns := harness.Namespace(t)
	harness.Apply(t, ns, fixture.PairYAML+fixture.PairPod("one", "n1")+fixture.PairPod("two", "n2")+
		harness.PodYAML("client", "n2", harness.HelloImage, "args: [sleep]")+`
apiVersion: v1
kind: Service
metadata: {name: none}
spec:
  clusterIP: None
  selector: {pair: "yes"}
  ports: [{name: http, port: 8080}]
---
apiVersion: v1
kind: Service
metadata: {name: named}
spec:
  selector: {pair: "yes"}
  ports: [{name: http, port: 80, targetPort: 8080}]
---
apiVersion: v1
kind: Service
metadata: {name: outside}
spec: {type: ExternalName, externalName: there.example.test}
---
`+harness.PodYAML("hosted", "n1", harness.HelloImage, "spec.hostname: db-0", "spec.subdomain: none", `args: [serve, "8080"]`))
	harness.Wherry(t, "-n", ns, "label", "pod", "hosted", "pair=yes")
	harness.AwaitReady(t, ns, "one", "two", "client", "hosted")
	fixture.AwaitEndpoints(t, ns, "none", "one", "two", "hosted")
	ip := func(kind, name, path string) string {
		return harness.Wherry(t, "-n", ns, "get", kind, name, "-o", "jsonpath={"+path+"}")
	}
	podOne, podTwo, hosted := ip("pod", "one", ".status.podIP"), ip("pod", "two", ".status.podIP"), ip("pod", "hosted", ".status.podIP")
	named := ip("service", "named", ".spec.clusterIP")
	dashed := strings.ReplaceAll(podOne, ".", "-")
	full := ns + ".svc.cluster.local"
	for _, c := range []struct {
		name, kind string
		want       []string
	}{
		{"named", "HOST", []string{named}},
		{"named." + ns, "HOST", []string{named}},
		{"named." + ns + ".svc", "HOST", []string{named}},
		{"named." + full, "A", []string{named}},
		{"named." + full + ".", "A", []string{named}},
		{"NAMED." + full, "A", []string{named}},
		{"none." + full, "A", []string{podOne, podTwo, hosted}},
		{"db-0.none." + full, "A", []string{hosted}},
		{dashed + "." + ns + ".pod.cluster.local", "A", []string{podOne}},
		{"_http._tcp.named." + full, "SRV", []string{"0 100 80 named." + full + "."}},
		{named, "PTR", []string{"named." + full + "."}},
		{"kubernetes.default", "HOST", []string{"10.96.0.1"}},
		{"kube-dns.kube-system", "HOST", []string{"10.96.0.10"}},
		{"client", "HOST", []string{ip("pod", "client", ".status.podIP")}},
	} {
		want := slices.Sorted(slices.Values(c.want)) // lookup sorts too
		harness.Eventually(t, func() error {         // nodes apply a DNS change after a short delay
			out, err := lookUp(t, ns, c.name, c.kind)
			if got := strings.Split(strings.TrimSpace(out), "\n"); err != nil || !slices.Equal(got, want) {
				return fmt.Errorf("%s %s: %v, want %v: %w", c.kind, c.name, got, want, err)
			}
			return nil
		})
	}
	for _, name := range []string{"nobody", "nobody." + full, "db-1.none." + full, "named.elsewhere.svc.cluster.local"} {
		unknown(t, ns, name)
	}
	harness.Eventually(t, func() error { // a name without a record of the type still exists
		if out, err := lookUp(t, ns, "named."+full+".", "AAAA"); err == nil || isNXDOMAIN(err) ||
			!strings.Contains(err.Error(), "no such host") {
			return fmt.Errorf("AAAA of an IPv4 service: %s, %w; want an empty answer", out, err)
		}
		return nil
	})
}

// TestDNSAliases resolves the aliases of Services with Go's resolver and with glibc's, in their namespace and in another.
func TestDNSAliases(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	service := func(name, aliases, spec string) string {
		const format = "apiVersion: v1\nkind: Service\nmetadata: {name: %s, annotations: {wherry.dev/dns-aliases: %q}}\nspec: %s\n---\n"
		return fmt.Sprintf(format, name, aliases, spec)
	}
	harness.Apply(t, ns, service("go", "my_db,DB,db.local,app.example.com,both,glibc", "{clusterIP: None, selector: {app: client}}")+
		service("glibc", "both", "{clusterIP: None, selector: {app: glibc}}")+
		harness.PodYAML("client", "n1", harness.HelloImage, "args: [sleep]")+
		harness.PodYAML("glibc", "n2", harness.BusyboxImage, `command: [sleep, "100000"]`)+
		harness.PodYAML("host", "n2", harness.HelloImage, "args: [sleep]", "spec.hostNetwork: true",
			"spec.dnsPolicy: ClusterFirstWithHostNet"))
	harness.AwaitReady(t, ns, "client", "glibc", "host")
	ip := func(pod string) string {
		return harness.Wherry(t, "-n", ns, "get", "pod", pod, "-o", "jsonpath={.status.podIP}")
	}
	client, glibc := ip("client"), ip("glibc")
	resolves := func(ns, pod, name string, want ...string) {
		harness.Says(t, strings.Join(slices.Sorted(slices.Values(want)), "\n")+"\n", "-n", ns, "exec", pod, "--", "/hello", "lookup", name,
			"HOST")
	}
	resolves(ns, "client", "both", client, glibc)
	resolves(ns, "client", "glibc", glibc)
	resolves(ns, "host", "my_db", client)
	for _, name := range []string{"my_db", "DB", "db.local", "app.example.com"} {
		resolves(ns, "client", name, client)
		harness.Says(t, "("+client+")", "-n", ns, "exec", "glibc", "--", "ping", "-c", "1", name)
	}
	harness.Refused(t, service("bad", "a b", "{clusterIP: None}"), []string{"-n", ns, "apply", "-f", "-"}, "separated by commas")
	t.Run("other", func(t *testing.T) {
		other := harness.Namespace(t)
		harness.Apply(t, other, harness.PodYAML("client", "n1", harness.HelloImage, "args: [sleep]")+
			harness.PodYAML("member", "n1", harness.HelloImage, "args: [sleep]", "spec.dnsConfig: {searches: ["+ns+".svc.cluster.local]}"))
		harness.AwaitReady(t, other, "client", "member")
		resolves(other, "member", "my_db", client)
		unknown(t, other, "my_db."+ns+".svc.cluster.local.")
	})
}

// lookUp resolves a name in the pod client.
func lookUp(t *testing.T, ns, name, kind string) (string, error) {
	t.Helper()
	return harness.TryWherry(t, "", "-n", ns, "exec", "client", "--", "/hello", "lookup", name, kind)
}

// isNXDOMAIN reports whether lookUp failed because every query was answered with NXDOMAIN.
func isNXDOMAIN(err error) bool { return err != nil && strings.Contains(err.Error(), "NXDOMAIN") }

// unknown checks that a name does not exist for the pod client. A resolver that does not
// respond in time proves nothing, so the lookup is repeated.
func unknown(t *testing.T, ns, name string) {
	t.Helper()
	harness.Eventually(t, func() error {
		out, err := lookUp(t, ns, name, "A")
		if err == nil {
			t.Fatalf("%s resolves to %s", name, out)
		}
		if !isNXDOMAIN(err) {
			return err
		}
		return nil
	})
}

// TestOtherNames checks that names outside the cluster are resolved by the node's
// resolver, or by that of their domain.
func TestOtherNames(t *testing.T) {
	seen, stop := fixture.ServeNames(t, harness.Shared.Testbed)
	ns := harness.Namespace(t)
	harness.Apply(t, ns, harness.PodYAML("client", "n2", harness.HelloImage, "args: [sleep]")+`
apiVersion: v1
kind: Service
metadata: {name: outside}
spec: {type: ExternalName, externalName: there.example.test}
`)
	harness.AwaitReady(t, ns, "client")
	outside := "outside." + ns + ".svc.cluster.local"
	for _, c := range []struct{ name, kind, want string }{
		{"there.example.test", "A", "192.0.2.77\n"}, {outside, "A", "192.0.2.77\n"}, {outside, "CNAME", "there.example.test.\n"},
	} {
		if got := harness.Says(t, c.want, "-n", ns, "exec", "client", "--", "/hello", "lookup", c.name, c.kind); got != c.want {
			t.Errorf("%s %s: %q, want %q", c.kind, c.name, got, c.want)
		}
	}
	unknown(t, ns, "nobody.example.test")
	stop()
	for _, name := range seen() {
		if strings.HasSuffix(name, "cluster.local.") {
			t.Errorf("the cluster's own name %s was sent to the upstream resolver", name)
		}
	}
	if len(seen()) == 0 {
		t.Error("the resolver was not asked")
	}

	// That resolver has stopped, so only the domain's own can say that a name does not exist.
	vpn := strings.Replace(harness.Upstream, ":5353", ":5354", 1)
	fixture.ServeNamesAt(t, harness.Shared.Testbed, vpn)
	forward := func(value string) {
		harness.Wherry(t, "-n", "kube-system", "patch", "configmap", "wherry", "-p", `{"data":{"dns-forward":`+value+`}}`)
	}
	forward(`"vpn.test=` + vpn + `"`)
	unknown(t, ns, "nobody.vpn.test.")
	forward("null")
}
