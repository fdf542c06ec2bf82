package client

import (
	"context"
	"encoding/base64"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
)

func writeFile(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// kubeconfigText returns a kubeconfig of two members, with the given fields in each cluster and in the user.
func kubeconfigText(cluster, user string) string {
	return fmt.Sprintf(`current-context: here
contexts: [{name: here, context: {cluster: c1, user: me}}]
clusters:
- {name: c1, cluster: {server: "https://192.0.2.1:6443", tls-server-name: kubernetes, %s}}
- {name: c2, cluster: {server: "https://192.0.2.2:6443", tls-server-name: kubernetes, %[1]s}}
users: [{name: me, user: {%s}}]
`, cluster, user)
}

// dialSecond calls Dial in a network in which only the second member of kubeconfigText answers.
func dialSecond(t *testing.T, path string, m *member) wherryv1.ResourcesClient {
	t.Helper()
	conn, err := Dial(path, grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		if address != "192.0.2.2:7443" {
			return nil, fmt.Errorf("no route to %s", address)
		}
		return new(net.Dialer).DialContext(ctx, "tcp", m.address)
	}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return wherryv1.NewResourcesClient(conn)
}

// shown returns the credentials that the member gets, or the error.
func shown(t *testing.T, c wherryv1.ResourcesClient) string {
	answer, err := c.Get(t.Context(), &wherryv1.GetRequest{})
	if err != nil {
		return err.Error()
	}
	return strings.Join(answer.GetWarnings(), ", ")
}

func TestCredentials(t *testing.T) {
	server, alice, dir := newIdentity("kubernetes"), newIdentity("alice"), t.TempDir()
	m := startMember(t, server)
	encode := base64.StdEncoding.EncodeToString
	files := map[string][]byte{"ca": server.certificate, "crt": alice.certificate, "key": alice.key, "token": []byte("a\n")}
	for name, text := range files {
		writeFile(t, filepath.Join(dir, name), string(text))
	}
	ca := "certificate-authority-data: " + encode(server.certificate)
	for _, c := range []struct{ name, cluster, user, want string }{
		{"data", ca, "client-certificate-data: " + encode(alice.certificate) + ", client-key-data: " + encode(alice.key), "alice"},
		{"files", "certificate-authority: ca", "client-certificate: crt, client-key: " + filepath.Join(dir, "key"), "alice"},
		{"token", ca + ", insecure-skip-tls-verify: false", "token: secret, exec: null", "Bearer secret"},
		{"token file", ca, "token: old, tokenFile: token", "Bearer a"},
	} {
		if got := shown(t, dialSecond(t, writeFile(t, filepath.Join(dir, "config"), kubeconfigText(c.cluster, c.user)), m)); got != c.want {
			t.Errorf("%s: the member got %q, want %q", c.name, got, c.want)
		}
	}

	c := dialSecond(t, filepath.Join(dir, "config"), m)
	shown(t, c)
	writeFile(t, filepath.Join(dir, "token"), "b")
	if got := shown(t, c); got != "Bearer b" {
		t.Errorf("after the token file has changed, the member got %q", got)
	}

	foreign := startMember(t, newIdentity("kubernetes"))
	if got := shown(t, dialSecond(t, filepath.Join(dir, "config"), foreign)); foreign.calls.Load() != 0 {
		t.Errorf("a server of another CA got %q", got)
	}
}

func TestDefaultPaths(t *testing.T) {
	server, home := newIdentity("kubernetes"), t.TempDir()
	m := startMember(t, server)
	ca := "certificate-authority: " + writeFile(t, filepath.Join(home, "ca"), string(server.certificate))
	usual := writeFile(t, filepath.Join(home, ".kube", "config"), kubeconfigText(ca, "token: usual"))
	user := writeFile(t, filepath.Join(home, "user"), `{"users": [{"name": "me", "user": {"token": "first"}}]}`)
	t.Setenv("HOME", home)
	for _, c := range []struct{ name, variable, want string }{
		{"home directory", "", "Bearer usual"},
		{"the first file wins", user + "::/missing:" + usual, "Bearer first"},
	} {
		t.Setenv("KUBECONFIG", c.variable)
		if got := shown(t, dialSecond(t, "", m)); got != c.want {
			t.Errorf("%s: the member got %q, want %q", c.name, got, c.want)
		}
	}
	t.Setenv("KUBECONFIG", "/missing")
	if _, err := Dial(""); err == nil || !strings.Contains(err.Error(), "/missing: file does not exist") {
		t.Errorf("$KUBECONFIG names a missing file: got %v", err)
	}
}

func TestBadKubeconfigs(t *testing.T) {
	good := kubeconfigText("", "token: a")
	for _, c := range []struct{ name, text, want string }{
		{"no YAML", "{", "config: yaml: "},
		{"empty", "", `current-context "" names no context`},
		{"unknown cluster", strings.Replace(good, "cluster: c1", "cluster: c9", 1), `there is no cluster "c9"`},
		{"unknown user", strings.Replace(good, "user: me", "user: you", 1), `there is no user "you"`},
		{"no URL", strings.Replace(good, "https://192.0.2.1:6443", "c1", 1), `server "c1" is not an https address`},
		{"login plug-in", kubeconfigText("", "exec: {command: login}"), "exec: unsupported operation; use "},
		{"impersonation", kubeconfigText("", "token: a, as: bob"), "as: unsupported"},
		{"proxy", kubeconfigText("proxy-url: socks5://p", ""), "proxy-url: unsupported"},
		{"no verification", kubeconfigText("insecure-skip-tls-verify: true", ""), "insecure-skip-tls-verify: unsupported"},
		{"bad CA", kubeconfigText("certificate-authority-data: YQ==", ""), "certificate-authority: has no certificate"},
		{"no key", kubeconfigText("", "client-certificate-data: YQ=="), "client-key: is missing"},
	} {
		_, err := Dial(writeFile(t, filepath.Join(t.TempDir(), "config"), c.text))
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
	}
}

func TestServers(t *testing.T) {
	entries := []Cluster{
		{Server: "a1", TLSServerName: "kubernetes", CA: "a"},
		{Server: "a2", TLSServerName: "kubernetes", CA: "a"},
		{Server: "b1", TLSServerName: "kubernetes", CA: "b"},
		{Server: "own1", CA: "a"},
		{Server: "own2", CA: "a"},
	}
	for i, want := range []string{"a1 a2", "a2 a1", "b1", "own1", "own2"} {
		if got := strings.Join(entries[i].Servers(entries), " "); got != want {
			t.Errorf("%s: got %s, want %s", entries[i].Server, got, want)
		}
	}
}

func TestAddresses(t *testing.T) {
	got, err := Addresses([]string{"https://api.wherry.test:6443", "https://[fd00::1]:6443/x", "https://h"})
	if want := []string{"api.wherry.test:7443", "[fd00::1]:7443", "h:7443"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v and %v, want %v", got, err, want)
	}
}
