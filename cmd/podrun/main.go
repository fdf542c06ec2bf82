//go:build cgo && seccomp

// Command podrun creates one container, or runs a program in an existing container, and exits.
// podshim starts it and becomes the parent of the program. As noded's runner, podrun stays for
// further execs. It is the only program that links libcontainer, and the only one that needs cgo:
//
//	CGO_ENABLED=1 go build -tags "seccomp netgo osusergo" -ldflags '-s -w -extldflags "-static"'
package main

import (
	"fmt"
	"os"

	"github.com/wherry-project/wherry/internal/base/filecopy"
	"github.com/wherry-project/wherry/internal/runtime/runc/libct"
)

func main() {
	if len(os.Args) != 3 || os.Args[1] != filecopy.Arg {
		os.Exit(libct.Main())
	}
	// This process is an exec in a container.
	if err := filecopy.Serve(os.Args[2], os.Stdin, os.Stdout, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
