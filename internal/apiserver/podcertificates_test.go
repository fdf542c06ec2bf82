package apiserver_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"strings"
	"testing"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

type podRequest = certificatesv1.PodCertificateRequest

// selfSigned returns the certificate of a CA for a key.
func selfSigned(t *testing.T, key ed25519.PrivateKey, from time.Time, lasts time.Duration) string {
	t.Helper()
	c := &x509.Certificate{NotBefore: from, NotAfter: from.Add(lasts), IsCA: true, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

// trustJane lets jane write bundles and answers, and gives her verbs for the signer example.com/mine.
func (c *cluster) trustJane(verbs string) {
	c.must(c.create("clusterroles.rbac.authorization.k8s.io", "", `{metadata: {name: signer}, rules: [
		{apiGroups: [certificates.k8s.io], resources: [clustertrustbundles, podcertificaterequests/status], verbs: [create, update]},
		{apiGroups: [certificates.k8s.io], resources: [signers], resourceNames: [example.com/mine], verbs: [`+verbs+`]}]}`))
	c.must(c.create("clusterrolebindings.rbac.authorization.k8s.io", "", `{metadata: {name: signer},
		roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: signer},
		subjects: [{kind: User, apiGroup: rbac.authorization.k8s.io, name: jane}]}`))
}

func TestBundlesOfSignersNeedAttest(t *testing.T) {
	c, ctx := local(t), t.Context()
	c.trustJane("attest")
	anchor := selfSigned(t, ed25519.NewKeyFromSeed(make([]byte, 32)), time.Now(), time.Hour)
	create := func(u api.User, name, signer string) (api.Object, error) {
		return c.api.As(u).Create(ctx, &certificatesv1.ClusterTrustBundle{ObjectMeta: metav1.ObjectMeta{Name: name},
			Spec: certificatesv1.ClusterTrustBundleSpec{SignerName: signer, TrustBundle: anchor}})
	}
	_, err := create(jane, "example.com:mine:a", "example.com/mine")
	wants(t, err, nil, "")
	_, err = create(jane, "example.com:other:a", "example.com/other")
	wants(t, err, apierr.ErrForbidden, "")
	other, err := create(admin, "example.com:other:a", "example.com/other")
	if err != nil {
		t.Fatal(err)
	}
	other = other.DeepCopyObject().(api.Object)
	other.SetLabels(map[string]string{"live": "true"})
	_, err = c.api.As(jane).Update(ctx, other)
	wants(t, err, apierr.ErrForbidden, "")
}

// TestPodCertificateRequests checks what a node may ask for, and what a signer may answer.
func TestPodCertificateRequests(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c, ctx := local(t), t.Context()
		c.trustJane("sign")
		self, err := c.api.As(node("n1")).RegisterNode(ctx, wanted("n1", nil))
		if err != nil {
			t.Fatal(err)
		}
		account := c.must(c.create("serviceaccounts", "demo", `{metadata: {name: app}}`))
		powerful := c.must(c.create("serviceaccounts", "demo", `{metadata: {name: powerful}}`))
		const spec = `spec: {serviceAccountName: app, containers: [{name: a, image: a}], volumes: [{name: v, projected: {sources: [
			{podCertificate: {signerName: example.com/mine, keyType: ED25519, keyPath: a}},
			{podCertificate: {signerName: example.com/other, keyType: ED25519, keyPath: b}}]}}]}}`
		near, far := c.boundPod(`{metadata: {name: near}, `+spec, "n1"), c.boundPod(`{metadata: {name: far}, `+spec, "n2")
		key := ed25519.NewKeyFromSeed(make([]byte, 32))
		stub, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
		if err != nil {
			t.Fatal(err)
		}
		ask := func(change func(*podRequest)) (*podRequest, error) {
			r := &podRequest{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", GenerateName: "req-",
				OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: "near", UID: near.UID}},
			}, Spec: certificatesv1.PodCertificateRequestSpec{
				SignerName: "example.com/mine", PodName: "near", PodUID: near.UID, NodeName: "n1", NodeUID: self.GetUID(),
				ServiceAccountName: "app", ServiceAccountUID: account.GetUID(), StubPKCS10Request: stub,
			}}
			change(r)
			obj, err := c.api.As(node("n1")).Create(ctx, r)
			r, _ = obj.(*podRequest)
			return r, err
		}
		for name, change := range map[string]func(*podRequest){
			"another node":  func(r *podRequest) { r.Spec.NodeName = "n2" },
			"a former node": func(r *podRequest) { r.Spec.NodeUID = "x" },
			"a foreign pod": func(r *podRequest) { r.Spec.PodName, r.Spec.PodUID, r.OwnerReferences = "far", far.UID, nil },
			"a former pod":  func(r *podRequest) { r.Spec.PodUID, r.OwnerReferences = "x", nil },
			"another account": func(r *podRequest) {
				r.Spec.ServiceAccountName, r.Spec.ServiceAccountUID = "powerful", powerful.GetUID()
			},
			"an account's ID": func(r *podRequest) { r.Spec.ServiceAccountUID = powerful.GetUID() },
			"another signer":  func(r *podRequest) { r.Spec.SignerName = "example.com/third" },
			"a blocked owner": func(r *podRequest) { r.OwnerReferences[0].BlockOwnerDeletion = new(true) },
		} {
			if _, err := ask(change); apierr.KindOf(err) != apierr.ErrForbidden {
				t.Errorf("a request for %s: %v", name, err)
			}
		}
		mine, err := ask(func(*podRequest) {})
		other, err2 := ask(func(r *podRequest) { r.Spec.SignerName = "example.com/other" })
		if err != nil || err2 != nil {
			t.Fatal(err, err2)
		}
		answer := func(r *podRequest, key ed25519.PrivateKey, begins, refresh, lasts time.Duration) (*podRequest, error) {
			r, from := r.DeepCopy(), time.Now().Add(begins).Truncate(time.Second)
			r.Status = certificatesv1.PodCertificateRequestStatus{
				Conditions:       []metav1.Condition{{Type: "Issued", Status: "True", Reason: "Test", LastTransitionTime: metav1.Now()}},
				CertificateChain: selfSigned(t, key, from, lasts), NotBefore: &metav1.Time{Time: from},
				BeginRefreshAt: &metav1.Time{Time: from.Add(refresh)}, NotAfter: &metav1.Time{Time: from.Add(lasts)},
			}
			obj, err := c.api.As(jane).UpdateSubresource(ctx, r, "status")
			r, _ = obj.(*podRequest)
			return r, err
		}
		refused := func(err, kind error, text string) {
			t.Helper()
			if apierr.KindOf(err) != kind || !strings.Contains(err.Error(), text) {
				t.Errorf("answered %v, want %v with %q", err, kind, text)
			}
		}
		const hour = time.Hour
		for _, tt := range []struct {
			key                    ed25519.PrivateKey
			begins, refresh, lasts time.Duration
			text                   string
		}{
			{ed25519.NewKeyFromSeed(stub[:32]), 0, hour / 2, hour, "is not for the key"},
			{key, -hour / 10, hour / 2, hour, "status.notBefore"},
			{key, 0, hour / 10, hour, "status.beginRefreshAt"},
			{key, 0, hour, hour, "status.beginRefreshAt"},
			{key, 0, hour / 4, hour / 2, "lasts 30m"},
			{key, 0, hour, 25 * hour, "lasts 25h"},
		} {
			_, err := answer(mine, tt.key, tt.begins, tt.refresh, tt.lasts)
			refused(err, apierr.ErrInvalid, tt.text)
		}
		_, err = answer(other, key, 0, hour/2, hour)
		refused(err, apierr.ErrForbidden, "lacks the verb sign")
		if mine, err = answer(mine, key, 0, hour/2, hour); err != nil {
			t.Fatal(err)
		}
		_, err = answer(mine, key, 0, hour, 2*hour)
		refused(err, apierr.ErrInvalid, "immutable")
	})
}
