package netsync

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/testkit"
)

// DHCP may write the node's resolv.conf after noded has started.
func TestResolversFollowResolvConf(t *testing.T) {
	testkit.NeedsRoot(t) // resolv.conf names no ports, so the resolver needs port 53
	testkit.Leaks(t)
	own, outside := testkit.Loopback(), testkit.Loopback()
	resolver, err := net.ListenPacket("udp", netip.AddrPortFrom(outside, 53).String())
	if err != nil {
		t.Fatal(err)
	}
	defer resolver.Close()
	conf := filepath.Join(t.TempDir(), "resolv.conf")
	write := func(text string) {
		if err := os.WriteFile(conf, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("")
	s := New(Config{ResolvConf: conf, DNSPort: testkit.FreePort(t, own), Log: slog.New(slog.DiscardHandler)})
	s.SetCluster(nodelink.Cluster{DNS: own.String(), Domain: "cluster.local"})
	ctx, cancel := context.WithCancel(t.Context())
	defer s.group.Wait()
	defer cancel()
	s.startDNS(ctx)
	write("nameserver " + outside.String() + "\n")
	s.startDNS(ctx) // as each check of the pod network does

	asks := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, netip.AddrPortFrom(own, s.cfg.DNSPort).String())
	}}
	asked, stop := context.WithTimeout(ctx, time.Minute)
	defer stop()
	s.group.Go(func() {
		if _, err := asks.LookupHost(asked, "outside.example."); err == nil {
			t.Error("the lookup succeeded without an upstream")
		}
	})
	if err := resolver.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if _, _, err := resolver.ReadFrom(make([]byte, 512)); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the resolver of resolv.conf was not asked")
	} else if err != nil {
		t.Fatal(err)
	}
}

// A tenant's Ingress for example.com.home.arpa must not get other pods' connections to example.com.
func TestPodsDoNotSearchTheIngressZone(t *testing.T) {
	conf := filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(conf, []byte("search Home.arpa. lab.home.arpa myhome.arpa arpa\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := New(Config{ResolvConf: conf, Log: slog.New(slog.DiscardHandler)})
	s.SetCluster(nodelink.Cluster{DNS: "10.96.0.10", Domain: "cluster.local"})
	s.view.Put(object[corev1.ConfigMap](t, `{metadata: {namespace: kube-system, name: wherry}, data: {ingress-dns-zone: home.arpa}}`))
	const cluster = "search shop.svc.cluster.local svc.cluster.local cluster.local "
	tests := []struct{ name, spec, want string }{
		{"the default policy", "{}", cluster + "myhome.arpa arpa\n"},
		{"the pod asks for the zone", "{dnsConfig: {searches: [home.arpa]}}", cluster + "myhome.arpa arpa home.arpa\n"},
		{"the node's configuration", "{dnsPolicy: Default}", "search Home.arpa lab.home.arpa myhome.arpa arpa\n"},
	}
	for _, tt := range tests {
		got, _ := s.ResolvConf(object[corev1.Pod](t, "{metadata: {namespace: shop}, spec: %s}", tt.spec))
		if !strings.Contains(got, tt.want) {
			t.Errorf("%s: the pod gets %q, want the line %q", tt.name, got, tt.want)
		}
	}
}

func TestOnlyProjectsGetResolvers(t *testing.T) {
	s := New(Config{ResolvConf: os.DevNull, Log: slog.New(slog.DiscardHandler)})
	s.SetCluster(nodelink.Cluster{DNS: "10.96.0.10", Domain: "cluster.local"})
	s.view.Put(object[corev1.Namespace](t, "{metadata: {name: tenant}}"))
	s.view.Put(object[corev1.Namespace](t, "{metadata: {name: shop, labels: {%s: shop}}}", projects.ProjectLabel))
	for namespace, want := range map[string]bool{"shop": true, "tenant": false} {
		pod := object[corev1.Pod](t, `{metadata: {namespace: %s, annotations: {%s: "{}"}}}`, namespace, projects.ContainerAnnotation)
		conf, _ := s.ResolvConf(pod)
		if got := strings.Contains(conf, network.ResolverAddress().String()); got != want {
			t.Errorf("an annotated pod in %s gets %q; want a resolver of its own: %t", namespace, conf, want)
		}
	}
}
