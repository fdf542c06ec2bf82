package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testbed"
)

const (
	podsPerNode = 30
	// replicas is the size of each Deployment.
	replicas   = 3000
	scaleSpace = "scale"
	// longest bounds the wait for one step of a measurement.
	longest = 30 * time.Minute
	// podRange has a range of 256 addresses for each of 8,192 nodes.
	podRange = "10.64.0.0/11"
)

// scaled is what a cluster of one size needs.
type scaled struct {
	nodes, pods       int
	joined, ran, roll time.Duration
	resident          int64   // of controld, in bytes
	stored            int64   // size of all nodes and pods as protobuf
	cpu               float64 // controld's share of a processor while nothing changes
	calls             samples // durations of API calls during the roll
	status            samples // durations of `wherry status`
}

// scale measures the control plane with simulated nodes.
func (b *bench) scale(ctx context.Context) error {
	t := &table{
		title: "Simulated nodes",
		about: fmt.Sprintf("One controld, and nodes that keep real sessions but start no containers, with %d pods each, "+
			"in Deployments of up to %d replicas, one of which is rolled. "+
			"The simulated nodes and the clients use the same processors. Memory is the PSS of controld; "+
			"beside it, the size of all nodes and pods as protobuf.", podsPerNode, replicas),
		head: []string{"nodes", "pods", "all nodes Ready", "all pods Running", "roll", "API calls during the roll: p50, p99",
			"memory", "objects alone", "processor, idle", "`wherry status`", "goal"},
	}
	var all []scaled
	for _, n := range b.nodes {
		s, err := b.scaleTo(ctx, n)
		if err != nil {
			return fmt.Errorf("%d nodes: %w", n, err)
		}
		all = append(all, s)
		goals := ""
		if n >= 1000 && n < 2000 {
			goals = goal(s.resident < 1<<30, "< 1 GiB") + "; " + goal(s.calls.at(99) < time.Second, "p99 < 1 s") + "; " +
				goal(s.resident <= 4*s.stored, fmt.Sprintf("memory ÷ objects = %.1f, ≤ 4", float64(s.resident)/float64(s.stored)))
		}
		seconds := func(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }
		t.add(fmt.Sprint(s.nodes), fmt.Sprint(s.pods), seconds(s.joined), seconds(s.ran), seconds(s.roll), s.calls.p50()+", "+s.calls.p99(),
			mebi(s.resident), mebi(s.stored), fmt.Sprintf("%.1f %%", 100*s.cpu), s.status.p50(), goals)
	}
	b.out.show(t)
	if b.root == "" {
		return nil
	}
	b.out.print("\n![memory and processor time of controld against the number of nodes](scale.svg)\n")
	return plotScale(filepath.Join(b.root, "bench", "scale.svg"), all)
}

// scaleTo measures a new cluster with n nodes.
func (b *bench) scaleTo(ctx context.Context, n int) (s scaled, err error) {
	ctx, cancel := context.WithTimeout(ctx, longest)
	defer cancel()
	d, err := b.newBedWith(ctx, testbed.Options{Members: 1, Bin: b.bin, MemberConfig: "pod-cidr: " + podRange + "\n"})
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, d.close(ctx)) }()
	s = scaled{nodes: n, pods: n * podsPerNode}
	began := time.Now()
	stop, err := d.simulate(ctx, n)
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, stop()) }()
	if err := until(ctx, func() (bool, error) { return d.readyNodes(ctx, n) }); err != nil {
		return s, err
	}
	s.joined = time.Since(began)
	if s.ran, err = d.fill(ctx, s.pods); err != nil {
		return s, err
	}
	if err := d.settled(ctx, &s); err != nil {
		return s, err
	}
	for range 9 {
		began := time.Now()
		if out, err := d.Exec(ctx, testbed.Client, "wherry", "status"); !strings.Contains(out, fmt.Sprintf("of %d ready", s.pods)) {
			return s, errors.Join(err, errors.New("wherry status does not count all pods: "+out))
		}
		s.status = append(s.status, time.Since(began))
	}
	s.roll, s.calls, err = d.rollOne(ctx)
	return s, err
}

