package cluster_test

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	day  = 24 * time.Hour
	year = 365 * day
)

// unattended is a cluster with one member and one node, and everything in them that has a date.
type unattended struct {
	*bed
	node       *pki.KeyPair
	kubeconfig bootstrap.Admin
	tokens     *authn.Accounts
	account    *corev1.ServiceAccount
}

func newUnattended(t *testing.T) *unattended {
	u := &unattended{bed: newBed(t)}
	token := u.token(node, 0)
	j := newJoiner(token, node, "n1")
	r := must(u.join(token, j))
	u.node = must(pki.SaveKeyPair(t.TempDir(), j.key, r.GetCertificate(), r.GetCa()))
	u.kubeconfig = bootstrap.Admin{
		File: filepath.Join(t.TempDir(), "admin.kubeconfig"), Servers: []bootstrap.Server{{Name: "wherry", URL: "https://c1"}},
	}
	u.tokens = authn.NewAccounts(authn.AccountsConfig{State: u.store, Issuer: "https://issuer", Now: u.clock.Now})
	root := u.api.As(api.User{Name: "root", Groups: []string{pki.MastersGroup}})
	account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "app"}}
	u.account = must(root.Create(t.Context(), account)).(*corev1.ServiceAccount)
	return u
}

func (u *unattended) ok(what string, err error) {
	u.t.Helper()
	if err != nil {
		u.t.Fatalf("on %s: %s: %v", u.clock.Now().Format(time.DateOnly), what, err)
	}
}

// maintain takes one turn of each of the daemons' loops.
func (u *unattended) maintain() {
	ctx, now := u.t.Context(), u.clock.Now()
	hosts, users, trusted, err := u.server.CAs().Authorities(ctx)
	u.ok("read the CAs", err)
	for _, k := range []*pki.KeyPair{u.keys, u.node} {
		u.ok("adopt the CA", k.Adopt(hosts.CAs()))
		if k.RenewIn(now) <= 0 {
			cert, _, err := u.server.RenewFor(ctx, k.Self(), must(k.CSR([]string{k.Self().Name}, nil)))
			u.ok("renew a certificate", err)
			u.ok("install a certificate", k.Replace(cert))
		}
	}
	_, err = u.kubeconfig.Renew(hosts, users, trusted, now)
	u.ok("renew the kubeconfig", err)
	u.ok("maintain the token keys", u.tokens.MaintainKeys(ctx, u.store))
}

// credentials returns the content of the administrator's kubeconfig.
func (u *unattended) credentials() (tls.Certificate, *x509.CertPool) {
	c := must(clientcmd.BuildConfigFromFlags("", u.kubeconfig.File))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(c.CAData)
	return must(tls.X509KeyPair(c.CertData, c.KeyData)), roots
}

// check verifies the certificates as kubectl and extensions do, which enforce all dates.
func (u *unattended) check() {
	now := u.clock.Now()
	admin, roots := u.credentials()
	asClient := x509.VerifyOptions{Roots: roots, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	for _, c := range []*x509.Certificate{u.keys.Leaf(), u.node.Leaf(), admin.Leaf} {
		_, err := c.Verify(asClient)
		u.ok("verify "+c.Subject.CommonName, err)
		_, err = u.verifier.Certificate(c)
		u.ok("authenticate "+c.Subject.CommonName, err)
	}
	proxy, err := u.server.CAs().FrontProxyCertificate()
	u.ok("get the front-proxy certificate", err)
	_, err = must(x509.ParseCertificate(proxy.Certificate[0])).Verify(asClient)
	u.ok("verify the front-proxy certificate", err)
	for name, k := range map[string]*pki.KeyPair{"c1": u.keys, "n1": u.node} {
		_, err = k.Leaf().Verify(x509.VerifyOptions{Roots: roots, CurrentTime: now, DNSName: name})
		u.ok("verify the server "+name, err)
	}
	if left := admin.Leaf.NotAfter.Sub(now); left < 330*day {
		u.t.Fatalf("on %s, a copy of the kubeconfig is valid for only %v", now, left)
	}
	r := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{ExpirationSeconds: new(int64(3600))}}
	u.ok("issue a token", u.tokens.Issue(must(u.store.Snapshot(u.t.Context(), store.At{})), u.account, r))
	_, err = u.tokens.User(u.t.Context(), r.Status.Token)
	u.ok("accept a token", err)
}

