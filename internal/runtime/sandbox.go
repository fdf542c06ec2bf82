package runtime

import (
	"fmt"
	"path/filepath"
	"strings"
	"time"
)

// IDs is the number of user IDs, and of group IDs, in a sandbox's user namespace.
const IDs = 1 << 16

// SandboxConfig defines what the containers of a pod share.
type SandboxConfig struct {
	// ID identifies the sandbox: the pod's UID. It consists of letters, digits, '-', '_' and '.'.
	ID string `json:"id"`
	// Name is informational: the pod's namespace/name.
	Name string `json:"name,omitempty"`
	// Hostname is the hostname in the sandbox's own UTS namespace; empty means the host's.
	Hostname string `json:"hostname,omitempty"`
	// NetNS is the path of a network namespace; empty means the host's.
	NetNS string `json:"netns,omitempty"`
	// FirstID, unless it is 0, gives the containers a user namespace: the one that owns NetNS. FirstID must be the user
	// that created the user namespace, and the host's ID of its user 0 and group 0.
	FirstID uint32 `json:"firstID,omitempty"`
	// HostIPC and HostPID share the host's IPC and process namespaces.
	HostIPC bool `json:"hostIPC,omitempty"`
	HostPID bool `json:"hostPID,omitempty"`
	// SharePID gives all containers a common process namespace, in which they see each other's
	// processes. Its process 1 belongs to the sandbox.
	SharePID bool `json:"sharePID,omitempty"`
	// CgroupParent is a path below the runtime's cgroup root, for example a QoS class
	// ("burstable"). The sandbox's own cgroup is created in it.
	CgroupParent string `json:"cgroupParent,omitempty"`
	// Resources limit all containers together.
	Resources Resources `json:"resources,omitzero"`
	// Sysctls are set in the sandbox's network and IPC namespaces.
	Sysctls map[string]string `json:"sysctls,omitempty"`
	// ShmSize is the size of /dev/shm in bytes; 0 means 64 MiB.
	ShmSize int64 `json:"shmSize,omitempty"`
	// LogDir is the directory for relative log paths.
	LogDir string `json:"logDir,omitempty"`
	// LogMaxSize and LogMaxFiles limit each container's log: the size of a file in bytes (0 means
	// 10 MiB) and the number of files including the current one (0 means 5).
	LogMaxSize  int64 `json:"logMaxSize,omitempty"`
	LogMaxFiles int   `json:"logMaxFiles,omitempty"`
	// Labels are stored with the sandbox; List returns them.
	Labels map[string]string `json:"labels,omitempty"`
}

// Resources are limits of a cgroup. Zero fields are not set.
type Resources struct {
	// CPUShares is the CPU weight in the scale of cgroup v1, 1024 for one core; it is converted
	// for cgroup v2.
	CPUShares uint64 `json:"cpuShares,omitempty"`
	// CPUQuota is the CPU time in microseconds per CPUPeriod (0 means 100000); a negative value
	// means no limit.
	CPUQuota  int64  `json:"cpuQuota,omitempty"`
	CPUPeriod uint64 `json:"cpuPeriod,omitempty"`
	// Memory is the limit in bytes; a negative value means no limit.
	Memory int64 `json:"memory,omitempty"`
	// HugePages has the limits of huge pages in bytes, by page size. A limit of 0 allows no page of that size.
	HugePages map[int64]int64 `json:"hugePages,omitempty"`
	// Pids limits the number of processes and threads; a negative value means no limit.
	Pids int64 `json:"pids,omitempty"`
	// CPUs and Mems restrict the container to processors and memory nodes ("0-3,8").
	CPUs string `json:"cpus,omitempty"`
	Mems string `json:"mems,omitempty"`
	// Unified has additional files of cgroup v2 and their values.
	Unified map[string]string `json:"unified,omitempty"`
}

// SandboxState is the state of a sandbox.
type SandboxState string

// The states of a sandbox.
const (
	// SandboxReady means that containers can be started.
	SandboxReady SandboxState = "Ready"
	// SandboxGone means that the shim has ended or was never started.
	SandboxGone SandboxState = "Lost"
)

// Sandbox is the current state of a sandbox.
type Sandbox struct {
	ID        string
	Name      string
	State     SandboxState
	StartedAt time.Time
	// PID is the process ID of the sandbox's shim.
	PID int
	// NetNS is the value in the configuration.
	NetNS string
	// Cgroup is the path of the sandbox's cgroup below each hierarchy's mount.
	Cgroup string
	// Dir is the directory of the sandbox's files.
	Dir        string
	Labels     map[string]string
	Containers []Container // ordered by StartedAt
}

// Container returns the container with that ID, if it exists.
func (s Sandbox) Container(id string) (Container, bool) {
	for _, c := range s.Containers {
		if c.ID == id {
			return c, true
		}
	}
	return Container{}, false
}

// Validate returns an error if the configuration is invalid.
func (c SandboxConfig) Validate() error {
	if err := validID("sandbox id", c.ID); err != nil {
		return err
	}
	if c.NetNS != "" && !filepath.IsAbs(c.NetNS) {
		return fmt.Errorf("network namespace %q is not an absolute path: %w", c.NetNS, ErrInvalid)
	}
	if c.HostPID && c.SharePID {
		return fmt.Errorf("HostPID and SharePID are mutually exclusive: %w", ErrInvalid)
	}
	sharesWithHost := c.NetNS == "" || c.HostPID || c.HostIPC
	if c.FirstID != 0 && sharesWithHost {
		return fmt.Errorf("a sandbox with a user namespace cannot share namespaces of the host: %w", ErrInvalid)
	}
	if c.LogDir != "" && !filepath.IsAbs(c.LogDir) {
		return fmt.Errorf("log directory %q is not an absolute path: %w", c.LogDir, ErrInvalid)
	}
	if c.CgroupParent != "" && !filepath.IsLocal(c.CgroupParent) {
		return fmt.Errorf("cgroup parent %q is outside the runtime's cgroup root: %w", c.CgroupParent, ErrInvalid)
	}
	for name := range c.Sysctls {
		switch {
		case strings.Contains(name, ".."), strings.HasPrefix(name, "/"), strings.HasPrefix(name, "."):
			return fmt.Errorf("sysctl %q is not a name such as net.core.somaxconn: %w", name, ErrInvalid)
		case strings.HasPrefix(sysctlName(name), "net.") && c.NetNS == "":
			return fmt.Errorf("sysctl %q would change the host's network: %w", name, ErrInvalid)
		case !strings.HasPrefix(sysctlName(name), "net.") && c.HostIPC:
			return fmt.Errorf("sysctl %q would change the host's IPC: %w", name, ErrInvalid)
		}
	}
	return nil
}

func sysctlName(s string) string { return strings.ReplaceAll(s, "/", ".") }

// idCharacters are the characters that an ID may have.
const idCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_."

// validID returns an error if id cannot be the name of a directory and of a cgroup.
func validID(what, id string) error {
	if id == "" || len(id) > 128 || id[0] == '.' || id[0] == '-' {
		return fmt.Errorf("%s %q: %w", what, id, ErrInvalid)
	}
	for _, r := range id {
		if !strings.ContainsRune(idCharacters, r) {
			return fmt.Errorf("%s %q has %q: %w", what, id, r, ErrInvalid)
		}
	}
	return nil
}