// simulate adds n simulated nodes. The returned function ends them, and returns the
// error of the last session that ended, if none was established after it.
func (d *bed) simulate(ctx context.Context, n int) (stop func() error, err error) {
	created, err := wherryv1.NewClusterClient(d.conns["c1"]).CreateToken(ctx, &wherryv1.CreateTokenRequest{Role: wherryv1.Role_ROLE_NODE})
	if err != nil {
		return nil, err
	}
	token, err := pki.ParseToken(created.GetToken())
	if err != nil {
		return nil, err
	}
	joining, err := d.connect(pki.JoinConfig(token))
	if err != nil {
		return nil, err
	}
	defer joining.Close()
	ctx, cancel := context.WithCancel(ctx)
	var nodes sync.WaitGroup
	var failed atomic.Pointer[error] // of the last session that ended and did not recover
	stop = func() error {
		err := failed.Load()
		cancel()
		nodes.Wait()
		if err != nil {
			return *err
		}
		return nil
	}
	err = each(ctx, n, func(i int) error {
		node := &simNode{name: fmt.Sprintf("sim-%d", i), address: netip.AddrFrom4([4]byte{10, 32, byte(i >> 8), byte(i)})}
		var err error
		if node.conn, err = d.joinNode(ctx, internalv1.NewMembershipClient(joining), token, node); err != nil {
			return fmt.Errorf("%s joins: %w", node.name, err)
		}
		nodes.Go(func() {
			defer node.conn.Close()
			retry := backoff.Backoff{First: 100 * time.Millisecond, Last: 3 * time.Second} // as noded
			for ctx.Err() == nil {
				err := fmt.Errorf("session of %s: %w", node.name, node.run(ctx, func() { failed.Store(nil) }))
				failed.Store(&err)
				if retry.Wait(ctx) != nil {
					return
				}
			}
		})
		return nil
	})
	if err != nil {
		return nil, errors.Join(err, stop())
	}
	return stop, nil
}

// joinNode gets a certificate for a node and returns a connection that uses it.
func (d *bed) joinNode(ctx context.Context, cluster internalv1.MembershipClient, token pki.Token, n *simNode) (*grpc.ClientConn, error) {
	key, err := pki.NewKey()
	if err != nil {
		return nil, err
	}
	csr, err := pki.NewCSR(key, n.name, []string{n.name}, []netip.Addr{n.address})
	if err != nil {
		return nil, err
	}
	answer, err := cluster.Join(ctx, &internalv1.JoinRequest{
		Token: token.Presented(), Role: wherryv1.Role_ROLE_NODE, Name: n.name, Csr: csr, Level: uint32(level.Newest),
	})
	if err != nil {
		return nil, err
	}
	cas, err := x509.ParseCertificates(answer.GetCa())
	if err != nil {
		return nil, err
	}
	config := &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{answer.GetCertificate()}, PrivateKey: key}},
		RootCAs:      x509.NewCertPool(), ServerName: testbed.ServerName, MinVersion: tls.VersionTLS13,
	}
	for _, ca := range cas {
		config.RootCAs.AddCert(ca)
	}
	return d.connect(config)
}

// connect returns a connection from c1 to its own gRPC port. It has gRPC's default time limit: with a short
// limit, many nodes would abandon their handshakes and repeat them.
func (d *bed) connect(config *tls.Config) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///c1:7443", grpc.WithTransportCredentials(credentials.NewTLS(config)),
		grpc.WithContextDialer(from(d.Testbed, "c1")), grpc.WithReadBufferSize(4<<10), grpc.WithWriteBufferSize(4<<10))
}

func (d *bed) readyNodes(ctx context.Context, n int) (bool, error) {
	list, err := d.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return false, err
	}
	ready := 0
	for _, node := range list.Items {
		for _, c := range node.Status.Conditions {
			if c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue {
				ready++
			}
		}
	}
	return ready == n, nil
}

// fill creates Deployments with this number of pods, and returns the time until all run.
func (d *bed) fill(ctx context.Context, pods int) (time.Duration, error) {
	ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: scaleSpace}}
	if _, err := d.kube.CoreV1().Namespaces().Create(ctx, ns, metav1.CreateOptions{}); err != nil {
		return 0, err
	}
	began := time.Now()
	deployments := d.kube.AppsV1().Deployments(scaleSpace)
	for i := 0; i*replicas < pods; i++ {
		if _, err := deployments.Create(ctx, scaleDeployment(i, min(replicas, pods-i*replicas)), metav1.CreateOptions{}); err != nil {
			return 0, err
		}
	}
	err := until(ctx, func() (bool, error) { return d.available(ctx) })
	return time.Since(began), err
}

