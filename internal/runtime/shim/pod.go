package shim

import (
	"encoding/json"
	"path/filepath"
	"time"
)

// Pod is a shim's configuration, in the file PodFile of the pod's directory. noded writes it before
// it starts the shim.
type Pod struct {
	Format    int       `json:"format"`
	ID        string    `json:"id"`
	StartedAt time.Time `json:"startedAt"`
	// Dir is the pod's directory for data that must survive a reboot, and RunDir its directory for
	// all other data.
	Dir    string `json:"dir"`
	RunDir string `json:"runDir"`
	Podrun string `json:"podrun"`
	// Hostname is set in the shim's own UTS namespace. If Hostname is empty, the shim uses the host's UTS namespace.
	Hostname string            `json:"hostname,omitempty"`
	NetNS    string            `json:"netns,omitempty"`
	Sysctls  map[string]string `json:"sysctls,omitempty"`
	ShmSize  int64             `json:"shmSize"`
	SharePID bool              `json:"sharePID,omitempty"`
	// FirstID is the host's ID of the root in the pod's user namespace; 0 if the pod has none.
	FirstID uint32 `json:"firstID,omitempty"`
	// Cgroup is the pod's cgroup.
	Cgroup  string  `json:"cgroup"`
	Cgroups Cgroups `json:"cgroups"`
	// Config is noded's own configuration of the pod: a runtime.SandboxConfig.
	Config json.RawMessage `json:"config"`
}

// ReadPod reads the Pod from the pod's directory dir.
func ReadPod(dir string) (Pod, error) {
	var p Pod
	if err := ReadFile(PodFile(dir), &p); err != nil {
		return Pod{}, err
	}
	return p, checkFormat(PodFile(dir), p.Format)
}

// PodFile returns the path of the file that contains the Pod.
func PodFile(dir string) string { return filepath.Join(dir, "pod.json") }

// ContainerDir returns the directory of a container within its pod's directory.
func ContainerDir(podDir, id string) string { return filepath.Join(podDir, "containers", id) }

// ProcessFile returns the path, in a pod's RunDir, where the shim records its own Process.
func ProcessFile(runDir string) string { return filepath.Join(runDir, "shim.json") }

// ShmDir returns the mount point, in a pod's RunDir, of the pod's /dev/shm.
func ShmDir(runDir string) string { return filepath.Join(runDir, "shm") }

// SharedProc returns the mount point of the /proc that the containers of a pod with a user namespace and a shared process
// namespace get, and "" for other pods. That process namespace belongs to the host, so the containers cannot mount /proc.
func (p Pod) SharedProc() string {
	if !p.SharePID || p.FirstID == 0 {
		return ""
	}
	return filepath.Join(p.RunDir, "proc")
}

// StateRoot returns the directory, in a pod's RunDir, where libcontainer stores its state.
func StateRoot(runDir string) string { return filepath.Join(runDir, "ct") }

// StateID returns libcontainer's ID of a container, which names a directory in StateRoot. The ID is unique on the machine,
// because libcontainer names the container's session keyring after it, and the kernel shares keyrings of the same name.
func StateID(pod, container string) string { return pod + "+" + container }
