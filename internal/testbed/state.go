package testbed

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

const (
	stateFormat = 1
	maxOfRole   = 99 // hosts per role; a limit of the address plan
)

// state is the contents of testbed.json: the parts of the testbed. It changes only under the
// exclusive lock, and is written before the parts that it lists are created.
type state struct {
	Format       int           `json:"format"`
	Name         string        `json:"name"`
	Bin          string        `json:"bin"`
	Init         string        `json:"init"`
	Families     Families      `json:"families,omitempty"`
	Disk         int64         `json:"disk,omitempty"`
	FileSystem   string        `json:"fileSystem,omitempty"`
	MemberConfig string        `json:"memberConfig,omitempty"`
	NodeConfig   string        `json:"nodeConfig,omitempty"`
	ReadyTimeout time.Duration `json:"readyTimeout"`
	Cluster      bool          `json:"cluster"` // the cluster is complete
	Hosts        []hostState   `json:"hosts"`
}

// hostState is the part of a host's state that survives power-off.
type hostState struct {
	Machine
	MachineID string `json:"machineID"`
	// Joined means that the daemon has its data, so it starts with the host.
	Joined bool `json:"joined"`
	// Bin is the directory of the host's daemon, if it is not the testbed's; see Install.
	Bin string `json:"bin,omitempty"`
}

// power is hosts/NAME/power.json, a host's power and network state. It changes only under the
// host's lock.
type power struct {
	Pid   int    `json:"pid"`   // its init; 0 when off
	Start uint64 `json:"start"` // start time of that process
	Cut   bool   `json:"cut"`   // disconnected from the network
}

// bedFiles names a testbed's files and cgroups, and reads and writes its state.
type bedFiles struct {
	dir  string // the testbed's directory
	name string
}

func (b *bedFiles) path(elem ...string) string {
	return filepath.Join(append([]string{b.dir}, elem...)...)
}

func (b *bedFiles) hostPath(host string, elem ...string) string {
	return b.path(append([]string{"hosts", host}, elem...)...)
}

func (b *bedFiles) readState() (*state, error) {
	s := &state{}
	if err := readJSON(b.path("testbed.json"), s); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("testbed %q is incomplete: `wherry testbed down --name %s` removes it", b.name, b.name)
	} else if err != nil {
		return nil, fmt.Errorf("%w; `wherry testbed down --name %s` removes it", err, b.name)
	}
	if s.Format != stateFormat {
		return nil, fmt.Errorf("testbed %q was created by another version (format %d, not %d): "+
			"remove it with `wherry testbed down --name %s`", b.name, s.Format, stateFormat, b.name)
	}
	return s, nil
}

func (b *bedFiles) writeState(s *state) error {
	return writeJSON(b.path("testbed.json"), s)
}

func (b *bedFiles) readPower(host string) (power, error) {
	var p power
	err := readJSON(b.hostPath(host, "power.json"), &p)
	if errors.Is(err, fs.ErrNotExist) {
		return power{}, nil
	}
	return p, err
}

func (b *bedFiles) writePower(host string, p power) error {
	return writeJSON(b.hostPath(host, "power.json"), p)
}

func (s *state) host(name string) (hostState, error) {
	var names []string
	for _, h := range s.Hosts {
		if h.Name == name {
			return h, nil
		}
		names = append(names, h.Name)
	}
	return hostState{}, fmt.Errorf("testbed %q has no host %q; it has %s", s.Name, name, strings.Join(names, ", "))
}

func (s *state) ofRole(r Role) []hostState {
	var out []hostState
	for _, h := range s.Hosts {
		if h.Role == r {
			out = append(out, h)
		}
	}
	return out
}

// add appends the next host of a role. Addresses are 10.99.ROLE.NUMBER and are valid only behind the testbed's own
// switch. The client has 10.98.0.2, since Kubernetes' tests treat every address in the nodes' /16 as a node's.
func (s *state) add(r Role) (hostState, error) {
	n := len(s.ofRole(r)) + 1
	if n > maxOfRole {
		return hostState{}, fmt.Errorf("testbed %q already has %d hosts of role %s, the maximum", s.Name, maxOfRole, r)
	}
	h := hostState{Machine: Machine{Role: r}}
	switch r {
	case RoleMember:
		h.Name = fmt.Sprintf("c%d", n)
		h.Address = netip.AddrFrom4([4]byte{10, 99, 1, byte(n)})
	case RoleNode:
		h.Name = fmt.Sprintf("n%d", n)
		h.Address = netip.AddrFrom4([4]byte{10, 99, 2, byte(n)})
	case RoleClient:
		h.Name = Client
		h.Address = netip.AddrFrom4([4]byte{10, 98, 0, 2})
	default:
		return hostState{}, fmt.Errorf("a host's role must be member or node, not %q", r)
	}
	if s.Families == IPv6 {
		h.Address = Address6(h.Address)
	}
	id := make([]byte, 16)
	if _, err := rand.Read(id); err != nil {
		return hostState{}, err
	}
	h.MachineID = hex.EncodeToString(id)
	s.Hosts = append(s.Hosts, h)
	return h, nil
}

// hostsFile renders /etc/hosts with every host and the name that all members share.
func (s *state) hostsFile() string {
	var b strings.Builder
	b.WriteString("127.0.0.1 localhost\n::1 localhost ip6-localhost\n")
	for _, h := range s.Hosts {
		fmt.Fprintf(&b, "%s %s\n", h.Address, h.Name)
	}
	for _, h := range s.ofRole(RoleMember) {
		fmt.Fprintf(&b, "%s %s\n", h.Address, ServerName)
	}
	return b.String()
}

func readJSON(path string, into any) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, into); err != nil {
		return fmt.Errorf("%s is damaged: %w", path, err)
	}
	return nil
}

func writeJSON(path string, v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return writeFile(path, append(b, '\n'), 0o600)
}

// writeFile atomically replaces a file.
func writeFile(path string, b []byte, mode os.FileMode) error {
	return atomicfile.Options{NoSync: true}.Write(path, b, mode)
}
