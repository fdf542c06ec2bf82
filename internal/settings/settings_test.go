package settings

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/testkit/reference"
)

func TestReference(t *testing.T) {
	text := "# Settings of the cluster\n\nThese are the keys of the ConfigMap `kube-system/wherry`. " +
		"[settings.md](../guides/settings.md) shows how to change them.\n\n" + reference.Head("setting", "default", "allowed", "meaning")
	for _, s := range table {
		text += reference.Row("`"+s.name+"`", cmp.Or(s.usual, "none"), s.allowed, s.meaning)
	}
	reference.Page(t, "cluster", text)
}

// TestDocs checks the example of docs/guides/settings.md.
func TestDocs(t *testing.T) {
	text, err := os.ReadFile("../../docs/guides/settings.md")
	if err != nil {
		t.Fatal(err)
	}
	checkExample(t, string(text))
}

func TestExampleOfRegistries(t *testing.T) {
	text, err := os.ReadFile("../../docs/guides/registries.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n## Configure mirrors and connections\n")
	checkExample(t, section)
}

// checkExample checks the first manifest in a page.
func checkExample(t *testing.T, page string) {
	t.Helper()
	_, example, _ := strings.Cut(page, "```yaml\n")
	example, _, _ = strings.Cut(example, "```")
	m := &corev1.ConfigMap{}
	if err := yaml.UnmarshalStrict([]byte(example), m); err != nil {
		t.Fatal(err)
	}
	if errs := Check(m); len(errs) > 0 || len(m.Data) == 0 || m.Name != Key.Name || m.Namespace != Key.Namespace {
		t.Errorf("the example is invalid: %v", errs)
	}
}

// held is a snapshot with only the ConfigMap.
type held struct{ data map[string]string }

func (h held) Lookup(key api.Key) api.Object {
	if h.data == nil || key != Key {
		return nil
	}
	return &corev1.ConfigMap{Data: h.data}
}

func TestRead(t *testing.T) {
	ingress := Ingress{Enabled: true, ACMEWeeklyLimit: 25, CADomains: []string{"home.arpa", "internal", "lan", "local", "home", "test"},
		ACMEServer: "https://acme-v02.api.letsencrypt.org/directory"}
	backup := Backup{"0 3 * * *", "0 5 * * 0", true, 7, 4, 12, 30 * time.Second, 1 << 30}
	const private = "10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,100.64.0.0/10,fc00::/7"
	usual := Settings{50 * time.Second, 300, 300, netip.Addr{}, "nodes", "", "", private, "", "", false, "privileged", ingress, "", backup,
		5 * time.Minute, "", false, "auto", 12500}
	for name, tt := range map[string]struct {
		data map[string]string
		want Settings
	}{
		"no ConfigMap": {nil, usual},
		"empty":        {map[string]string{}, usual},
		"all": {map[string]string{"node-monitor-grace-period": "10s", "default-not-ready-toleration-seconds": "60",
			"default-unreachable-toleration-seconds": "0", "load-balancer": "none", "load-balancer-addresses": "10.0.0.9",
			"external-ips": "10.1.0.0/16", "node-port-addresses": "", "pod-network-clients": "10.2.0.1",
			"default-user-namespaces": "true", "default-pod-security-level": "baseline",
			"ingress": "false", "ingress-trusted-proxies": "10.3.0.1", "ingress-external-names": "true", "ingress-dns-zone": "home.arpa",
			"ingress-certificates": "true", "ingress-ca-domains": "a.test, lan", "ingress-acme-server": "https://ca.test/dir",
			"ingress-acme-email": "ann@example.com", "registries": "a.test: {plain-http: true}"},
			Settings{10 * time.Second, 60, 0, netip.Addr{}, "none", "10.0.0.9", "10.1.0.0/16", "", "10.2.0.1", "", true, "baseline",
				Ingress{false, "10.3.0.1", true, "home.arpa", true, []string{"a.test", "lan"}, "https://ca.test/dir",
					"ann@example.com", "", 25, "", ""}, "a.test: {plain-http: true}", backup, 5 * time.Minute, "", false, "auto", 12500}},
		"from another version": {map[string]string{"node-monitor-grace-period": "1ms", "new": "x", "load-balancer-addresses": "dhcp",
			"default-not-ready-toleration-seconds": "60", "ingress": "no", "ingress-external-names": "yes", "ingress-ca-domains": "*",
			"ingress-dns-zone": "a b", "ingress-acme-server": "ftp://ca", "ingress-acme-ca": "x", "registries": "a.test: {new: 1}"},
			Settings{50 * time.Second, 60, 300, netip.Addr{}, "nodes", "", "", private, "", "", false, "privileged", ingress, "", backup,
				5 * time.Minute, "", false, "auto", 12500}},
	} {
		if got := Read(held{tt.data}); !reflect.DeepEqual(got, tt.want) {
			t.Errorf("%s: %+v, want %+v", name, got, tt.want)
		}
	}
}

