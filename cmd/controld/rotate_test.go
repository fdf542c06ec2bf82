package main

import (
	"fmt"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testkit"
)

// beginRotation takes the first step of a rotation, and returns the administrator's new credentials.
func beginRotation(t *testing.T, rc *rest.Config, at *host) *rest.Config {
	t.Helper()
	key, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	csr, err := pki.NewCSR(key, "", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	begun, err := clusterClient(t, rc, at).RotateCA(t.Context(), &wherryv1.RotateCARequest{Csr: csr})
	if err != nil {
		t.Fatal(err)
	}
	renewed := rest.CopyConfig(rc)
	renewed.CertData, renewed.CAData = pki.EncodeCertificate(begun.GetCertificate()), begun.GetTrusted()
	if renewed.KeyData, err = pki.EncodeKey(key); err != nil {
		t.Fatal(err)
	}
	return renewed
}

// TestRotateCA checks that credentials made with the old CA's key, for example
// from the disk of a removed member, are refused by every controld after the
// rotation, also by a member that was down in the meantime. That member must rejoin
// without help.
func TestRotateCA(t *testing.T) {
	hosts := []*host{newHost(t, "c1"), newHost(t, "c2"), newHost(t, "c3")}
	c1, c3 := hosts[0], hosts[2]
	if out, err := c1.do("init", "--admin-kubeconfig", c1.kubeconfig()); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c1.start()
	rc, _ := admin(t, c1, c1)
	for _, h := range hosts[1:] {
		h.join(clusterClient(t, rc, c1), c1)
		h.start()
	}
	file, _ := saveBackup(t, rc, c1)
	_, stolen := openBackup(t, file)
	// lists lists objects at a host with the administrator's certificate. Without
	// a CA, it does not verify the server.
	lists := func(at *host, cert, key, ca []byte) error {
		c := rest.CopyConfig(rc)
		c.Host = fmt.Sprintf("https://%s:%d", at.addr, at.https)
		c.TLSClientConfig = rest.TLSClientConfig{CertData: cert, KeyData: key, CAData: ca, Insecure: ca == nil}
		core, err := typedcorev1.NewForConfig(c)
		if err != nil {
			t.Fatal(err)
		}
		_, err = core.Namespaces().List(t.Context(), metav1.ListOptions{})
		return err
	}
	forge := func() (cert, key []byte) {
		k, err := pki.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		der, err := stolen.Sign(k.Public(), pki.AdminRequest(), time.Now())
		if err != nil {
			t.Fatal(err)
		}
		if key, err = pki.EncodeKey(k); err != nil {
			t.Fatal(err)
		}
		return pki.EncodeCertificate(der), key
	}
	cert, key := forge()
	if err := lists(c1, cert, key, nil); err != nil {
		t.Fatalf("a certificate signed with the current CA's key was rejected before the rotation: %v", err)
	}

	if err := c3.stop(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	renewed := beginRotation(t, rc, c1)
	if err := lists(c1, renewed.CertData, renewed.KeyData, renewed.CAData); err != nil {
		t.Fatalf("the administrator's new certificate: %v", err)
	}
	done, err := clusterClient(t, renewed, c1).RotateCA(t.Context(), &wherryv1.RotateCARequest{Finish: true})
	if err != nil {
		t.Fatal(err)
	}
	refused := func(h *host, cert, key []byte) error {
		if err := lists(h, cert, key, nil); !apierrors.IsUnauthorized(err) {
			return fmt.Errorf("%s answers with %w", h.name, err)
		}
		return nil
	}
	for _, h := range hosts[:2] {
		testkit.Eventually(t, patience, func() error { return refused(h, cert, key) }) // the change must arrive first
	}
	c3.start()
	cert, key = forge()
	testkit.Eventually(t, patience, func() error { return refused(c3, cert, key) })
	for _, h := range hosts { // the server certificate is from the new CA
		testkit.Eventually(t, patience, func() error { return lists(h, renewed.CertData, renewed.KeyData, done.GetTrusted()) })
	}
	for _, h := range hosts { // every member has its own kubeconfig, which follows the rotation
		testkit.Eventually(t, patience, func() error {
			c, err := clientcmd.BuildConfigFromFlags("", h.kubeconfig())
			if err != nil {
				return err
			}
			return lists(h, c.CertData, c.KeyData, c.CAData)
		})
	}
	renewed.CAData = done.GetTrusted()
	client := clusterClient(t, renewed, c1)
	testkit.Eventually(t, patience, func() error {
		m, err := client.ListMembers(t.Context(), &wherryv1.ListMembersRequest{})
		for _, listed := range m.GetMembers() {
			if !listed.GetVoter() || !listed.GetReachable() {
				err = fmt.Errorf("member %v", listed)
			}
		}
		if err == nil && len(m.GetMembers()) != len(hosts) {
			err = fmt.Errorf("members %v", m)
		}
		return err
	})
	fourth := newHost(t, "c4")
	fourth.join(client, c1)
	fourth.start()
}

// TestPowerCutAfterRotation checks that a member whose certificate is still signed
// by the replaced CA forms a majority with a restarted member. The restarted member
// cannot read its own state until there is a leader.
func TestPowerCutAfterRotation(t *testing.T) {
	hosts := []*host{newHost(t, "c1"), newHost(t, "c2"), newHost(t, "c3")}
	c1, c2, c3 := hosts[0], hosts[1], hosts[2]
	if out, err := c1.do("init", "--admin-kubeconfig", c1.kubeconfig()); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c1.start()
	rc, _ := admin(t, c1, c1)
	for _, h := range hosts[1:] {
		h.join(clusterClient(t, rc, c1), c1)
		h.start()
	}
	testkit.Eventually(t, patience, func() error {
		m, _, err := member.Open(filepath.Join(c1.dir, "data"))
		if err == nil && len(m.Keys) != len(hosts) {
			err = fmt.Errorf("c1 remembers %d members", len(m.Keys))
		}
		return err
	})
	_ = c3.stop(syscall.SIGKILL)
	renewed := beginRotation(t, rc, c1)
	done, err := clusterClient(t, renewed, c1).RotateCA(t.Context(), &wherryv1.RotateCARequest{Finish: true})
	if err != nil {
		t.Fatal(err)
	}
	renewed.CAData = done.GetTrusted()
	core, err := typedcorev1.NewForConfig(renewed)
	if err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, patience, func() error { // c1 has its new certificate
		_, err := core.Namespaces().List(t.Context(), metav1.ListOptions{})
		return err
	})
	_, _ = c2.stop(syscall.SIGKILL), c1.stop(syscall.SIGKILL)
	c3.start()
	c1.start()
	createMap(t.Context(), t, core, "after")
}
