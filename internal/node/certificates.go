package node

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

// certificateRetry is how often a missing or overdue certificate is looked after, and how long a new
// request may take to arrive in the assignment.
const certificateRetry = time.Minute

// anyBundle stands for all ClusterTrustBundles among the objects that a pod refers to.
var anyBundle = api.Key{Resource: assignment.TrustBundles}

// certificateName identifies a source of a projected volume.
type certificateName struct {
	Pod    string `json:"pod"` // UID
	Source string `json:"source"`
}

// heldCertificate is a pod's key and chain in PEM format, and the request for their successors. Its times
// have no monotonic reading, so that a jump of the clock is noticed.
type heldCertificate struct {
	certificateName
	Key     string    `json:"key,omitempty"`
	Chain   string    `json:"chain,omitempty"`
	Expires time.Time `json:"expires,omitzero"`
	Refresh time.Time `json:"refresh,omitzero"`
	Next    nextKey   `json:"next,omitzero"`
	// checked is when the last attempt to renew began.
	checked time.Time
}

// nextKey is a key that waits for its certificate.
type nextKey struct {
	Key  string `json:"key"`
	Stub string `json:"stub"` // the PKCS #10 request, in PEM format
	// Request and UID identify the PodCertificateRequest, which was created at Asked.
	Request string    `json:"request"`
	UID     types.UID `json:"uid"`
	Asked   time.Time `json:"asked"`
}

// due reports whether the pod's worker should ask for the certificate again.
func (c *heldCertificate) due(now time.Time) bool {
	return !now.Before(c.Refresh) && now.Sub(c.checked).Abs() >= certificateRetry
}

// podCertificates implements podworker.Certificates. The certificates are stored with the tokens.
type podCertificates struct {
	cache  *assignmentCache
	tokens *tokens
	create func(context.Context, *certificatesv1.PodCertificateRequest) (*certificatesv1.PodCertificateRequest, error)
}

func (p podCertificates) Bundle(name string) (*certificatesv1.ClusterTrustBundle, bool) {
	return get[*certificatesv1.ClusterTrustBundle](p.cache, "", name)
}

func (p podCertificates) Bundles(signer string) []*certificatesv1.ClusterTrustBundle {
	return p.cache.bundles(signer)
}

// Certificate never waits for the signer: its answer arrives in the assignment, and wakes the pod's worker.
func (p podCertificates) Certificate(
	ctx context.Context, pod *corev1.Pod, source string, want *corev1.PodCertificateProjection,
) (key, chain string, err error) {
	t := p.tokens
	name := certificateName{string(pod.UID), source}
	t.mu.Lock()
	was := t.certificates[name]
	t.mu.Unlock()
	c := was
	now := t.now().Round(0)
	if now.Before(c.Refresh) {
		return c.Key, c.Chain, nil
	}
	c.certificateName = name
	c.checked = now
	err = p.renew(ctx, &c, pod, want)
	t.mu.Lock()
	t.certificates[name] = c
	t.dirty = t.dirty || c.Next != was.Next
	t.mu.Unlock()
	t.save.Send()
	switch {
	case err == nil || c.Chain == "":
	case now.Sub(c.Refresh) < certificateRetry: // the signer has had no time yet
		err = nil
	default:
		err = fmt.Errorf("the certificate of %s expires at %s: %w",
			source, c.Expires.UTC().Format(time.RFC3339), err)
	}
	return c.Key, c.Chain, err
}

