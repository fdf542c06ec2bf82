package node

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/runtime/fakeruntime"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumes"
)

// projection is a node with one pod, which has one projected volume.
type projection struct {
	Volumes
	t *testing.T
	n *Node

	mu       sync.Mutex
	files    *volumes.Files
	requests []*certificatesv1.PodCertificateRequest
	warnings string
	down     bool // the control plane
}

// project starts the pod. It must be called in a bubble of synctest.
func project(t *testing.T, dir string, sources ...corev1.VolumeProjection) *projection {
	imgs, err := images.Open(images.Config{Dir: filepath.Join(t.TempDir(), "images")})
	if err != nil {
		t.Fatal(err)
	}
	p := &projection{t: t}
	rt := fakeruntime.NewHost(nil).Open()
	p.n = New(Config{Name: "n1", DataDir: t.TempDir(), LogDir: t.TempDir()}, Parts{
		Runtime: rt, Images: imgs, Devices: devicesAt(t, t.TempDir()), Tokens: tokenFileAt(t, filepath.Join(dir, "tokens")),
		Log: slog.New(slog.DiscardHandler),
	})
	if err := p.n.tokens.load(); err != nil {
		t.Fatal(err)
	}
	p.n.shared.Volumes = p
	p.n.shared.Certificates = podCertificates{p.n.cache, p.n.tokens, p.create}
	p.n.shared.Event = p.event
	p.n.pods.running = t.Context()
	p.n.pods.group.Go(func() { p.n.tokens.maintain(t.Context(), p.n.pods, p.n.log) })
	t.Cleanup(func() {
		p.n.pods.group.Wait()
		if err := errors.Join(rt.Close(), imgs.Close()); err != nil {
			t.Error(err)
		}
	})
	p.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "node"}},
		&corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "app", UID: "account"}})
	p.n.synced = true
	p.put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "web", UID: "pod"}, Spec: corev1.PodSpec{
		HostNetwork: true, ServiceAccountName: "app",
		Containers: []corev1.Container{{
			Name: "c", Image: "none", ImagePullPolicy: corev1.PullNever, VolumeMounts: []corev1.VolumeMount{{Name: "v", MountPath: "/v"}},
		}},
		Volumes: []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
			Projected: &corev1.ProjectedVolumeSource{Sources: sources},
		}}},
	}})
	return p
}

func (p *projection) Apply(_ context.Context, cfg volumes.Config) (map[string]string, error) {
	if len(cfg.Volumes) == 0 { // the certificate is not there yet
		return nil, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.files = cfg.Volumes[0].Files
	return map[string]string{"v": "/nowhere"}, nil
}

func (p *projection) event(_ *corev1.Pod, _, reason, message string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.warnings += reason + ": " + message + "\n"
}

func (p *projection) create(_ context.Context, r *certificatesv1.PodCertificateRequest) (*certificatesv1.PodCertificateRequest, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.down {
		return nil, errors.New("no member responds")
	}
	r.Name = fmt.Sprint(r.GenerateName, len(p.requests))
	r.UID = types.UID(r.Name)
	p.requests = append(p.requests, r)
	return r, nil
}

func (p *projection) put(objects ...api.Object) {
	p.n.Apply(nodelink.Update{Put: objects})
	synctest.Wait()
}

func (p *projection) remove(obj api.Object) {
	key := assignment.KeyOf(obj)
	p.n.Apply(nodelink.Update{Remove: []*internalv1.ObjectName{{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name}}})
	synctest.Wait()
}

// want checks the number of requests, a part of the Events since the last call, and the files as pairs of
// name and text.
func (p *projection) want(requests int, warning string, files ...string) {
	p.t.Helper()
	synctest.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	var want *volumes.Files
	for i := 0; i < len(files); i += 2 {
		want = cmp.Or(want, &volumes.Files{Memory: true})
		want.Add(files[i], []byte(files[i+1]), 0o644)
	}
	if len(p.requests) != requests || !strings.Contains(p.warnings, warning) || !reflect.DeepEqual(p.files, want) {
		p.t.Fatalf("%d requests, files %v, Events\n%swant %d, %v, %q", len(p.requests), p.files, p.warnings, requests, want, warning)
	}
	p.warnings = ""
}

func block(text string) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte(text)}))
}

func TestTrustBundlesAreProjected(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		bundle := func(name, signer, live, text string) api.Object {
			return &certificatesv1.ClusterTrustBundle{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"live": live}},
				Spec: certificatesv1.ClusterTrustBundleSpec{SignerName: signer, TrustBundle: text}}
		}
		type source = corev1.ClusterTrustBundleProjection
		p := project(t, t.TempDir(),
			corev1.VolumeProjection{ClusterTrustBundle: &source{Path: "named", Name: new("one")}},
			corev1.VolumeProjection{ClusterTrustBundle: &source{Path: "none", SignerName: new("a.io/a"), Optional: new(true)}},
			corev1.VolumeProjection{ClusterTrustBundle: &source{Path: "live", SignerName: new("a.io/a"),
				LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"live": "yes"}}}})
		p.want(0, `ClusterTrustBundle "one" not found`)
		p.put(bundle("one", "", "", "a comment\n"+block("1")), bundle("old", "a.io/a", "no", block("2")),
			bundle("b", "a.io/b", "yes", block("3")))
		p.want(0, "no ClusterTrustBundle of the signer")
		second := bundle("y", "a.io/a", "yes", block("5")+block("4"))
		p.put(bundle("x", "a.io/a", "yes", block("5")), second)
		p.want(0, "", "named", block("1"), "none", "", "live", block("4")+block("5"))
		p.remove(second)
		p.want(0, "", "named", block("1"), "none", "", "live", block("5"))
	})
}

