//go:build cgo && seccomp

package libct

import (
	"encoding/json"
	"fmt"
	"math"

	"github.com/opencontainers/runc/libcontainer"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// execute starts another program in a running container.
func execute(l *shim.Launch) (*shim.Launched, *libcontainer.Process, error) {
	var cfg runtime.ContainerConfig
	if err := json.Unmarshal(l.Config, &cfg); err != nil {
		return nil, nil, err
	}
	var x runtime.ExecConfig
	if err := json.Unmarshal(l.Exec, &x); err != nil {
		return nil, nil, err
	}
	if l.Result == nil {
		return nil, nil, shim.Errorf(shim.KindInternal, "podshim's exec request names no container")
	}
	out := &shim.Launched{UID: l.Result.UID, GID: l.Result.GID, Groups: l.Result.Groups}
	if x.User != "" {
		cfg.User.Name = x.User
		id, err := lookup(fmt.Sprintf("/proc/%d/root", l.Result.PID), cfg.User)
		if err != nil {
			return nil, nil, err
		}
		// The kernel takes only the low 32 bits of a number from the container's /etc/passwd, and -1 would keep root.
		if x.NonRoot && (id.uid <= 0 || id.uid > math.MaxInt32) {
			return nil, nil, shim.Errorf(shim.KindInvalid, "user %q is root, which runAsNonRoot forbids; choose another user", x.User)
		}
		out.UID = id.uid
		out.GID = id.gid
		out.Groups = id.groups
	}
	if err := handOverStreams(cfg.FirstID, identity{uid: out.UID, gid: out.GID, groups: out.Groups}); err != nil {
		return nil, nil, err
	}
	ct, err := libcontainer.Load(shim.StateRoot(l.RunDir), l.ID)
	if err != nil {
		return nil, nil, startError(err)
	}
	// libcontainer finds the namespaces by the container's process ID, which the kernel may have reused.
	if status, err := ct.Status(); err != nil {
		return nil, nil, startError(err)
	} else if status == libcontainer.Stopped {
		return nil, nil, errEnded()
	}
	dir := x.Cwd
	if dir == "" {
		dir = cwd(cfg.Cwd)
	}
	p := &libcontainer.Process{
		Args: x.Args, Env: env(append(cfg.Env[:len(cfg.Env):len(cfg.Env)], x.Env...), x.TTY), Cwd: dir,
		UID: out.UID, GID: out.GID, AdditionalGroups: out.Groups,
	}
	setOOMScore(cfg.OOMScoreAdj, &out.Warnings)
	setStreams(p, x.TTY, l.Size)
	config := ct.Config()
	if err := start(ct, p, &config); err != nil {
		return nil, nil, startError(err)
	}
	if out.PID, err = p.Pid(); err != nil {
		return nil, nil, err
	}
	return out, p, nil
}

func errEnded() error { return shim.Errorf(shim.KindNotRunning, "the container is not running") }
