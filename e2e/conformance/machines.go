package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"

	"github.com/wherry-project/wherry/internal/testbed"
)

// machineAreas has the tests that need more of a kernel than a testbed can count on, by the area in which they are reported.
// TestKubernetesSuite in e2e/vm runs these areas on virtual machines.
var machineAreas = map[string]*regexp.Regexp{
	"vm-network": named(`SCTPConnectivity`, `PrivilegedPod should enable privileged commands`), // the latter adds a dummy link
	"vm-nfs":     named(`\[Driver: nfs`, `PersistentVolumes NFS`, `DynamicProvisioner External`),
	// These tests restart a container of a Guaranteed pod, and then check its out-of-memory score, which needs CAP_SYS_RESOURCE.
	"vm-resources": named(
		`guaranteed qos - 1 container with resize policy.* cpu (& mem )?restart .*resizing (only pod-level )?cpu`,
		`guaranteed qos - 1 container with resize policy.* mem restart .*resizing (only pod-level |cpu & )?mem`),
}

// exactly returns a pattern that matches the named tests.
func exactly(names []string) *regexp.Regexp {
	var patterns []string
	for _, name := range names {
		patterns = append(patterns, regexp.QuoteMeta(name)+"$")
	}
	return named(patterns...)
}

// sample returns the exclusion of all but one in every n tests, rounded up. The sample consists of the tests whose names have
// the lowest SHA-256, so it is arbitrary, but the same in each run.
func sample(names []string, n int) exclusions {
	names = slices.SortedFunc(slices.Values(names), func(a, b string) int {
		x := sha256.Sum256([]byte(a))
		y := sha256.Sum256([]byte(b))
		return bytes.Compare(x[:], y[:])
	})
	rest := names[(len(names)+n-1)/n:]
	if len(rest) == 0 {
		return nil
	}
	return exclusions{{state: notRun, reason: fmt.Sprintf("outside the sample of one test in %d", n), tests: exactly(rest)}}
}

// client runs a command on a computer that reaches the cluster. An exit code other than 0 is a *testbed.ExitError.
type client func(context.Context, testbed.Command) error

// here is the client of a cluster that this process reaches.
func here(ctx context.Context, c testbed.Command) error {
	cmd := exec.CommandContext(ctx, c.Argv[0], c.Argv[1:]...)
	cmd.Env = []string{"PATH=/usr/bin:/bin", "HOME=" + os.Getenv("HOME")} // without a proxy
	cmd.Stdout = c.Stdout
	cmd.Stderr = c.Stderr
	err := cmd.Run()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		return &testbed.ExitError{Host: "this computer", Argv: c.Argv, Code: exit.ExitCode()}
	}
	return err
}