// renew takes the signer's answer, or makes a request if there is none. It returns nil if c has a new
// certificate. A refused request is repeated once the control plane has deleted it.
func (p podCertificates) renew(
	ctx context.Context, c *heldCertificate, pod *corev1.Pod, want *corev1.PodCertificateProjection,
) error {
	r, ok := get[*certificatesv1.PodCertificateRequest](p.cache, pod.Namespace, c.Next.Request)
	ok = ok && r.UID == c.Next.UID
	switch {
	case ok && r.Status.CertificateChain != "":
		s := &r.Status // the API has checked the times, and that the chain is for the key
		c.Key = c.Next.Key
		c.Chain = s.CertificateChain
		c.Expires = s.NotAfter.Time
		c.Refresh = s.BeginRefreshAt.Time
		c.Next = nextKey{}
		return nil
	case ok && len(r.Status.Conditions) > 0:
		answer := r.Status.Conditions[0]
		return fmt.Errorf("the signer %s has answered PodCertificateRequest %q with %s: %s: %s",
			want.SignerName, r.Name, answer.Type, answer.Reason, answer.Message)
	case !ok && c.checked.Sub(c.Next.Asked).Abs() >= certificateRetry:
		if err := p.request(ctx, c, pod, want); err != nil {
			return fmt.Errorf("request a certificate from %s: %w", want.SignerName, err)
		}
	}
	return fmt.Errorf("waiting for the signer %s to answer PodCertificateRequest %q",
		want.SignerName, c.Next.Request)
}

func (p podCertificates) request(
	ctx context.Context, c *heldCertificate, pod *corev1.Pod, want *corev1.PodCertificateProjection,
) error {
	node := p.cache.self()
	account, ok := get[*corev1.ServiceAccount](p.cache, pod.Namespace, pod.Spec.ServiceAccountName)
	if node == nil || !ok {
		return fmt.Errorf("the Node or the service account %q is missing", pod.Spec.ServiceAccountName)
	}
	if c.Next.Key == "" { // further attempts keep the key: an RSA key takes seconds
		if err := p.generateKey(ctx, &c.Next, pod.Namespace, want.KeyType); err != nil {
			return err
		}
	}
	stub, _ := pem.Decode([]byte(c.Next.Stub))
	if stub == nil {
		return errors.New("the stored request is damaged")
	}
	r, err := p.create(ctx, &certificatesv1.PodCertificateRequest{
		ObjectMeta: metav1.ObjectMeta{
			Namespace:    pod.Namespace,
			GenerateName: "req-",
			OwnerReferences: []metav1.OwnerReference{{
				APIVersion: "v1",
				Kind:       "Pod",
				Name:       pod.Name,
				UID:        pod.UID,
			}},
		},
		Spec: certificatesv1.PodCertificateRequestSpec{
			SignerName:                want.SignerName,
			MaxExpirationSeconds:      want.MaxExpirationSeconds,
			UnverifiedUserAnnotations: want.UserAnnotations,
			PodName:                   pod.Name,
			PodUID:                    pod.UID,
			ServiceAccountName:        account.Name,
			ServiceAccountUID:         account.UID,
			NodeName:                  types.NodeName(node.Name),
			NodeUID:                   node.UID,
			StubPKCS10Request:         stub.Bytes,
		},
	})
	if err == nil {
		c.Next.Request = r.Name
		c.Next.UID = r.UID
		c.Next.Asked = p.tokens.now().Round(0)
	}
	return err
}

// generateKey makes one key at a time for each namespace, because no pod's limit covers the processor time.
func (p podCertificates) generateKey(ctx context.Context, k *nextKey, namespace, keyType string) error {
	unlock, err := p.tokens.generating.Lock(ctx, namespace)
	if err != nil {
		return err
	}
	defer unlock()
	return k.generate(keyType)
}

// generate makes a key and its request.
func (k *nextKey) generate(keyType string) (err error) {
	var key crypto.Signer
	curves := map[string]elliptic.Curve{
		"ECDSAP256": elliptic.P256(),
		"ECDSAP384": elliptic.P384(),
		"ECDSAP521": elliptic.P521(),
	}
	switch bits := map[string]int{"RSA3072": 3072, "RSA4096": 4096}[keyType]; {
	case bits > 0:
		key, err = rsa.GenerateKey(rand.Reader, bits)
	case curves[keyType] != nil:
		key, err = ecdsa.GenerateKey(curves[keyType], rand.Reader)
	case keyType == "ED25519":
		_, key, err = ed25519.GenerateKey(rand.Reader)
	default:
		err = fmt.Errorf("this node does not support the keyType %q", keyType)
	}
	if err != nil {
		return err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	stub, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return err
	}
	k.Key = string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	k.Stub = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: stub}))
	return nil
}
