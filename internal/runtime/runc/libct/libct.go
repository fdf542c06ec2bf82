//go:build cgo && seccomp

// Package libct creates containers and runs programs in them with libcontainer. Only podrun links
// it; other programs start podrun with a shim.Launch.
//
// No mount of a container is in the host's mount namespace: podrun mounts the root file system in
// a new mount namespace, which becomes the container's; see handOverMounts. Therefore nothing has
// to be unmounted after a container has ended, in whatever way.
package libct

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	goruntime "runtime"

	"github.com/opencontainers/cgroups"
	_ "github.com/opencontainers/cgroups/devices" // lets libcontainer set device rules
	"github.com/opencontainers/runc/libcontainer"
	_ "github.com/opencontainers/runc/libcontainer/nsenter" // C code that runs before Go in `init`
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// Main is the main function of podrun. It does not return if this process is an init that
// libcontainer started.
func Main() int {
	if len(os.Args) == 2 && os.Args[1] == "init" {
		goruntime.LockOSThread() // the signal mask and the timer slack belong to the thread that will execute the program
		setTimerSlack(usualSlack)
		if err := resetSignals(); err != nil {
			fmt.Fprintln(os.Stderr, "podrun:", err)
			return 1
		}
		seccompInInit()
		libcontainer.Init()
	}
	// Namespaces belong to threads, so everything must run on this thread.
	goruntime.LockOSThread()
	slowMonitor()
	setTimerSlack(monitorSlack)      // for the monitor of the init, which inherits it
	_ = os.Setenv("GOMAXPROCS", "1") // for the init, which would otherwise stop its runtime to change the value
	if len(os.Args) == 2 && os.Args[1] == shim.RunnerArg {
		_ = serve() // noded needs no reason: it starts another runner
		return 1
	}
	unix.CloseOnExec(requestFD)
	unix.CloseOnExec(resultFD)
	result := os.NewFile(resultFD, "result")
	out, err := run()
	if err != nil {
		out = &shim.Launched{Error: shim.AsError(err)}
	}
	out.Format = shim.Format
	if err := json.NewEncoder(result).Encode(out); err != nil {
		return 1
	}
	return 0
}

// The file descriptors for the communication between podshim and podrun.
const (
	requestFD = 3
	resultFD  = 4
	consoleFD = 5
)

func run() (*shim.Launched, error) {
	warmUp()
	in := os.NewFile(requestFD, "request")
	b, err := io.ReadAll(in)
	in.Close()
	if err != nil {
		return nil, err
	}
	var l shim.Launch
	if err := json.Unmarshal(b, &l); err != nil {
		return nil, shim.Errorf(shim.KindInternal, "podrun must be started by podshim: %v", err)
	}
	if l.Format != shim.Format {
		return nil, shim.Errorf(shim.KindInternal, "podshim uses format %d, but podrun supports %d: they are from different releases",
			l.Format, shim.Format)
	}
	switch l.Op {
	case shim.OpCreate:
		return create(&l)
	case shim.OpExec:
		out, _, err := execute(&l)
		return out, err
	}
	return nil, shim.Errorf(shim.KindInvalid, "podrun does not support the request %q", l.Op)
}

// warmUp fills caches that every request needs. The podrun of a spare shim starts before its request exists.
func warmUp() {
	for _, v := range []any{shim.Launch{}, runtime.ContainerConfig{}, libcontainer.State{}} {
		_, _ = json.Marshal(v) // package json analyses each type once
	}
	if !cgroups.IsCgroup2UnifiedMode() {
		_, _ = cgroups.GetCgroupMounts(false) // reads the mount table once; a later call reports the error
	}
}

// startError returns the error of a program that could not be started, with libcontainer's
// message.
func startError(err error) error {
	if known, ok := errors.AsType[*shim.Error](err); ok {
		return known
	}
	kind := shim.KindStart
	if messages.CommandNotFound(err.Error()) {
		kind = shim.KindNoCommand
	}
	return shim.Errorf(kind, "%v", err)
}
