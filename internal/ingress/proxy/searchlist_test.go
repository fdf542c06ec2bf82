package proxy

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSearchListLeadsToNoTenantsHost(t *testing.T) {
	conf := filepath.Join(t.TempDir(), "resolv.conf")
	check(t, os.WriteFile(conf, []byte("search cluster.local Home.arpa\noptions ndots:5\n"), 0o600))
	for _, tt := range []struct{ name, host, zone, want string }{
		{"a Service", "sso.auth.svc", "home.arpa", "sso.auth.svc.cluster.local.:80"},
		{"a missing Service", "gone.auth.svc", "home.arpa", "gone.auth.svc.cluster.local.:80 gone.auth.svc.:80"},
		{"a Service's full name", "sso.auth.svc.cluster.local", "home.arpa",
			"sso.auth.svc.cluster.local.cluster.local.:80 sso.auth.svc.cluster.local.:80"},
		{"a public name", "example.com", "home.arpa", "example.com.cluster.local.:80 example.com.:80"},
		{"a name in the zone", "sso.home.arpa", "home.arpa", "sso.home.arpa.cluster.local.:80 sso.home.arpa.:80"},
		{"an absolute name", "example.com.", "home.arpa", "example.com.:80"},
		{"a short name", "sso", "home.arpa", "sso.cluster.local.:80 sso.:80"},
		{"an address", "192.0.2.1", "home.arpa", "192.0.2.1:80"},
		{"a zone of its own", "example.com", "apps.home.arpa", "example.com:80"},
		{"no zone", "example.com", "", "example.com:80"},
	} {
		var tried []string
		dial := func(to string) (net.Conn, error) {
			tried = append(tried, to)
			if to != "sso.auth.svc.cluster.local.:80" {
				return nil, &net.OpError{Err: &net.DNSError{IsNotFound: true}}
			}
			return &net.TCPConn{}, nil
		}
		_, _ = dialWithSafeSearch(tt.host+":80", tt.zone, conf, dial) // only the attempts count
		equal(t, tt.name, strings.Join(tried, " "), tt.want)
	}
}

func TestNamespaceCapturesNoOutsideName(t *testing.T) {
	conf := filepath.Join(t.TempDir(), "resolv.conf")
	const text = "search kube-system.svc.cluster.local svc.cluster.local cluster.local lan\noptions ndots:5\n"
	check(t, os.WriteFile(conf, []byte(text), 0o600))
	for host, want := range map[string]string{
		"auth.example.dev": "auth.example.dev.cluster.local. auth.example.dev.lan. auth.example.dev.",
		"sso.auth.svc":     "sso.auth.svc.cluster.local. sso.auth.svc.lan. sso.auth.svc.",
		"sso.auth":         "sso.auth",
		"nas":              "nas.cluster.local. nas.lan. nas.",
	} {
		equal(t, host, strings.Join(namesToTry(host, "", conf), " "), want)
	}
}
