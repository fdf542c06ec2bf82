package e2e

import (
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testbed"
)

// TestNames resolves every kind of DNS name in the cluster.
func TestNames(t *testing.T) {
	serveNames(t, suite.Testbed) // answers queries for names outside the cluster
	ns := namespace(t)
	apply(t, ns, pairYAML+pairPod("one", "n1")+pairPod("two", "n2")+podYAML("client", "n2", helloImage, "args: [sleep]")+`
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
`+podYAML("hosted", "n1", helloImage, "spec.hostname: db-0", "spec.subdomain: none", `args: [serve, "8080"]`))
	wherry(t, "-n", ns, "label", "pod", "hosted", "pair=yes")
	awaitReady(t, ns, "one", "two", "client", "hosted")
	awaitEndpoints(t, ns, "none", "one", "two", "hosted")
	ip := func(kind, name, path string) string {
		return wherry(t, "-n", ns, "get", kind, name, "-o", "jsonpath={"+path+"}")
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
		eventually(t, func() error {                 // nodes apply a DNS change after a short delay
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
	eventually(t, func() error { // a name without a record of the type still exists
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
	ns := namespace(t)
	service := func(name, aliases, spec string) string {
		const format = "apiVersion: v1\nkind: Service\nmetadata: {name: %s, annotations: {wherry.dev/dns-aliases: %q}}\nspec: %s\n---\n"
		return fmt.Sprintf(format, name, aliases, spec)
	}
	apply(t, ns, service("go", "my_db,DB,db.local,app.example.com,both,glibc", "{clusterIP: None, selector: {app: client}}")+
		service("glibc", "both", "{clusterIP: None, selector: {app: glibc}}")+
		podYAML("client", "n1", helloImage, "args: [sleep]")+podYAML("glibc", "n2", busyboxImage, `command: [sleep, "100000"]`)+
		podYAML("host", "n2", helloImage, "args: [sleep]", "spec.hostNetwork: true", "spec.dnsPolicy: ClusterFirstWithHostNet"))
	awaitReady(t, ns, "client", "glibc", "host")
	ip := func(pod string) string {
		return wherry(t, "-n", ns, "get", "pod", pod, "-o", "jsonpath={.status.podIP}")
	}
	client, glibc := ip("client"), ip("glibc")
	resolves := func(ns, pod, name string, want ...string) {
		says(t, strings.Join(slices.Sorted(slices.Values(want)), "\n")+"\n", "-n", ns, "exec", pod, "--", "/hello", "lookup", name, "HOST")
	}
	resolves(ns, "client", "both", client, glibc)
	resolves(ns, "client", "glibc", glibc)
	resolves(ns, "host", "my_db", client)
	for _, name := range []string{"my_db", "DB", "db.local", "app.example.com"} {
		resolves(ns, "client", name, client)
		says(t, "("+client+")", "-n", ns, "exec", "glibc", "--", "ping", "-c", "1", name)
	}
	refused(t, service("bad", "a b", "{clusterIP: None}"), []string{"-n", ns, "apply", "-f", "-"}, "separated by commas")
	t.Run("other", func(t *testing.T) {
		other := namespace(t)
		apply(t, other, podYAML("client", "n1", helloImage, "args: [sleep]")+
			podYAML("member", "n1", helloImage, "args: [sleep]", "spec.dnsConfig: {searches: ["+ns+".svc.cluster.local]}"))
		awaitReady(t, other, "client", "member")
		resolves(other, "member", "my_db", client)
		unknown(t, other, "my_db."+ns+".svc.cluster.local.")
	})
}

// lookUp resolves a name in the pod client.
func lookUp(t *testing.T, ns, name, kind string) (string, error) {
	t.Helper()
	return tryWherry(t, "", "-n", ns, "exec", "client", "--", "/hello", "lookup", name, kind)
}

// isNXDOMAIN reports whether lookUp failed because every query was answered with NXDOMAIN.
func isNXDOMAIN(err error) bool { return err != nil && strings.Contains(err.Error(), "NXDOMAIN") }

// unknown checks that a name does not exist for the pod client. A resolver that does not
// respond in time proves nothing, so the lookup is repeated.
func unknown(t *testing.T, ns, name string) {
	t.Helper()
	eventually(t, func() error {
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
	seen, stop := serveNames(t, suite.Testbed)
	ns := namespace(t)
	apply(t, ns, podYAML("client", "n2", helloImage, "args: [sleep]")+`
apiVersion: v1
kind: Service
metadata: {name: outside}
spec: {type: ExternalName, externalName: there.example.test}
`)
	awaitReady(t, ns, "client")
	outside := "outside." + ns + ".svc.cluster.local"
	for _, c := range []struct{ name, kind, want string }{
		{"there.example.test", "A", "192.0.2.77\n"}, {outside, "A", "192.0.2.77\n"}, {outside, "CNAME", "there.example.test.\n"},
	} {
		if got := says(t, c.want, "-n", ns, "exec", "client", "--", "/hello", "lookup", c.name, c.kind); got != c.want {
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
	vpn := strings.Replace(upstream, ":5353", ":5354", 1)
	serveNamesAt(t, suite.Testbed, vpn)
	forward := func(value string) {
		wherry(t, "-n", "kube-system", "patch", "configmap", "wherry", "-p", `{"data":{"dns-forward":`+value+`}}`)
	}
	forward(`"vpn.test=` + vpn + `"`)
	unknown(t, ns, "nobody.vpn.test.")
	forward("null")
}

// serveNames runs a resolver on the client host that knows there.example.test.
func serveNames(t *testing.T, bed *testbed.Testbed) (seen func() []string, stop func()) {
	t.Helper()
	return serveNamesAt(t, bed, upstream)
}

func serveNamesAt(t *testing.T, bed *testbed.Testbed, address string) (seen func() []string, stop func()) {
	t.Helper()
	conn, err := bed.ListenPacket(t.Context(), testbed.Client, "udp", address)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	done := make(chan struct{})
	go func() {
		defer close(done)
		b := make([]byte, 1500)
		for {
			n, from, err := conn.ReadFrom(b)
			if err != nil {
				return
			}
			name, answer := answerName(b[:n])
			names = append(names, name)
			_, _ = conn.WriteTo(answer, from)
		}
	}()
	stop = func() { conn.Close(); <-done }
	t.Cleanup(stop)
	return func() []string { return names }, stop
}

// answerName returns the response to a query: an address for there.example.test, no
// records for its other types, NXDOMAIN for other names.
func answerName(query []byte) (name string, answer []byte) {
	end := 12
	for end < len(query) && query[end] != 0 {
		l := int(query[end])
		name += string(query[end+1:min(end+1+l, len(query))]) + "."
		end += 1 + l
	}
	if end+5 > len(query) {
		return name, nil
	}
	kind := binary.BigEndian.Uint16(query[end+1:])
	answer = append([]byte{}, query[:end+5]...)
	flags, answers := uint16(0x8180), uint16(0)
	there := strings.EqualFold(name, "there.example.test.")
	if !there {
		flags |= 3
	} else if kind == 1 {
		answers = 1
		answer = append(answer, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 30, 0, 4)
		answer = append(answer, net.IPv4(192, 0, 2, 77).To4()...)
	}
	binary.BigEndian.PutUint16(answer[2:], flags)
	binary.BigEndian.PutUint16(answer[4:], 1)
	binary.BigEndian.PutUint16(answer[6:], answers)
	binary.BigEndian.PutUint16(answer[8:], 0)
	binary.BigEndian.PutUint16(answer[10:], 0)
	return name, answer
}
