package cli

import (
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/pki"
)

// testConsole returns a console that reads stdin, and the buffer with all its output.
func testConsole(stdin string) (*console, *strings.Builder) {
	var out strings.Builder
	return newConsole(genericiooptions.IOStreams{In: strings.NewReader(stdin), Out: &out, ErrOut: &out}), &out
}

// checkError fails the test unless err contains want, or is nil for an empty want.
func checkError(t *testing.T, err error, want string) {
	t.Helper()
	if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
		t.Fatalf("the error is %v, want %q", err, want)
	}
}

func checkEqual(t *testing.T, what string, got, want any) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func TestKubeconfigFor(t *testing.T) {
	follower := &wherryv1.Member{Name: "c1", Address: "10.0.0.1:7443", Reachable: true}
	leader := &wherryv1.Member{Name: "c2", Address: "[fd00::2]:7443", Reachable: true, Leader: true}
	lost := &wherryv1.Member{Name: "c3", Address: "10.0.0.3:7443", Leader: true}
	for _, tt := range []struct {
		name, host, shared string
		members            []*wherryv1.Member
		server, err        string // of the current context
	}{
		{name: "the leader", members: []*wherryv1.Member{follower, leader}, server: "https://[fd00::2]:6443"},
		{name: "not a lost leader", members: []*wherryv1.Member{lost, follower}, server: "https://10.0.0.1:6443"},
		{name: "the shared address", shared: "10.0.0.250", members: []*wherryv1.Member{leader},
			server: "https://10.0.0.250:6443"},
		{name: "the default port", host: "https://api", members: []*wherryv1.Member{follower},
			server: "https://10.0.0.1:443"},
		{name: "no reachable member", members: []*wherryv1.Member{lost}, err: "no member is reachable"},
		{name: "an invalid address", members: []*wherryv1.Member{{Name: "c4"}}, err: "address of member c4"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			config := &rest.Config{Host: "https://127.0.0.1:6443"}
			if tt.host != "" {
				config.Host = tt.host
			}
			config.CAData = []byte("ca")
			got, err := kubeconfigFor(config, "alice", tt.members, tt.shared)
			checkError(t, err, tt.err)
			if err != nil {
				return
			}
			current := got.Contexts[got.CurrentContext]
			checkEqual(t, "user", current.AuthInfo, "alice")
			checkEqual(t, "cluster", got.Clusters[current.Cluster], &clientcmdapi.Cluster{
				Server:                   tt.server,
				TLSServerName:            memberTLSName,
				CertificateAuthorityData: []byte("ca"),
			})
			for _, m := range tt.members {
				if got.Contexts["wherry-"+m.GetName()] == nil {
					t.Errorf("member %s has no context", m.GetName())
				}
			}
		})
	}
}

// credentialsIn returns the CAs, certificates and keys in the files, by file and entry. For a reference to
// another file, it has that file's name.
func credentialsIn(t *testing.T, files ...string) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, file := range files {
		config, err := clientcmd.LoadFromFile(file)
		checkError(t, err, "")
		prefix := filepath.Base(file) + " "
		for name, c := range config.Clusters {
			all[prefix+"cluster "+name] = c.Server + " " + c.CertificateAuthority + string(c.CertificateAuthorityData)
		}
		for name, u := range config.AuthInfos {
			all[prefix+"user "+name] = u.ClientKey + string(u.ClientKeyData) + " " + u.ClientCertificate + string(u.ClientCertificateData)
		}
	}
	return all
}

// TestRenewKubeconfig checks that a rotation of the CA overwrites the credentials of the selected cluster and
// user in the file that has them, and nothing else.
func TestRenewKubeconfig(t *testing.T) {
	// In base64, b2xk is "old", d29yaw== is "work", and a2V5 is "key".
	const first = `
current-context: c1
contexts:
- {name: c1, context: {cluster: c1, user: admin}}
- {name: work, context: {cluster: work, user: me}}
- {name: files, context: {cluster: files, user: files}}
- {name: broken, context: {cluster: none, user: admin}}
clusters:
- {name: c1, cluster: {server: c1, certificate-authority-data: b2xk}}
- {name: work, cluster: {server: work, certificate-authority-data: d29yaw==}}
- {name: files, cluster: {server: files, certificate-authority: /ca.crt}}
- {name: public, cluster: {server: public}}
users:
- {name: me, user: {client-certificate-data: d29yaw==, client-key-data: a2V5}}
- {name: files, user: {client-certificate: /user.crt, client-key: /user.key}}
`
	const second = `
clusters:
- {name: c2, cluster: {server: c2, certificate-authority-data: b2xk}}
users:
- {name: admin, user: {client-certificate-data: b2xk, client-key-data: a2V5}}
`
	key, mine := newCredentials(t)
	_, forAnotherKey := newCredentials(t)
	renewed := string(key) + " " + string(pki.EncodeCertificate([]byte(mine)))
	for _, tt := range []struct {
		name, context, user, certificate string
		changed                          map[string]string
		err                              string
	}{
		{name: "all entries of the cluster, in both files", certificate: mine, changed: map[string]string{
			"first cluster c1":  "c1 new",
			"second cluster c2": "c2 new",
			"second user admin": renewed,
		}},
		{name: "no new certificate", changed: map[string]string{
			"first cluster c1":  "c1 new",
			"second cluster c2": "c2 new",
		}},
		{name: "--context", context: "work", certificate: mine, changed: map[string]string{
			"first cluster work": "work new",
			"first user me":      renewed,
		}},
		{name: "--user", context: "work", user: "admin", certificate: mine, changed: map[string]string{
			"first cluster work": "work new",
			"second user admin":  renewed,
		}},
		{name: "data replace references to files", context: "files", certificate: mine, changed: map[string]string{
			"first cluster files": "files new",
			"first user files":    renewed,
		}},
		{name: "an older controld has ignored the new key", certificate: forAnotherKey, err: "upgrade the cluster"},
		{name: "an unknown context", context: "none", certificate: mine, err: `no context "none"`},
		{name: "an unknown cluster", context: "broken", certificate: mine, err: "names a cluster or user"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			files := []string{write(t, filepath.Join(dir, "first"), first), write(t, filepath.Join(dir, "second"), second)}
			t.Setenv("HOME", dir)
			t.Setenv("KUBECONFIG", strings.Join(files, string(filepath.ListSeparator)))
			want := credentialsIn(t, files...)
			maps.Copy(want, tt.changed)
			flags := genericclioptions.NewConfigFlags(false)
			flags.Context = &tt.context
			flags.AuthInfoName = &tt.user
			c := &clusterCommands{clusterService{session: &session{flags: flags}}}
			_, err := c.renewKubeconfig(&wherryv1.RotateCAResponse{
				Trusted:     []byte("new"),
				Certificate: []byte(tt.certificate),
			}, key)
			checkError(t, err, tt.err)
			checkEqual(t, "credentials", credentialsIn(t, files...), want)
		})
	}
}

// newCredentials returns a key (PEM) and its certificate (DER).
func newCredentials(t *testing.T) (key []byte, certificate string) {
	t.Helper()
	key, csr, err := newKeyAndCSR()
	if err != nil {
		t.Fatal(err)
	}
	answer, err := new(server).RotateCA(t.Context(), &wherryv1.RotateCARequest{Csr: csr})
	if err != nil {
		t.Fatal(err)
	}
	return key, string(answer.GetCertificate())
}
