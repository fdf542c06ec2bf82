package main

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testbed"
)

// hostDir has the benchmark's files on the disk of a testbed's host.
const hostDir = "/var/lib/wherry/bench"

// backendPort is the port of the backend behind all proxies.
const backendPort = 8080

// ingressBed is a cluster whose node has ingressd, its peers and their backend. The peers and the backend are programs of this
// machine, which run in the network namespaces of sleeping pods.
type ingressBed struct {
	*bed
	keys    *hostKeys // nil for plain HTTP
	routes  bool      // HTTPRoutes in place of Ingresses, and no peers
	proxies []*proxy  // ingressd is the first
	backend *process
	peers   sync.WaitGroup
}

func hostName(i int) string { return fmt.Sprintf("h%d.bench.test", i) }

func (d *ingressBed) scheme() string {
	if d.keys != nil {
		return "https"
	}
	return "http"
}

// close removes the testbed, which ends the peers.
func (d *ingressBed) close(ctx context.Context) (err error) {
	if d.backend != nil {
		err = d.backend.kill()
	}
	if err = errors.Join(err, d.bed.close(ctx)); err == nil {
		d.peers.Wait()
	}
	return err
}

// start returns when every proxy has served every host, and the control plane is idle.
func (d *ingressBed) start(ctx context.Context, b *bench) error {
	w, err := d.watchPods(ctx)
	if err != nil {
		return err
	}
	defer w.stop()
	backend, err := d.startBackend(ctx, w, b.procs)
	if err != nil {
		return err
	}
	if err := d.startIngressd(ctx); err != nil {
		return err
	}
	if !d.routes {
		if err := d.startPeers(ctx, w, backend, b.traefik); err != nil {
			return err
		}
	}
	for _, p := range d.proxies {
		if err := each(ctx, ingressHosts, func(i int) error {
			return d.awaitResponse(ctx, d.scheme(), hostName(i), p.port, 500*time.Millisecond)
		}); err != nil {
			output, _ := d.ReadFile("n1", hostDir+"/"+p.name+".out") // only peers have one
			return fmt.Errorf("wait for %s: %w\n%s", p.name, err, output)
		}
		if err := d.findProcesses(ctx, p); err != nil {
			return err
		}
	}
	script := fmt.Appendf(nil, wrkScript, backend.Status.HostIP, ingressHosts)
	return errors.Join(d.WriteFile(testbed.Client, hostDir+"/hosts.lua", script, 0o644), d.awaitIdle(ctx))
}

// startSleeper starts a pod that has its name as the label "app".
func (d *ingressBed) startSleeper(ctx context.Context, w *podWatch, name string) (*corev1.Pod, error) {
	pod := sleepingPod(name, "n1")
	pod.Labels = map[string]string{"app": name}
	if _, err := w.startPod(ctx, pod, nil); err != nil {
		return nil, err
	}
	return d.kube.CoreV1().Pods(podNamespace).Get(ctx, name, metav1.GetOptions{})
}

// podNetwork returns the path of a pod's network namespace on its node.
func podNetwork(pod *corev1.Pod) string { return "/run/wherry/netns/" + string(pod.UID) }

// startBackend starts an nginx that has a file for each size of response. It runs outside the node's cgroup, so that the weights
// within that cgroup favour no proxy.
func (d *ingressBed) startBackend(ctx context.Context, w *podWatch, procs *spawner) (*corev1.Pod, error) {
	pod, err := d.startSleeper(ctx, w, "backend")
	if err != nil {
		return nil, err
	}
	node, err := d.Pid(ctx, "n1")
	if err != nil {
		return nil, err
	}
	for name, data := range map[string][]byte{
		"nginx.conf":              fmt.Appendf(nil, backendConfig, backendPort),
		fmt.Sprint(smallResponse): make([]byte, smallResponse), fmt.Sprint(largeResponse): make([]byte, largeResponse),
	} {
		if err := os.WriteFile(filepath.Join(d.dir, name), data, 0o644); err != nil {
			return nil, err
		}
	}
	cmd := exec.Command("nsenter", append([]string{fmt.Sprintf("--net=/proc/%d/root%s", node, podNetwork(pod))}, nginxCommand(d.dir)...)...)
	cmd.Stderr = os.Stderr
	d.backend, err = procs.start(cmd)
	return pod, err
}

