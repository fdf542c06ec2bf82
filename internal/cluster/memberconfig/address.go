package memberconfig

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/cluster/member"
)

// Advertise returns the address at which members and nodes reach this machine.
func (c Config) Advertise() (netip.Addr, error) {
	if c.AdvertiseAddress != "" {
		return netip.ParseAddr(c.AdvertiseAddress)
	}
	return daemon.OwnAddress(c.AdvertiseInterface, c.DataDir)
}

// Online is like Advertise, but fails until the machine has the address to
// listen on.
func (c Config) Online() (netip.Addr, error) {
	l, err := net.Listen("tcp", c.Listen(0)) //nolint:noctx // an IP address needs no lookup
	if errors.Is(err, syscall.EADDRNOTAVAIL) {
		return netip.Addr{}, fmt.Errorf("this machine does not have listen-address %s: %w", c.ListenAddress, err)
	} else if err != nil {
		return netip.Addr{}, err
	}
	if err := l.Close(); err != nil {
		return netip.Addr{}, err
	}
	return c.Advertise()
}

// GRPCAddress returns the address at which members and nodes reach this member.
func (c Config) GRPCAddress(self netip.Addr) string {
	return netip.AddrPortFrom(self, c.GRPCPort).String()
}

// Listen returns the address on which this member opens a port.
func (c Config) Listen(port uint16) string {
	return net.JoinHostPort(c.ListenAddress, strconv.Itoa(int(port)))
}

// CertificateNames returns the names and addresses for this member's certificate.
func (c Config) CertificateNames(self netip.Addr) (names []string, addrs []netip.Addr) {
	names = []string{c.Name}
	addrs = []netip.Addr{self}
	for _, n := range c.ServerNames {
		if a, err := netip.ParseAddr(n); err == nil {
			addrs = append(addrs, a)
		} else {
			names = append(names, strings.ToLower(n))
		}
	}
	return names, addrs
}

// NewMember returns the parameters for creating a member on this machine.
func (c Config) NewMember(self netip.Addr) member.New {
	names, addrs := c.CertificateNames(self)
	check := func(s cluster.Settings) error { return errors.Join(c.CheckFixed(s), CheckFamily(self, s)) }
	return member.New{Name: c.Name, Names: names, Addresses: addrs, Address: c.GRPCAddress(self), Log: c.Log, Check: check}
}

// CheckFamily returns an error unless the member's address can be an endpoint of
// the Service default/kubernetes.
func CheckFamily(self netip.Addr, s cluster.Settings) error {
	if want := api.FamilyOf(s.FirstService()); api.FamilyOf(self) != want {
		return fmt.Errorf("advertise-address: %s: must be an %s address, since pods reach the API at %s, the first address of service-cidr",
			self, want, s.FirstService())
	}
	return nil
}

// servers returns the servers for the administrator's kubeconfig. The first server is
// loopback or the name shared by all members, and so survives a change of address.
// The second server is this machine's address, for copies of the file on other machines.
func (c Config) servers(self netip.Addr) []bootstrap.Server {
	url := func(host string) string { return "https://" + net.JoinHostPort(host, strconv.Itoa(int(c.HTTPSPort))) }
	here := "127.0.0.1"
	if a, err := netip.ParseAddr(c.ListenAddress); err == nil && !a.IsUnspecified() {
		here = a.String()
	}
	if len(c.ServerNames) > 0 {
		here = c.ServerNames[0]
	}
	return []bootstrap.Server{{Name: "wherry", URL: url(here)}, {Name: "wherry-" + c.Name, URL: url(self.String())}}
}

// Admin returns the administrator's kubeconfig on this machine.
func (c Config) Admin(self netip.Addr) bootstrap.Admin {
	beside := filepath.Join(filepath.Dir(c.File), "admin.kubeconfig")
	return bootstrap.Admin{File: cmp.Or(c.AdminKubeconfig, beside), Servers: c.servers(self)}
}
