package runtime

import (
	"fmt"
	"io"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// ContainerConfig defines a container and the program that runs in it.
type ContainerConfig struct {
	// ID identifies the container in its sandbox and must be unique there while the container
	// exists. It consists of letters, digits, '-', '_' and '.'.
	ID string `json:"id"`
	// Name and Attempt are the container's name in the pod and the number of earlier starts; List
	// returns them.
	Name    string `json:"name,omitempty"`
	Attempt int    `json:"attempt,omitempty"`
	// Labels are stored with the container; List returns them.
	Labels map[string]string `json:"labels,omitempty"`

	// Layers are the directories of the unpacked image layers, topmost first. The runtime adds a
	// new writable layer on top.
	Layers []string `json:"layers"`
	// LayerDir, if set, is a directory of the caller for a writable layer that outlives the container and a power failure. The runtime
	// creates it if it is missing. Only one running container may use it.
	LayerDir string `json:"layerDir,omitempty"`
	// DockerEnv creates the empty file /.dockerenv, by which programs recognize a container.
	DockerEnv bool `json:"dockerEnv,omitempty"`
	// ReadOnlyRoot makes the root file system read-only for the program.
	ReadOnlyRoot bool `json:"readOnlyRoot,omitempty"`
	// Mounts are added to the default mounts (/proc, /dev, /dev/shm, /sys, …), and replace a
	// default mount with the same target. Their order does not matter: a parent is always mounted
	// before the mounts below it.
	Mounts []Mount `json:"mounts,omitempty"`
	// Volumes are directories that stay writable below a read-only root. They start with the
	// content of the image layers, are created if missing, and are deleted with the container. A
	// Mount with the same target replaces the volume.
	Volumes []string `json:"volumes,omitempty"`

	// Args is the program and its arguments. The program is looked up in the container's PATH.
	Args []string `json:"args"`
	// Env is the complete environment as KEY=value. A default PATH is added if PATH is missing.
	Env []string `json:"env,omitempty"`
	// Cwd is the working directory, created if missing; the default is /.
	Cwd string `json:"cwd,omitempty"`
	// User is the user that runs the program.
	User User `json:"user,omitzero"`
	// TTY gives the program a terminal; stdout and stderr are then combined.
	TTY bool `json:"tty,omitempty"`
	// Stdin keeps the program's input open for Attach; without it the input is empty. StdinOnce
	// closes the input when the first Attach or its input ends.
	Stdin     bool `json:"stdin,omitempty"`
	StdinOnce bool `json:"stdinOnce,omitempty"`

	// AwaitAttach gives the first Attach all output from the start: the program's output and the report of its exit wait for that
	// caller, until it leaves or the container is killed. The container is killed if Attach does not follow within minutes.
	AwaitAttach bool `json:"awaitAttach,omitempty"`
	// PIDOf names a running container of the sandbox whose PID namespace this container joins. If
	// PIDOf is empty, the container has its own PID namespace or, with SharePID, the sandbox's.
	PIDOf string `json:"pidOf,omitempty"`

	Resources Resources `json:"resources,omitzero"`
	// OOMScoreAdj is the OOM score adjustment, from -1000 to 1000. If the machine does not permit
	// such a low value, the lowest permitted value is used, with a warning.
	OOMScoreAdj *int `json:"oomScoreAdj,omitempty"`
	// Rlimits apply to the program and to Exec. If the machine does not permit such a high limit,
	// the highest permitted limit is used, with a warning.
	Rlimits []Rlimit `json:"rlimits,omitempty"`

	// CapAdd and CapDrop change the default set of 14 capabilities. The prefix CAP_ is optional,
	// and ALL means all capabilities. CapDrop is applied first.
	CapAdd  []string `json:"capAdd,omitempty"`
	CapDrop []string `json:"capDrop,omitempty"`
	// Privileged grants all capabilities and devices and disables masked paths and seccomp.
	Privileged bool `json:"privileged,omitempty"`
	// HostCgroups leaves the container in the host's cgroup namespace, where it can see and change all cgroups. It has no effect with
	// cgroup v1, or in a user namespace.
	HostCgroups bool `json:"hostCgroups,omitempty"`
	// NoNewPrivileges prevents programs from gaining privileges through set-uid files.
	NoNewPrivileges bool `json:"noNewPrivileges,omitempty"`
	// Seccomp is SeccompDefault (also if empty), SeccompUnconfined, or the
	// path of a profile on the host.
	Seccomp string `json:"seccomp,omitempty"`
	// AppArmor is the name of a profile that the kernel has loaded; empty means none.
	AppArmor string `json:"appArmor,omitempty"`
	// FirstID must be the sandbox's: a container that needs a user namespace never starts in a sandbox without one.
	FirstID uint32 `json:"firstID,omitempty"`
	// UnmaskedProc leaves out the masked and read-only paths in /proc and /sys. It needs a user namespace.
	UnmaskedProc bool `json:"unmaskedProc,omitempty"`
	// Devices are additional device nodes of the host.
	Devices []Device `json:"devices,omitempty"`
	// Hooks are programs of the host that prepare the container for its devices.
	Hooks []Hook `json:"hooks,omitempty"`

	// LogPath is the log file in the CRI format, absolute or relative to the sandbox's LogDir. If
	// it is empty, the output goes only to Attach.
	LogPath string `json:"logPath,omitempty"`
	// Journal, unless empty, copies the log to systemd's journal. It has the entries' fields, as NAME=value.
	Journal []string `json:"journal,omitempty"`
	// StopSignal is the signal that StopContainer sends; 0 means SIGTERM.
	StopSignal syscall.Signal `json:"stopSignal,omitempty"`
}

// The predefined seccomp profiles.
const (
	SeccompDefault    = "default"
	SeccompUnconfined = "unconfined"
)

// User is the user that runs a program, with the IDs that the program sees.
type User struct {
	// Name has the format of image configurations: "", uid, name, uid:gid or name:group. Names
	// are looked up in the container's /etc/passwd and /etc/group.
	Name string `json:"name,omitempty"`
	// Groups are supplementary groups, in addition to the user's groups in the container's /etc/group.
	Groups []int `json:"groups,omitempty"`
	// OnlyGroups ignores the user's groups in /etc/group.
	OnlyGroups bool `json:"onlyGroups,omitempty"`
}

// Propagation selects whether later mounts propagate between the host and the container.
type Propagation string

// The kinds of mount propagation.
const (
	PropagationPrivate Propagation = ""
	// PropagationFromHost makes later mounts of the host visible in the container.
	PropagationFromHost Propagation = "host-to-container"
	// PropagationBoth also makes later mounts of the container visible on the host.
	PropagationBoth Propagation = "both"
)

// MountImage is the Type of a read-only mount of image layers.
const MountImage = "image"

// Mount is a directory or file of the host, an image, or a new file system, in a container.
type Mount struct {
	// Source is a path of the host or, for a Type other than bind, the source that the file
	// system expects.
	Source string `json:"source,omitempty"`
	// Target is an absolute path in the container; it is created if missing.
	Target string `json:"target"`
	// Type is MountImage or a file system type; empty means a recursive bind mount.
	Type     string `json:"type,omitempty"`
	ReadOnly bool   `json:"readOnly,omitempty"`
	// RecursiveReadOnly applies ReadOnly to all mounts below this one too.
	RecursiveReadOnly bool        `json:"recursiveReadOnly,omitempty"`
	Propagation       Propagation `json:"propagation,omitempty"`
	// Options are additional mount options ("size=1m", "noexec").
	Options []string `json:"options,omitempty"`
	// Shifted means that the files of a bind mount have the host's IDs of the sandbox's users. Other bind mounts are
	// id-mapped in a sandbox with a user namespace.
	Shifted bool `json:"shifted,omitempty"`
	// NoLinks makes the container fail to start if Source, of a bind mount, has a symbolic link.
	NoLinks bool `json:"noLinks,omitempty"`
	// Layers, topmost first, are for MountImage. SubPath selects a directory or file within the image or within Source.
	Layers  []string `json:"layers,omitempty"`
	SubPath string   `json:"subPath,omitempty"`
}

// Hook is a hook of the OCI runtime specification.
type Hook struct {
	// Stage is prestart, createRuntime, createContainer, startContainer or poststart.
	Stage string   `json:"stage"`
	Path  string   `json:"path"`
	Args  []string `json:"args,omitempty"` // including the program's name
	Env   []string `json:"env,omitempty"`
	// TimeoutSeconds limits the hook; 0 means a minute.
	TimeoutSeconds int `json:"timeoutSeconds,omitempty"`
}

// Device is a device node of the host that a container can use.
type Device struct {
	Source string `json:"source"`
	Target string `json:"target,omitempty"` // empty: same as Source
	Access string `json:"access,omitempty"` // a combination of r, w and m; empty: all
}

// Rlimit is a process limit, with its name in lower case ("nofile").
type Rlimit struct {
	Name string `json:"name"`
	Soft uint64 `json:"soft"`
	Hard uint64 `json:"hard"`
	// NoRaise keeps the limit within the runtime's own hard limit, even if the runtime may raise it.
	NoRaise bool `json:"noRaise,omitempty"`
}

// ContainerState is the state of a container.
type ContainerState string

// The states of a container.
const (
	Running ContainerState = "Running"
	Exited  ContainerState = "Exited"
	// Lost means that it is unknown how, or whether, the container ended.
	Lost ContainerState = "Lost"
)

// ExitStartError is the exit code for a program that could not be started, and ExitLost the exit
// code of a lost container.
const (
	ExitStartError = 128
	ExitLost       = 137
)

// Container is the current state of a container.
type Container struct {
	ID        string
	SandboxID string
	Name      string
	Attempt   int
	Labels    map[string]string
	State     ContainerState
	// PID is the host's ID of the container's process 1, also after its end.
	PID       int
	StartedAt time.Time
	// The following fields are set once State is Exited; ExitCode is also set for Lost.
	FinishedAt time.Time
	ExitCode   int // 128 + Signal if a signal ended it
	Signal     syscall.Signal
	OOMKilled  bool
	// LogPath is the absolute path of the newest log file.
	LogPath string
	// Cgroup is the path of its cgroup below each hierarchy's mount.
	Cgroup string
	// Upper is the writable layer on the host. UpperRetained means that it is in ContainerConfig.LayerDir.
	Upper         string
	UpperRetained bool
	// UID, GID and Groups are the IDs with which the program runs. Groups has at most the first MaxReportedGroups.
	UID, GID int
	Groups   []int
	// Warnings list the settings that the machine did not permit.
	Warnings []string
}

// ExecConfig defines the program that Exec runs.
type ExecConfig struct {
	Args []string `json:"args"`
	// Env is added to the container's environment.
	Env []string `json:"env,omitempty"`
	// Cwd is the working directory; the default is the container's.
	Cwd string `json:"cwd,omitempty"`
	TTY bool   `json:"tty,omitempty"`
	// User replaces the container's User.Name, unless it is empty. With NonRoot, that user must not be root.
	User    string `json:"user,omitempty"`
	NonRoot bool   `json:"nonRoot,omitempty"`
	// Detach makes Exec return 0 once the program runs. The program gets no streams, and ends with the container at the latest.
	Detach bool `json:"detach,omitempty"`
}

// Streams are the caller's ends of the streams for Exec and Attach; any may be nil. The program's
// input is closed at the end of Stdin. Exec returns when the program ends, even if Stdin has not
// been read to its end.
type Streams struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Resize delivers new sizes of the terminal.
	Resize <-chan Size
}