func TestCheck(t *testing.T) {
	for name, tt := range map[string]struct{ data, want string }{
		"good": {"node-monitor-grace-period: 5s", ""},
		"no unit": {`node-monitor-grace-period: "10"`,
			`data[node-monitor-grace-period]: Invalid value: "10": must be 5s to 1h, such as "50s"`},
		"too short":      {"node-monitor-grace-period: 4999ms", "must be 5s to 1h"},
		"too long":       {"node-monitor-grace-period: 61m", "must be 5s to 1h"},
		"another choice": {"load-balancer: metallb", `must be nodes or none, such as "nodes"`},
		"a unit": {"default-unreachable-toleration-seconds: 10s",
			`must be 0 to 86400, such as "300"; remove it for the default, 300`},
		"addresses":           {"load-balancer-addresses: '10.0.0.9, 10.0.1.1 - 10.0.1.9,10.1.0.0/24'", ""},
		"no address":          {`load-balancer-addresses: ""`, ""},
		"IPv6":                {"load-balancer-addresses: fd00::100/120", ""},
		"two families":        {"load-balancer-addresses: 255.255.255.254-fd00::1", "must be up to 4096 addresses"},
		"wrong order":         {"load-balancer-addresses: 10.0.0.9-10.0.0.1", "must be up to 4096 addresses"},
		"too many":            {"load-balancer-addresses: 10.0.0.0/8", "must be up to 4096 addresses"},
		"to the end":          {"load-balancer-addresses: 255.255.255.0/24", ""},
		"half a range":        {"load-balancer-addresses: 10.0.0.1-", "must be up to 4096 addresses"},
		"networks":            {"external-ips: '203.0.113.0/24, 2001:db8::/32,10.0.0.9'", ""},
		"no network":          {"pod-network-clients: '10.0.0.0/8,lan'", "must be up to 64 networks"},
		"no prefix length":    {"node-port-addresses: '10.0.0.0/8, 0.0.0.0'", "write 0.0.0.0/0"},
		"none in IPv6":        {"node-port-addresses: '::'", "or ::/0"},
		"all addresses":       {"node-port-addresses: '0.0.0.0/0,::/0'", ""},
		"sysctls":             {"allowed-unsafe-sysctls: 'net.ipv4.ip_forward, kernel.msg*'", ""},
		"the node's sysctl":   {"allowed-unsafe-sysctls: kernel.core_pattern", "must be sysctls of a pod's own namespaces"},
		"ingress":             {`ingress: "false", ingress-dns-zone: home.arpa, ingress-acme-email: Ann@Example.com`, ""},
		"no boolean":          {`ingress: "off"`, "must be true or false"},
		"no zone":             {"ingress-dns-zone: '*.home.arpa'", "must be a domain"},
		"no CA domain":        {"ingress-ca-domains: 'lan,'", "must be domains"},
		"plain ACME":          {"ingress-acme-server: 'http://ca.test'", "must be an https URL"},
		"no email":            {"ingress-acme-email: ann", "must be an email address"},
		"default certificate": {"ingress-default-certificate: certs/wild.example", ""},
		"no namespace":        {"ingress-default-certificate: wild", "must be a TLS Secret as NAMESPACE/NAME"},
		"no PEM":              {"ingress-acme-ca: ca.crt", "must be certificates in PEM"},
		"registries":          {`registries: '{docker.io: {mirrors: ["http://[fd00::1]:50/hub"]}, "a:50": {skip-verify: true}}'`, ""},
		"registry as URL":     {`registries: '{"https://a.test": {}}'`, "https://a.test: name the registry as in an image's name"},
		"mirror as host":      {`registries: '{docker.io: {mirrors: [a.test]}}'`, "docker.io: mirrors[0] must be a URL"},
		"mirror with login":   {`registries: '{docker.io: {mirrors: ["https://u:p@a.test"]}}'`, "without credentials"},
		"registry's CA":       {`registries: '{a.test: {ca: ca.crt}}'`, "a.test: ca contains no PEM certificate"},
		"registry's password": {`registries: '{a.test: {password: x}}'`, `unknown field "password"`},
		"misspelt": {"node-monitor-grace: 10s",
			"data[node-monitor-grace]: Invalid value: \"10s\": no such setting; correct or remove it. The settings are node-monitor-"},
	} {
		m := &corev1.ConfigMap{}
		if err := yaml.Unmarshal([]byte("data: {"+tt.data+"}"), m); err != nil {
			t.Fatal(name, err)
		}
		errs := Check(m)
		if tt.want == "" && len(errs) > 0 || tt.want != "" && (len(errs) != 1 || !strings.Contains(errs[0].Error(), tt.want)) {
			t.Errorf("%s: %v, want %s", name, errs, tt.want)
		}
	}
	if errs := Check(&corev1.ConfigMap{BinaryData: map[string][]byte{"node-monitor-grace-period": nil}}); len(errs) != 1 {
		t.Errorf("binary data: %v", errs)
	}
}

func TestAddresses(t *testing.T) {
	list := Addresses("10.0.0.7, 10.0.1.254-10.0.2.2,10.1.0.16/30,fd01::/127,fd01::ff-fd01::100")
	var got []string
	for a := range list.All() {
		got = append(got, a.String())
		if !list.Contains(a) {
			t.Errorf("does not contain %v", a)
		}
	}
	want := "10.0.0.7 10.0.1.254 10.0.2.1 10.0.2.2 10.1.0.16 10.1.0.17 10.1.0.18 10.1.0.19 fd01::1 fd01::ff fd01::100"
	if strings.Join(got, " ") != want {
		t.Errorf("got %v, want %s", got, want)
	}
	for _, other := range []string{"10.0.0.6", "10.0.0.8", "10.0.2.3", "10.1.0.20", "fd00::1"} {
		if list.Contains(netip.MustParseAddr(other)) {
			t.Errorf("contains %s", other)
		}
	}
}

func TestAPIAddress(t *testing.T) {
	for address, want := range map[string]string{
		"192.168.1.10": "", "fd00::10": "", "192.168.1.241": "must not be in load-balancer-addresses",
		"127.0.0.1": "must be an address", "192.168.1.10/24": "must be an address", "::ffff:192.168.1.10": "must be an address",
	} {
		m := &corev1.ConfigMap{Data: map[string]string{"api-address": address, "load-balancer-addresses": "192.168.1.240/28"}}
		if errs := Check(m); (len(errs) == 0) != (want == "") || !strings.Contains(fmt.Sprint(errs), want) {
			t.Errorf("%s: %v, want %q", address, errs, want)
		}
	}
}
