package main

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestIPv6Members creates a dual-stack cluster whose members have IPv6 addresses.
func TestIPv6Members(t *testing.T) {
	const pods, services = "--pod-cidr=FD00:1::/56, 10.244.0.0/16", "--service-cidr=fd00:2::/112,10.96.0.0/16"
	v4 := newHost(t, "c0")
	if out, _ := v4.do("init", "--admin-kubeconfig", v4.kubeconfig(), pods, services); !strings.Contains(out, "must be an IPv6 address") {
		t.Errorf("init with an IPv4 address: %s", out)
	}
	v6 := func(name string) *host {
		a := netip.IPv6Loopback()
		return newHostAt(t, name, a, testkit.FreePort(t, a), testkit.FreePort(t, a))
	}
	c1 := v6("c1")
	if out, err := c1.do("init", "--admin-kubeconfig", c1.kubeconfig(), pods, services); err != nil {
		t.Fatalf("init: %v\n%s", err, out)
	}
	c1.start()
	config, _ := admin(t, c1, c1)
	config.ServerName = "fd00:2::1" // the address at which pods reach the API
	tlsConfig, err := rest.TLSConfigFor(config)
	if err != nil {
		t.Fatal(err)
	}
	token := tokenFile(t, wherryv1.NewClusterClient(dial(t, tlsConfig, c1)), wherryv1.Role_ROLE_CONTROL)
	c2 := v6("c2")
	if out, err := c2.do("join", c1.at(), "--token-file", token, pods, services); err != nil {
		t.Fatalf("join: %v\n%s", err, out)
	}
	c2.start()
	_, core := admin(t, c1, c2)
	testkit.Eventually(t, patience, func() error {
		dns, err := core.Services("kube-system").Get(t.Context(), "kube-dns", metav1.GetOptions{})
		if err == nil && dns.Spec.ClusterIP != "fd00:2::a" {
			err = fmt.Errorf("DNS is at %s", dns.Spec.ClusterIP)
		}
		return err
	})
}
