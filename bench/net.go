package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/testbed"
)

const fewServices, sliceChanges = 10, 200

// services measures the service rules of a small and a large cluster in turn.
func (b *bench) services(ctx context.Context) (err error) {
	var servers sinks
	defer servers.close()
	var beds [2]serviceBed
	for i, n := range []int{fewServices, manyServices} {
		d := &beds[i]
		if d.bed, err = b.newBed(ctx, 1, 1, b.bin); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, d.close(ctx)) }()
		if err := d.startPods(ctx, &servers); err != nil {
			return err
		}
		if err := d.createServices(ctx, n); err != nil {
			return err
		}
	}
	if err := beds[1].awaitIdle(ctx); err != nil {
		return err
	}
	var bare [2]netPath
	for i, name := range []string{"bare", "translated"} {
		var remove func() error
		bare[i], remove, err = barePath(filepath.Join(b.dir, name), &servers)
		defer func() { err = errors.Join(err, remove()) }()
		if err != nil {
			return err
		}
	}
	if bare[1], err = translated(ctx, filepath.Join(b.dir, "translated"), bare[1]); err != nil {
		return err
	}
	if err := b.packetPaths(ctx, bare[0], bare[1], beds[1].pods, beds[0].services, beds[1].services); err != nil {
		return err
	}
	return b.ruleChanges(ctx, &beds[0], &beds[1])
}

func (b *bench) packetPaths(ctx context.Context, bare, floor, direct, few, many netPath) error {
	paths, rounds := []netPath{bare, floor, direct, few, many}, 3*b.rounds
	rates, err := inTurn(rounds, len(paths), func(i int) (float64, error) { return paths[i].throughput(ctx) })
	if err != nil {
		return err
	}
	times, err := inTurn(rounds, len(paths), func(i int) (float64, error) { return paths[i].handshake(ctx) })
	if err != nil {
		return err
	}
	t := &table{
		title: "Pod to service",
		about: fmt.Sprintf("Client and servers are pods of one node; each service has %d endpoints. The bare path is two veth pairs and "+
			"a namespace that routes, without rules or connection tracking. The first packet is the time of `connect` to a random "+
			"service. Medians of %d rounds, in turn; ratios are the medians of each round's ratio.", endpointsEach, rounds),
		head: []string{"", "one TCP stream", "÷ bare", "first packet"},
	}
	for i, name := range []string{"bare routed path", "— with one rule that translates the address",
		"pod to pod", fmt.Sprint("one of ", fewServices, " services"), fmt.Sprint("one of ", manyServices, " services")} {
		t.add(name, perSecondBytes(median(rates[i])), fmt.Sprintf("%.2f", medianRatio(rates[i], rates[0])),
			fmt.Sprintf("%.1f µs", median(times[i])/1e3))
	}
	rate, first := medianRatio(rates[4], rates[0]), medianRatio(times[4], times[3])
	t.note("With %d services, a stream has %.2f of the bare rate; %s. The first packet takes %.2f times as long as with %d; %s.",
		manyServices, rate, goal(rate >= 0.95, "≥ 0.95"), first, fewServices, goal(first <= 1.1, "≤ 1.10"))
	b.out.show(t)
	return nil
}

func (b *bench) ruleChanges(ctx context.Context, beds ...*serviceBed) error {
	t := &table{
		title: "Changes of the service rules",
		about: fmt.Sprintf("A change is one of %d patches of an EndpointSlice, from the API's response until a pod's new connection "+
			"takes the new way. A full sync is the first `Apply` in a new network namespace.", sliceChanges),
		head: []string{"", "p50", "p99", "goal for p50"},
	}
	for _, d := range beds {
		var took samples
		for i := range sliceChanges {
			one, err := d.change(ctx, i/2%len(d.services.to), i%2 == 1)
			if err = errors.Join(err, pause(ctx, 20*time.Millisecond)); err != nil {
				return err
			}
			took = append(took, one)
		}
		t.add(fmt.Sprint("one change among ", len(d.services.to), " services"), took.p50(), took.p99(),
			goal(took.at(50) <= 5*time.Millisecond, "≤ 5 ms"))
	}
	var took samples
	for range b.rounds {
		one, err := fullSync(ctx, filepath.Join(b.dir, "sync"))
		if err != nil {
			return err
		}
		took = append(took, one)
	}
	t.add(fmt.Sprintf("full sync of %d × %d endpoints", manyServices, endpointsEach), took.p50(), took.p99(),
		goal(took.at(50) <= 300*time.Millisecond, "≤ 300 ms"))
	b.out.show(t)
	return nil
}