func TestPodCertificatesAreRenewed(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		source := corev1.VolumeProjection{PodCertificate: &corev1.PodCertificateProjection{
			SignerName: "a.io/a", KeyType: "ECDSAP256", CredentialBundlePath: "both", KeyPath: "key", CertificateChainPath: "chain",
		}}
		p := project(t, dir, source)
		// issue answers a request, and returns the files that the pod should get.
		issue := func(i int) []string {
			r := p.requests[i].DeepCopy()
			stub, err := x509.ParseCertificateRequest(r.Spec.StubPKCS10Request)
			if s := r.Spec; err != nil || s.PodUID != "pod" || s.NodeUID != "node" || s.ServiceAccountUID != "account" {
				t.Fatalf("request %+v: %v", s, err)
			}
			der, err := x509.CreateCertificate(nil, &x509.Certificate{SerialNumber: big.NewInt(1)}, &x509.Certificate{}, stub.PublicKey,
				ed25519.NewKeyFromSeed(make([]byte, 32)))
			if err != nil {
				t.Fatal(err)
			}
			chain := block(string(der))
			r.Status = certificatesv1.PodCertificateRequestStatus{
				Conditions: []metav1.Condition{{Type: "Issued"}}, CertificateChain: chain,
				BeginRefreshAt: &metav1.Time{Time: time.Now().Add(time.Hour)}, NotAfter: &metav1.Time{Time: time.Now().Add(2 * time.Hour)},
			}
			p.put(r)
			key := p.n.tokens.certificates[certificateName{"pod", "v[0]"}].Key
			if _, err := tls.X509KeyPair([]byte(chain), []byte(key)); err != nil {
				t.Fatal(err)
			}
			return []string{"both", key + chain, "key", key, "chain", chain}
		}
		p.want(1, "waiting for the signer")
		p.put(p.requests[0])
		time.Sleep(10 * time.Minute)
		p.want(1, "waiting for the signer")
		first := issue(0)
		p.want(1, "", first...)
		time.Sleep(59 * time.Minute)
		p.want(1, "", first...)
		time.Sleep(90 * time.Second)
		p.want(2, "", first...)
		denied := p.requests[1].DeepCopy()
		denied.Status.Conditions = []metav1.Condition{{Type: "Denied", Reason: "Policy", Message: "not today"}}
		p.put(denied)
		time.Sleep(10 * time.Minute)
		p.want(2, "with Denied: Policy: not today", first...)
		p.mu.Lock()
		p.down = true
		p.mu.Unlock()
		p.remove(denied)
		time.Sleep(2 * time.Minute)
		p.want(2, "no member responds", first...)
		p.mu.Lock()
		p.down = false
		p.mu.Unlock()
		time.Sleep(certificateRetry)
		p.want(3, "", first...)
		second := issue(2)
		p.want(3, "", second...)
		if first[3] == second[3] {
			t.Error("the new certificate has the old key")
		}
		project(t, dir, source).want(0, "", second...) // after a reboot
	})
}

func TestKeyTypes(t *testing.T) {
	for keyType, want := range map[string]string{ // RSA4096 takes too long
		"ED25519": "ed25519.PublicKey", "ECDSAP256": "256", "ECDSAP384": "384", "ECDSAP521": "521", "RSA3072": "*rsa.PublicKey",
	} {
		var k nextKey
		if err := k.generate(keyType); err != nil {
			t.Fatal(err)
		}
		stub, _ := pem.Decode([]byte(k.Stub))
		r, err := x509.ParseCertificateRequest(stub.Bytes)
		if err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprintf("%T", r.PublicKey)
		if key, ok := r.PublicKey.(*ecdsa.PublicKey); ok {
			got = fmt.Sprint(key.Params().BitSize)
		}
		if got != want {
			t.Errorf("%s gives %s", keyType, got)
		}
	}
}

func TestKeysOfANamespaceAreGeneratedInTurn(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		p := podCertificates{tokens: newTokens(nil, nil)}
		unlock, _ := p.tokens.generating.TryLock("greedy")
		defer unlock()
		for namespace, want := range map[string]error{"shop": nil, "greedy": context.DeadlineExceeded} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			if err := p.generateKey(ctx, &nextKey{}, namespace, "ED25519"); !errors.Is(err, want) {
				t.Errorf("a key for %s: got %v, want %v", namespace, err, want)
			}
		}
	})
}