func scaleDeployment(i, replicas int) *appsv1.Deployment {
	labels := map[string]string{"app": fmt.Sprintf("d%d", i)}
	n := int32(replicas)
	return &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: labels["app"]},
		Spec: appsv1.DeploymentSpec{
			Replicas: &n, Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels},
				Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: podImage}}},
			},
		},
	}
}

// available reports whether all Deployments are complete.
func (d *bed) available(ctx context.Context) (bool, error) {
	list, err := d.kube.AppsV1().Deployments(scaleSpace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return false, err
	}
	for _, x := range list.Items {
		s := x.Status
		want := *x.Spec.Replicas
		if s.ObservedGeneration < x.Generation || s.AvailableReplicas != want || s.UpdatedReplicas != want || s.Replicas != want {
			return false, nil
		}
	}
	return true, nil
}

// settled measures controld while nothing changes.
func (d *bed) settled(ctx context.Context, s *scaled) error {
	idle, err := d.idleCPU(ctx)
	if err != nil {
		return err
	}
	s.cpu = idle[testbed.RoleMember]
	pid, err := d.Pid(ctx, "c1")
	if err != nil {
		return err
	}
	if s.resident, err = pss(pid); err != nil {
		return err
	}
	s.stored, err = d.storedBytes(ctx)
	return err
}

// storedBytes returns the size of all nodes and pods as protobuf.
func (d *bed) storedBytes(ctx context.Context) (int64, error) {
	nodes, err := d.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return 0, err
	}
	size := int64(nodes.Size())
	options := metav1.ListOptions{Limit: 1000}
	for {
		pods, err := d.kube.CoreV1().Pods(scaleSpace).List(ctx, options)
		if err != nil {
			return 0, err
		}
		size += int64(pods.Size())
		options.Continue = pods.Continue
		if options.Continue == "" {
			return size, nil
		}
	}
}

// rollOne rolls the first Deployment. Meanwhile, it reads, lists and changes objects 20
// times per second, and returns the durations of these calls.
func (d *bed) rollOne(ctx context.Context) (time.Duration, samples, error) {
	began := time.Now()
	patch := fmt.Appendf(nil, `{"spec":{"template":{"metadata":{"annotations":{"rolled":%q}}}}}`, began.Format(time.RFC3339Nano))
	_, err := d.kube.AppsV1().Deployments(scaleSpace).Patch(ctx, "d0", types.MergePatchType, patch, metav1.PatchOptions{})
	if err != nil {
		return 0, nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		took samples
		err  error
	}
	probed := make(chan result, 1)
	end := make(chan struct{})
	go func() {
		took, err := probe(ctx, d.kube, end)
		probed <- result{took, err}
	}()
	err = until(ctx, func() (bool, error) { return d.available(ctx) })
	took := time.Since(began)
	close(end)
	r := <-probed
	return took, r.took, errors.Join(err, r.err)
}

func probe(ctx context.Context, kube *kubernetes.Clientset, end <-chan struct{}) (samples, error) {
	maps := kube.CoreV1().ConfigMaps(scaleSpace)
	object := &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "probe"},
		Data:       map[string]string{"v": fmt.Sprintf("%0256d", 0)},
	}
	if _, err := maps.Create(ctx, object, metav1.CreateOptions{}); err != nil {
		return nil, err
	}
	calls := []func(i int) error{
		func(int) error { _, err := maps.Get(ctx, "probe", metav1.GetOptions{}); return err },
		func(int) error {
			_, err := kube.CoreV1().Pods(scaleSpace).List(ctx, metav1.ListOptions{Limit: 500})
			return err
		},
		func(i int) error {
			_, err := maps.Patch(ctx, "probe", types.MergePatchType, fmt.Appendf(nil, `{"data":{"n":"%d"}}`, i), metav1.PatchOptions{})
			return err
		},
	}
	var took samples
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for i := 0; ; i++ {
		select {
		case <-end:
			return took, nil
		case <-ctx.Done():
			return took, ctx.Err()
		case <-tick.C:
		}
		began := time.Now()
		if err := calls[i%len(calls)](i); err != nil {
			return took, err
		}
		took = append(took, time.Since(began))
	}
}

// until calls done repeatedly until it reports true. It pauses for longer after a slow call.
func until(ctx context.Context, done func() (bool, error)) error {
	for {
		began := time.Now()
		ok, err := done()
		if ok || err != nil {
			return err
		}
		if err := pause(ctx, max(200*time.Millisecond, time.Since(began))); err != nil {
			return err
		}
	}
}