// fullSync returns how long the rules of all services take to load into a new namespace.
func fullSync(ctx context.Context, pin string) (_ time.Duration, err error) {
	if _, err := netns.Make(pin); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, netns.Delete(pin)) }()
	p, err := svcproxy.Open(ctx, svcproxy.Options{NetNS: pin})
	if err != nil {
		return 0, err
	}
	defer p.Close()
	ranges := func(second, bits int) []netip.Prefix {
		return []netip.Prefix{netip.PrefixFrom(numbered(second, 0), bits)}
	}
	cfg := svcproxy.Config{ServiceCIDRs: ranges(96, 16), PodCIDRs: ranges(244, 16), LocalPodCIDRs: ranges(244, 24)}
	for i := range manyServices {
		port := svcproxy.Port{Protocol: svcproxy.TCP, Port: 80}
		for j := range endpointsEach {
			port.Endpoints = append(port.Endpoints, netip.AddrPortFrom(numbered(244, 1+endpointsEach*i+j), sinkPort))
		}
		cfg.Services = cfg.Services.With(svcproxy.Service{Name: fmt.Sprintf("bench/s%05d", i),
			ClusterIPs: []netip.Addr{numbered(96, 1+i)}, Ports: []svcproxy.Port{port}})
	}
	begun := time.Now()
	err = p.Apply(ctx, cfg)
	took := time.Since(begun)
	if problems := p.Problems(); len(problems) > 0 {
		return 0, fmt.Errorf("the rules are incomplete: %v", problems[0])
	}
	return took, err
}

// serviceBed is a cluster with a client pod, and with services that all lead to the same server pods.
type serviceBed struct {
	*bed
	pods, services netPath
}

// startPods starts the client and the servers. They only sleep: this process opens sockets in their namespaces.
func (d *serviceBed) startPods(ctx context.Context, servers *sinks) error {
	w, err := d.watchPods(ctx)
	if err != nil {
		return err
	}
	defer w.stop()
	pid, err := d.Pid(ctx, "n1")
	if err != nil {
		return err
	}
	for i := range 1 + endpointsEach {
		name := fmt.Sprint("p", i)
		if _, err := w.start(ctx, name, "n1"); err != nil {
			return err
		}
		pod, err := d.kube.CoreV1().Pods(podNamespace).Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		ns := fmt.Sprintf("/proc/%d/root/run/wherry/netns/%s", pid, pod.UID)
		if i == 0 {
			d.pods.from, d.services.from = ns, ns
			continue
		}
		a, err := netip.ParseAddr(pod.Status.PodIP)
		if err = errors.Join(err, servers.listen(ns)); err != nil {
			return err
		}
		d.pods.to = append(d.pods.to, a)
	}
	return nil
}

// createServices creates n services with their slices, and waits until all of them work.
func (d *serviceBed) createServices(ctx context.Context, n int) error {
	var endpoints []discoveryv1.Endpoint
	for _, a := range d.pods.to {
		endpoints = append(endpoints, discoveryv1.Endpoint{Addresses: []string{a.String()}})
	}
	d.services.to = make([]netip.Addr, n)
	err := each(ctx, n, func(i int) error {
		meta := metav1.ObjectMeta{Name: fmt.Sprint("s", i)}
		s, err := d.kube.CoreV1().Services(podNamespace).Create(ctx, &corev1.Service{
			ObjectMeta: meta, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: sinkPort}}},
		}, metav1.CreateOptions{})
		if err != nil {
			return err
		}
		if d.services.to[i], err = netip.ParseAddr(s.Spec.ClusterIP); err != nil {
			return err
		}
		meta.Labels = map[string]string{discoveryv1.LabelServiceName: s.Name}
		_, err = d.kube.DiscoveryV1().EndpointSlices(podNamespace).Create(ctx, &discoveryv1.EndpointSlice{
			ObjectMeta: meta, AddressType: discoveryv1.AddressTypeIPv4, Endpoints: endpoints,
			Ports: []discoveryv1.EndpointPort{{Port: new(int32(sinkPort))}},
		}, metav1.CreateOptions{})
		return err
	})
	for i := 0; i < n && err == nil; i++ {
		err = d.await(ctx, i, nil)
	}
	return err
}

// awaitIdle waits until the controllers have dealt with the new objects.
func (d *bed) awaitIdle(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	var before time.Duration
	return until(ctx, func() (bool, error) {
		now, err := d.cpuTime(ctx)
		used := now[testbed.RoleMember] - before
		before += used
		return used < 40*time.Millisecond, errors.Join(err, pause(ctx, time.Second))
	})
}

// change points a service to the open or to a closed port of its pods, and returns how long that took to have effect.
func (d *serviceBed) change(ctx context.Context, service int, open bool) (time.Duration, error) {
	port, want := sinkPort, error(nil)
	if !open {
		port, want = sinkPort+1, unix.ECONNREFUSED
	}
	_, err := d.kube.DiscoveryV1().EndpointSlices(podNamespace).Patch(ctx, fmt.Sprint("s", service), types.MergePatchType,
		fmt.Appendf(nil, `{"ports":[{"port":%d}]}`, port), metav1.PatchOptions{})
	if err != nil {
		return 0, err
	}
	begun := time.Now()
	err = d.await(ctx, service, want)
	return time.Since(begun), err
}

// await connects to a service until the result is want.
func (d *serviceBed) await(ctx context.Context, service int, want error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return netns.Do(d.services.from, func() error {
		for {
			if _, err := connectOnce(d.services.to[service]); errors.Is(err, want) {
				return nil
			} else if ctx.Err() != nil {
				return fmt.Errorf("wait for the rules of service %d: %w", service, errors.Join(err, ctx.Err()))
			}
			_ = unix.Nanosleep(&unix.Timespec{Nsec: 100_000}, nil) // Go's timers may take a millisecond
		}
	})
}