// Size is the size of a terminal in characters.
type Size struct {
	Width  uint16 `json:"width"`
	Height uint16 `json:"height"`
}

// Validate returns an error if the configuration is invalid.
func (c ContainerConfig) Validate() error {
	if err := validID("container id", c.ID); err != nil {
		return err
	}
	if len(c.Args) == 0 || c.Args[0] == "" {
		return fmt.Errorf("container %q has no program to run: %w", c.Name, ErrInvalid)
	}
	if len(c.Layers) == 0 {
		return fmt.Errorf("container %q has no image layers: %w", c.Name, ErrInvalid)
	}
	for _, l := range c.Layers {
		if !filepath.IsAbs(l) {
			return fmt.Errorf("image layer %q is not an absolute path: %w", l, ErrInvalid)
		}
	}
	for _, m := range c.Mounts {
		if !path.IsAbs(m.Target) || path.Clean(m.Target) == "/" {
			return fmt.Errorf("mount target %q is not a path below /: %w", m.Target, ErrInvalid)
		}
		isBind := m.Type == "" || m.Type == "bind"
		if isBind && !filepath.IsAbs(m.Source) {
			return fmt.Errorf("source %q of mount %s is not an absolute path: %w", m.Source, m.Target, ErrInvalid)
		}
	}
	for _, v := range c.Volumes {
		if !path.IsAbs(v) || path.Clean(v) == "/" {
			return fmt.Errorf("volume %q is not a path below /: %w", v, ErrInvalid)
		}
	}
	if c.Cwd != "" && !path.IsAbs(c.Cwd) {
		return fmt.Errorf("working directory %q is not an absolute path: %w", c.Cwd, ErrInvalid)
	}
	for _, e := range c.Env {
		if i := strings.IndexByte(e, '='); i < 1 || strings.IndexByte(e, 0) >= 0 {
			name, _, _ := strings.Cut(e, "=") // the value may be secret
			return fmt.Errorf("environment entry %q is not NAME=value, or contains a zero byte: %w", name, ErrInvalid)
		}
	}
	if c.UnmaskedProc && c.FirstID == 0 {
		return fmt.Errorf("container %q: an unmasked /proc needs a user namespace: %w", c.Name, ErrInvalid)
	}
	switch c.Seccomp {
	case "", SeccompDefault, SeccompUnconfined:
	default:
		if !filepath.IsAbs(c.Seccomp) {
			return fmt.Errorf("seccomp profile %q is neither %s, %s nor an absolute path: %w",
				c.Seccomp, SeccompDefault, SeccompUnconfined, ErrInvalid)
		}
	}
	return nil
}

// MaxReportedGroups limits Container.Groups. A pod can have thousands of groups, and the status of each container repeats them.
const MaxReportedGroups = 64
