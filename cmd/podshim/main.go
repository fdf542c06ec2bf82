// Command podshim is the parent process of one pod's containers. noded starts one per pod. The
// shim outlives noded, holds the containers' streams, writes their logs and exit codes to disk,
// and answers noded's requests on a Unix socket. To create a container it starts podrun, whose
// orphans it inherits as child subreaper.
//
// It takes one argument, the pod's directory, and inherits its listening socket as file
// descriptor 3; a spare shim gets both later. To save memory in every pod, it links only a
// small part of the standard library.
package main

import (
	"fmt"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

func main() {
	if len(os.Args) == 3 && os.Args[1] == pauseArg {
		fmt.Fprintln(os.Stderr, "podshim: become the pod's process 1:", becomePause(os.Args[2]))
		os.Exit(1)
	}
	spare := len(os.Args) == 3 && os.Args[0] == shim.SpareName
	if len(os.Args) != 2 && !spare {
		fmt.Fprintln(os.Stderr, "podshim is started by noded: podshim POD-DIRECTORY, with a listening socket as file descriptor 3")
		os.Exit(2)
	}
	// A shim produces little garbage, and a node may run hundreds of them.
	debug.SetGCPercent(25)
	if err := run(spare); err != nil {
		fmt.Fprintln(os.Stderr, "podshim:", err)
		os.Exit(1)
	}
}

func run(spare bool) (err error) {
	// A SIGTERM for the whole cgroup also reaches the containers: wait for them.
	term := make(chan os.Signal, 1)
	signal.Notify(term, syscall.SIGTERM)
	signal.Ignore(syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGALRM)
	s := newServer()
	dir := os.Args[1]
	socket := 3
	if spare {
		if dir, socket, err = s.awaitPod(os.Args[1]); err != nil {
			return err
		}
	}
	if s.pod, err = shim.ReadPod(dir); err != nil {
		return err
	}
	// The socket and the pod's files exist before this process gets the pod, so noded is already
	// waiting for a response: report errors there.
	l, err := listen(socket)
	if err != nil {
		return err
	}
	s.failed = s.prepare()
	go func() {
		<-term
		s.quitWhenIdle()
	}()
	return s.serve(l)
}
