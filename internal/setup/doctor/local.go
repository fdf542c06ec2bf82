package doctor

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/link"
)

// Local returns the machine on which the program runs.
func Local(ctx context.Context) (Machine, error) {
	m := Machine{Root: "/", Now: time.Now(), Disk: statDisk, Holder: holder}
	if os.Geteuid() == 0 { // others cannot read the rules
		m.Firewalls = func() error { return network.CheckFirewalls(ctx) }
	}
	self, err := os.Executable()
	if err != nil {
		return m, fmt.Errorf("find the directory of the programs: %w", err)
	}
	m.Programs = filepath.Dir(self)
	state, err := unix.Adjtimex(&unix.Timex{})
	m.Synchronized = err != nil || state != unix.TIME_ERROR // a sandbox may forbid the call
	if m.Addresses, err = daemon.Addresses(); err != nil {
		return m, fmt.Errorf("list the machine's addresses: %w", err)
	}
	return m, nil
}

func statDisk(path string) (Disk, error) {
	var s unix.Statfs_t
	err := unix.Statfs(path, &s)
	types := map[int64]string{
		unix.TMPFS_MAGIC:           "tmpfs",
		unix.OVERLAYFS_SUPER_MAGIC: "overlay",
		unix.NFS_SUPER_MAGIC:       "nfs",
	}
	return Disk{Free: s.Bavail * uint64(s.Bsize), Size: s.Blocks * uint64(s.Bsize), Type: types[s.Type]}, err
}

// probeTimeout is how long another machine may take to answer for an address.
const probeTimeout = 200 * time.Millisecond

// holder sends a probe (RFC 5227), which changes no machine's ARP table.
func holder(own, target netip.Addr) (string, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return "", err
	}
	links, err := link.Open("")
	if err != nil {
		return "", err
	}
	defer links.Close()
	conn, err := links.ListenARP(own)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	probe := link.ARP{Sender: netip.IPv4Unspecified(), SenderMAC: conn.MAC, Target: target}
	if target.Is6() {
		probe.Sender = netip.IPv6Unspecified()
	}
	if err := conn.Send(probe, link.Broadcast); err != nil {
		return "", err
	}
	// With a deadline for reading, a busy machine would miss an answer that came in time.
	time.Sleep(probeTimeout)
	found := ""
	err = conn.Drain(func(p link.ARP) error {
		// A second interface of this machine in the same network answers too.
		mine := slices.ContainsFunc(interfaces, func(c net.Interface) bool {
			return bytes.Equal(c.HardwareAddr, p.SenderMAC[:])
		})
		if p.Sender == target && !mine {
			found = p.SenderMAC.String()
		}
		return nil
	})
	return found, err
}
