package main

import (
	"fmt"
	"os"

	"github.com/wherry-project/wherry/internal/testbed"
)

// becomeHost does not return if this process is the init process of a testbed's host.
func becomeHost() {
	if testbed.IsHost(os.Args) {
		fmt.Fprintln(os.Stderr, testbed.Host(os.Args))
		os.Exit(1)
	}
}
