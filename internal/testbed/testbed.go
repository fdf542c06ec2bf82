package testbed

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// DefaultDir contains the testbeds, one directory each.
const DefaultDir = "/var/lib/wherry-testbed"

// DefaultName is the testbed that commands use if none is named.
const DefaultName = "default"

// ServerName is the host name that resolves to the addresses of all controlds.
const ServerName = "api.wherry.test"

// Client is the host that has the admin's kubeconfig.
const Client = "client"

// The daemons, which are also the names of their executables.
const (
	Controld = "controld"
	Noded    = "noded"
)

// Role is the purpose of a host.
type Role string

// The roles of hosts.
const (
	RoleMember Role = "member" // runs controld: c1, c2 …
	RoleNode   Role = "node"   // runs noded: n1, n2 …
	RoleClient Role = "client" // runs nothing
)

// Daemon returns the daemon that a host of the role runs, or "".
func (r Role) Daemon() string {
	switch r {
	case RoleMember:
		return Controld
	case RoleNode:
		return Noded
	}
	return ""
}

// Machine is one host of a testbed.
type Machine struct {
	Name    string     `json:"name"`
	Role    Role       `json:"role"`
	Address netip.Addr `json:"address"`
}

// Options configures Up. The zero value of a field selects its default.
type Options struct {
	// Name of the testbed: lower-case letters, digits and hyphens.
	Name string
	// Dir holds the testbeds.
	Dir string
	// Bin is the directory with controld, noded, podshim, podrun and wherry, and with ingressd if Ingresses are used.
	Bin string
	// Init is the program whose main function calls Host; default Bin/wherry.
	Init string
	// Members and Nodes are the numbers of hosts that run controld and noded.
	Members, Nodes int
	// Families are the address families of the hosts, pods and services.
	Families Families
	// Disk is the size in bytes of a file system for the /var of each member and node, which survives power-off.
	// The daemons' logs lie outside it. By default the hosts share the machine's file system.
	Disk int64
	// FileSystem is the type of that file system: "ext4", the default, or "xfs", which can clone files (reflink). It needs Disk.
	FileSystem string
	// HostsOnly makes the hosts but no cluster.
	HostsOnly bool
	// Settings creates the ConfigMap kube-system/wherry, without keys.
	Settings bool
	// MemberConfig and NodeConfig are lines of YAML added to controld.yaml and noded.yaml on every
	// host.
	MemberConfig, NodeConfig string
	// Progress is called at the beginning of each step. It may be nil.
	Progress func(step string)
	// ReadyTimeout bounds the wait for each daemon and for the nodes.
	ReadyTimeout time.Duration
}

// Testbed is an existing testbed. Its methods are safe for concurrent use by goroutines and
// processes; conflicting operations wait for each other.
type Testbed struct {
	files    *bedFiles
	locks    *locker
	emulator *emulator
	builder  *clusterBuilder
	progress func(string)
}

func assemble(files *bedFiles, progress func(string)) *Testbed {
	t := &Testbed{
		files:    files,
		locks:    &locker{files: files, progress: progress},
		emulator: &emulator{files: files},
		progress: progress,
	}
	t.builder = &clusterBuilder{hosts: t, files: files, progress: progress}
	return t
}

// Name returns the testbed's name.
func (t *Testbed) Name() string { return t.files.name }

// Dir returns the testbed's directory.
func (t *Testbed) Dir() string { return t.files.dir }

