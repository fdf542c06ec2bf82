package cli

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/wherry-project/wherry/internal/testkit"
)

func write(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestNoKubeconfig checks that without a kubeconfig a one-line error says what is
// missing and where to get it, and that no server is contacted.
func TestNoKubeconfig(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("HOME", dir)
	t.Setenv("KUBECONFIG", "")
	if _, _, err := execute("", "cluster", "members"); err == nil || !strings.Contains(err.Error(), "no kubeconfig found: ") {
		t.Errorf("the error is %v", err)
	}
	node := write(t, filepath.Join(dir, "cluster.json"), `{"format":1,"members":["10.0.0.1:7443"],"joined":["c1:7443"]}`)
	for _, tt := range []struct {
		name, named string
		p           places
		want        string
	}{
		{"a node only", "", places{admin: "/no/admin", node: node},
			"this machine is only a node: run wherry on c1, or save the output of `sudo wherry cluster kubeconfig`"},
		{"a member and a node", "", places{admin: "/no/admin", member: node, node: node},
			"controld on this machine writes /no/admin again"},
		{"no part in a cluster", "", places{admin: "/no/admin", node: "/no/node"},
			"neither ~/.kube/config nor /no/admin exists; create a cluster with `sudo wherry cluster create`"},
		{"a wrong $KUBECONFIG", "/no/file", places{admin: "/no/admin", node: "/no/node"}, "$KUBECONFIG names /no/file"},
	} {
		msg := tt.p.whyNone(func(string) string { return tt.named }).Error()
		if !strings.Contains(msg, tt.want) || strings.Contains(msg, "\n") {
			t.Errorf("%s: the error is %q, want one line with %q", tt.name, msg, tt.want)
		}
	}
}

// TestServers checks that all URLs of the same cluster are found, and no URL of another cluster.
func TestServers(t *testing.T) {
	dir := t.TempDir()
	p := places{admin: "/etc/admin", member: write(t, filepath.Join(dir, "member.json"), `{"members":["10.0.0.1:7443","10.0.0.2:7443"]}`)}
	raw := clientcmdapi.Config{Clusters: map[string]*clientcmdapi.Cluster{
		"wherry": {Server: "https://127.0.0.1:6443", TLSServerName: "kubernetes", CertificateAuthorityData: []byte("a"),
			LocationOfOrigin: p.admin},
		"wherry-c1": {Server: "https://10.0.0.1:6443", TLSServerName: "kubernetes", CertificateAuthorityData: []byte("a"),
			LocationOfOrigin: p.admin},
		"other":   {Server: "https://192.0.2.1:6443", TLSServerName: "kubernetes", CertificateAuthorityData: []byte("b")},
		"foreign": {Server: "https://api.example:443", CertificateAuthorityData: []byte("a")},
	}}
	for host, want := range map[string][]string{
		"https://127.0.0.1:6443":  {"https://127.0.0.1:6443", "https://10.0.0.1:6443", "https://10.0.0.2:6443"},
		"https://192.0.2.1:6443":  {"https://192.0.2.1:6443"},
		"https://api.example:443": {"https://api.example:443"},
		"https://elsewhere:6443":  {"https://elsewhere:6443"}, // given by --server
	} {
		if got := p.servers(host, raw); !slices.Equal(got, want) {
			t.Errorf("to %s lead %s, want %s", host, got, want)
		}
	}
}

// TestKubeconfigForOthers checks that the exported kubeconfig has a context for each
// controld and works unmodified.
func TestKubeconfigForOthers(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	_, address, kubeconfig := serve(t)
	out, _, err := execute("", "cluster", "kubeconfig", "--kubeconfig", kubeconfig, "--grpc-address", address)
	if err != nil {
		t.Fatal(err)
	}
	c, err := clientcmd.Load([]byte(out))
	if err != nil {
		t.Fatal(err)
	}
	if c.CurrentContext != "wherry-c1" || len(c.Contexts) != 2 || c.Clusters["wherry-c2"].Server != "https://10.0.0.2:6443" ||
		c.Clusters["wherry-c2"].TLSServerName != "kubernetes" {
		t.Errorf("the kubeconfig is\n%s", out)
	}
	r, err := clientcmd.RESTConfigFromKubeConfig([]byte(out))
	if err != nil || r.Host != "https://10.0.0.1:6443" || len(r.CertData) == 0 || len(r.KeyData) == 0 || len(r.CAData) == 0 {
		t.Errorf("%v: it leads to %+v", err, r)
	}
}

func TestAnswering(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dead := "https://" + testkit.Refusing(t)
	alive := "https://" + l.Addr().String()
	if got := answering([]string{dead, alive}); got != alive {
		t.Errorf("%s answers, not %s", alive, got)
	}
	if got := answering([]string{dead, "https://" + testkit.Refusing(t)}); got != dead {
		t.Errorf("no server responds: got %s, want the first one", got)
	}
}
