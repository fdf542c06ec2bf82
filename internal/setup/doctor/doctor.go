// Package doctor checks whether a machine can run Wherry. It changes nothing.
package doctor

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/daemon"
)

// Machine is the machine to check. [Local] returns the real machine.
type Machine struct {
	// Root is the directory with /proc, /sys and /etc.
	Root string
	// Programs is the directory of Wherry's programs, below Root.
	Programs  string
	Addresses []daemon.Address
	Now       time.Time
	// Synchronized means that a time service keeps the clock right.
	Synchronized bool
	// Disk describes the file system of an existing path below Root.
	Disk func(path string) (Disk, error)
	// Holder returns the MAC address of another machine that has the target address, or "". It asks on
	// the link of own.
	Holder func(own, target netip.Addr) (string, error)
	// Firewalls returns an error if a firewall would block pods. It may be nil.
	Firewalls func() error
}

// Disk describes a file system. Sizes are in bytes.
type Disk struct {
	Free, Size uint64
	// Type is "tmpfs", "overlay" or "nfs", and empty for other types.
	Type string
}

// Role describes one daemon.
type Role struct {
	// Wanted means that the machine is to run the daemon; Joined, that the daemon already has its identity.
	Wanted, Joined bool
	DataDir        string
	Ports          []uint16 // TCP
}

// Plan says what the machine is to run. Checks of zero values are skipped.
type Plan struct {
	Name         string
	Member, Node Role
	// Address is the advertised address, and APIAddress a new shared address for the API.
	Address, APIAddress  netip.Addr
	PodCIDR, ServiceCIDR []netip.Prefix
	// Joining means that the cluster exists, so its ranges cannot change.
	Joining bool
	// Ahead is how far this machine's clock is ahead of a member's clock.
	Ahead time.Duration
	// Volumes has the claims whose data the cluster expects in VolumeDir, by the handles of their volumes.
	Volumes   map[string]string
	VolumeDir string
	// RunDir is where noded publishes its faults.
	RunDir string
}

// Finding is one line about the machine, with its remedy.
type Finding struct {
	Check string
	// Problem means that Wherry would not work. Other findings are warnings.
	Problem bool
	Text    string
}

func (f Finding) String() string {
	if f.Problem {
		return fmt.Sprintf("problem (%s): %s", f.Check, f.Text)
	}
	return fmt.Sprintf("warning (%s): %s", f.Check, f.Text)
}

type check struct {
	name string
	run  func(*exam)
}

// Replicas is the check of what only replicated claims need.
const Replicas = "replicas"

// Noded is the check of the faults that the running noded has met.
const Noded = "noded"

func checks() []check {
	return []check{
		{"systemd", (*exam).systemd},
		{"programs", (*exam).programs},
		{"cgroups", (*exam).cgroups},
		{"kernel", (*exam).kernel},
		{"others", (*exam).others},
		{"ports", (*exam).ports},
		{Firewall, (*exam).firewall},
		{"disk", (*exam).disk},
		{"volumes", (*exam).volumes},
		{Replicas, (*exam).replicas},
		{"clock", (*exam).clock},
		{"name", (*exam).name},
		{"address", (*exam).address},
		{"api-address", (*exam).apiAddress},
		{"ranges", (*exam).ranges},
		{Noded, (*exam).noded},
	}
}

// Checks returns the names of all checks.
func Checks() (names []string) {
	for _, c := range checks() {
		names = append(names, c.name)
	}
	return names
}

// Run runs the named checks, in the order of [Checks].
func Run(m Machine, p Plan, names []string) []Finding {
	files := rootFS{root: m.Root}
	e := &exam{Machine: m, Plan: p, files: files, netNS: netNamespace{files: files}}
	for _, c := range checks() {
		if slices.Contains(names, c.name) {
			e.check = c.name
			c.run(e)
		}
	}
	return e.findings
}

// exam is one run of the checks.
type exam struct {
	Machine
	Plan
	files rootFS
	netNS netNamespace

	check    string
	findings []Finding
}

func (e *exam) report(problem bool, format string, args ...any) {
	e.findings = append(e.findings, Finding{Check: e.check, Problem: problem, Text: fmt.Sprintf(format, args...)})
}

func (e *exam) problem(format string, args ...any) { e.report(true, format, args...) }
func (e *exam) warn(format string, args ...any)    { e.report(false, format, args...) }