// startIngressd creates the Ingresses or HTTPRoutes, and waits until the cluster has made ingressd's pod.
func (d *ingressBed) startIngressd(ctx context.Context) (err error) {
	if d.routes {
		err = d.createGateway(ctx)
	} else {
		changing := newIngress("changing", "old.bench.test", "s0")
		_, err = d.kube.NetworkingV1().Ingresses(podNamespace).Create(ctx, changing, metav1.CreateOptions{})
	}
	if err != nil {
		return err
	}
	if err := each(ctx, ingressHosts, func(i int) error { return d.createHost(ctx, i) }); err != nil {
		return err
	}
	p := &proxy{name: routing.Name, port: map[string]int{"http": 80, "https": 443}[d.scheme()], bed: d}
	d.proxies = append(d.proxies, p)
	return until(ctx, func() (bool, error) {
		pods, err := d.kube.CoreV1().Pods(routing.Namespace).List(ctx, metav1.ListOptions{})
		if err == nil && len(pods.Items) > 0 {
			p.pod = &pods.Items[0]
		}
		return p.pod != nil, err
	})
}

// createHost creates a host's Service, Secret, and Ingress or HTTPRoute.
func (d *ingressBed) createHost(ctx context.Context, i int) error {
	service := newService(fmt.Sprint("s", i), "backend", 80)
	if _, err := d.kube.CoreV1().Services(podNamespace).Create(ctx, service, metav1.CreateOptions{}); err != nil {
		return err
	}
	if d.routes {
		return d.createRoute(ctx, service.Name, hostName(i), service.Name)
	}
	ingress := newIngress(service.Name, hostName(i), service.Name)
	if d.keys != nil {
		ingress.Spec.TLS = []networkingv1.IngressTLS{{Hosts: []string{hostName(i)}, SecretName: service.Name}}
		if _, err := d.kube.CoreV1().Secrets(podNamespace).Create(ctx, &corev1.Secret{
			ObjectMeta: service.ObjectMeta, Type: corev1.SecretTypeTLS,
			Data: map[string][]byte{corev1.TLSCertKey: d.keys.chains[i], corev1.TLSPrivateKeyKey: d.keys.key},
		}, metav1.CreateOptions{}); err != nil {
			return err
		}
	}
	_, err := d.kube.NetworkingV1().Ingresses(podNamespace).Create(ctx, ingress, metav1.CreateOptions{})
	return err
}

func newService(name, app string, port int) *corev1.Service {
	return &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.ServiceSpec{
		Selector: map[string]string{"app": app}, Ports: []corev1.ServicePort{{Port: int32(port), TargetPort: intstr.FromInt32(backendPort)}},
	}}
}

func newIngress(name, host, service string) *networkingv1.Ingress {
	path := networkingv1.HTTPIngressPath{Path: "/", PathType: new(networkingv1.PathTypePrefix), Backend: networkingv1.IngressBackend{
		Service: &networkingv1.IngressServiceBackend{Name: service, Port: networkingv1.ServiceBackendPort{Number: 80}},
	}}
	rule := networkingv1.IngressRule{Host: host}
	rule.HTTP = &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{path}}
	return &networkingv1.Ingress{
		ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: networkingv1.IngressSpec{Rules: []networkingv1.IngressRule{rule}},
	}
}

// hostKeys has a certificate for each host, in PEM. All have the same key, because making RSA keys is slow; no proxy notices that.
type hostKeys struct {
	key    []byte
	chains [ingressHosts][]byte
	roots  *x509.CertPool
}

func newHostKeys() (*hostKeys, error) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return nil, err
	}
	issuer := &x509.Certificate{
		Subject: pkix.Name{CommonName: "bench"}, NotAfter: time.Now().AddDate(0, 3, 0), IsCA: true, BasicConstraintsValid: true,
	}
	sign := func(c *x509.Certificate) ([]byte, error) {
		der, err := x509.CreateCertificate(rand.Reader, c, issuer, key.Public(), key)
		return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), err
	}
	root, err := sign(issuer)
	if err != nil {
		return nil, err
	}
	k := &hostKeys{key: pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})}
	k.roots = x509.NewCertPool()
	k.roots.AppendCertsFromPEM(root)
	for i := range k.chains {
		leaf, err := sign(&x509.Certificate{DNSNames: []string{hostName(i)}, NotAfter: issuer.NotAfter})
		if err != nil {
			return nil, err
		}
		k.chains[i] = append(leaf, root...)
	}
	return k, nil
}