// client calls the member with the administrator's kubeconfig.
func (u *unattended) client() client {
	admin, _ := u.credentials()
	return u.withUser(admin.PrivateKey.(crypto.Signer), admin.Leaf.Raw)
}

// grow joins a node with a new token, which must have expired two days later.
func (u *unattended) grow(name string) {
	r, err := u.client().CreateToken(u.t.Context(), &wherryv1.CreateTokenRequest{Role: node})
	u.ok("create a join token", err)
	token := must(pki.ParseToken(r.GetToken()))
	_, err = u.join(token, newJoiner(token, node, name))
	u.ok("join a node", err)
	u.pass(2 * day)
	if _, err = u.join(token, newJoiner(token, node, name+"-late")); err == nil || !strings.Contains(err.Error(), "expired") {
		u.t.Fatalf("a join with an old token: %v", err)
	}
}

// pass moves the clock. Everything must work after one turn of the loops.
func (u *unattended) pass(d time.Duration) {
	u.clock.Add(d)
	u.maintain()
	u.check()
}

// rotate replaces the CA and the token key, with the member's own kubeconfig.
func (u *unattended) rotate() {
	for _, finish := range []bool{false, true} {
		_, err := u.client().RotateCA(u.t.Context(), &wherryv1.RotateCARequest{Finish: finish})
		u.ok("rotate the CA", err)
		u.pass(0)
	}
	_, _, err := u.tokens.RotateKeys(u.t.Context(), u.store)
	u.ok("rotate the token key", err)
}

// TestElevenYears leaves a cluster alone with its first CA, and boots it with a wrong clock once a
// year. Then keys are rotated while the clock is wrong. Backups have the same test in their package.
func TestElevenYears(t *testing.T) {
	u := newUnattended(t)
	jumps := []time.Duration{year, -year, 20 * year, -time.Since(time.Unix(0, 0)), 2 * time.Hour, -2 * time.Hour}
	for n := range 11 {
		for range 21 {
			u.pass(18 * day)
		}
		jump := jumps[n%len(jumps)]
		u.pass(jump)
		u.pass(-jump)
	}
	u.grow("n2")
	for _, jump := range jumps {
		u.pass(jump)
		u.rotate()
		u.pass(-jump)
	}
	u.pass(3 * year) // all machines were off
}

func TestRenewalPreservesTheKubeconfig(t *testing.T) {
	u := newUnattended(t)
	u.pass(0)
	file := u.kubeconfig.File
	edited := strings.Replace(string(must(os.ReadFile(file))), "    cluster: wherry\n", "    cluster: wherry\n    namespace: mine\n", 1)
	u.ok("edit", os.WriteFile(file, []byte(edited), 0o600))
	u.ok("chmod", os.Chmod(file, 0o640))
	u.pass(day)
	if string(must(os.ReadFile(file))) != edited {
		t.Error("the file was rewritten before it was due")
	}
	u.pass(year)
	if !strings.Contains(string(must(os.ReadFile(file))), "namespace: mine") || must(os.Stat(file)).Mode().Perm() != 0o640 {
		t.Error("the renewal lost the namespace or the mode")
	}

	other := must(pki.NewAuthority("other", time.Now()))
	before := string(must(os.ReadFile(file)))
	_, err := u.kubeconfig.Renew(other, other, pki.EncodeCertificate(other.Certificate().Raw), u.clock.Now().Add(year))
	if err == nil || string(must(os.ReadFile(file))) != before {
		t.Errorf("another cluster overwrote the file, or did not report it: %v", err)
	}
}

func TestDamagedKubeconfigIsReplaced(t *testing.T) {
	u := newUnattended(t)
	u.pass(0)
	file := u.kubeconfig.File
	for _, damage := range []string{"", "\x00\x00"} {
		u.ok("damage", os.WriteFile(file, []byte(damage), 0o600))
		u.pass(day)
		if !strings.Contains(string(must(os.ReadFile(file))), "client-key-data") || string(must(os.ReadFile(file+".damaged"))) != damage {
			t.Errorf("a file with the content %q was not set aside and replaced", damage)
		}
	}
}