var validName = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?$`)

func (o Options) withDefaults() (Options, error) {
	o.Name = cmp.Or(o.Name, DefaultName)
	o.Dir = cmp.Or(o.Dir, DefaultDir)
	if o.Progress == nil {
		o.Progress = func(string) {}
	}
	o.ReadyTimeout = cmp.Or(o.ReadyTimeout, 90*time.Second)
	o.Init = cmp.Or(o.Init, filepath.Join(o.Bin, "wherry"))
	var err error
	for _, path := range []*string{&o.Dir, &o.Bin, &o.Init} {
		if *path, err = filepath.Abs(*path); err != nil {
			return o, err
		}
	}
	return o, o.validate()
}

func (o Options) validate() error {
	if !validName.MatchString(o.Name) {
		return fmt.Errorf("invalid testbed name %q: use at most 32 lowercase letters, digits and hyphens, without a hyphen at either end",
			o.Name)
	}
	if min(o.Members, o.Nodes) < 0 || max(o.Members, o.Nodes) > maxOfRole {
		return fmt.Errorf("a testbed can have 0 to %d members and 0 to %d nodes, not %d and %d", maxOfRole, maxOfRole, o.Members, o.Nodes)
	}
	if !slices.Contains([]Families{"", IPv4, IPv6, DualStack}, o.Families) {
		return fmt.Errorf("invalid address families %q: use %s, %s or %s", o.Families, IPv4, IPv6, DualStack)
	}
	if err := validateDisk(o.Disk, o.FileSystem); err != nil {
		return err
	}
	if !o.HostsOnly && o.Members == 0 {
		return fmt.Errorf("a cluster needs at least one member (three to tolerate the loss of one)")
	}
	if os.Geteuid() != 0 {
		return fmt.Errorf("a testbed needs namespaces, mounts and cgroups: run the command as root")
	}
	needed := []string{o.Init}
	if !o.HostsOnly {
		for _, p := range []string{Controld, Noded, "podshim", "podrun", "wherry"} {
			needed = append(needed, filepath.Join(o.Bin, p))
		}
	}
	for _, path := range needed {
		if info, err := os.Stat(path); err != nil || info.IsDir() || info.Mode()&0o111 == 0 {
			return fmt.Errorf("program %s not found: build it, or name the directory that contains it", path)
		}
	}
	return nil
}

// Open opens the testbed with that name below dir; "" selects the default of either.
func Open(dir, name string) (*Testbed, error) {
	t, err := at(dir, name)
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(t.files.dir); err != nil {
		known, _ := Names(filepath.Dir(t.files.dir))
		return nil, &NoTestbedError{Name: t.files.name, Known: known}
	}
	return t, nil
}

func at(dir, name string) (*Testbed, error) {
	dir = cmp.Or(dir, DefaultDir)
	name = cmp.Or(name, DefaultName)
	if !validName.MatchString(name) {
		return nil, fmt.Errorf("invalid testbed name %q", name)
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	return assemble(&bedFiles{dir: filepath.Join(dir, name), name: name}, func(string) {}), nil
}

// NoTestbedError reports that the named testbed does not exist.
type NoTestbedError struct {
	Name  string
	Known []string
}

// Error lists the existing testbeds.
func (e *NoTestbedError) Error() string {
	if len(e.Known) == 0 {
		return fmt.Sprintf("testbed %q does not exist, nor does any other: create one with `wherry testbed up`", e.Name)
	}
	return fmt.Sprintf("testbed %q does not exist; existing ones: %v (choose one with --name)", e.Name, e.Known)
}

// Names lists the testbeds below dir, including partially made or removed ones.
func Names(dir string) ([]string, error) {
	dir = cmp.Or(dir, DefaultDir)
	entries, err := os.ReadDir(dir)
	if os.IsNotExist(err) {
		return nil, nil
	}
	var names []string
	for _, e := range entries {
		if e.IsDir() && validName.MatchString(e.Name()) {
			names = append(names, e.Name())
		}
	}
	return names, err
}

// Abandoned lists the testbeds below dir that a killed program has left. Their names are prefix and
// the program's process ID.
func Abandoned(dir, prefix string) ([]string, error) {
	names, err := Names(dir)
	return slices.DeleteFunc(names, func(name string) bool {
		pid, ok := strings.CutPrefix(name, prefix)
		if _, err := strconv.Atoi(pid); !ok || err != nil {
			return true
		}
		_, err := os.Stat("/proc/" + pid)
		return err == nil // still running, or the process ID has been reused
	}), err
}

// WithProgress returns a copy of t that calls f at the beginning of each step.
func (t *Testbed) WithProgress(f func(step string)) *Testbed {
	return assemble(t.files, f)
}

// Machines returns the hosts: client, members, nodes.
func (t *Testbed) Machines() ([]Machine, error) {
	s, err := t.files.readState()
	if err != nil {
		return nil, err
	}
	out := make([]Machine, len(s.Hosts))
	for i, h := range s.Hosts {
		out[i] = h.Machine
	}
	return out, nil
}

func (b *bedFiles) machine(name string) (*state, hostState, error) {
	s, err := b.readState()
	if err != nil {
		return nil, hostState{}, err
	}
	h, err := s.host(name)
	return s, h, err
}
