// Package testkit contains helpers that tests share: a goroutine leak check, waiting with a deadline, skipping without
// root, scratch network namespaces, loopback addresses, gRPC servers and random API objects. Only tests import it.
package testkit

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// pause is the interval at which Eventually calls its condition.
const pause = 5 * time.Millisecond

// NeedsRoot skips the test, with a reason, if it does not run as root. In CI (with CI=true in the
// environment) the test fails instead, so that no test is skipped there unnoticed.
func NeedsRoot(t testing.TB) {
	t.Helper()
	Needs(t, os.Geteuid() == 0, "not root: this test makes namespaces, mounts or kernel rules of its own")
}

// Needs skips the test with the given reason unless has is true. In CI the test fails instead.
func Needs(t testing.TB, has bool, reason string) {
	t.Helper()
	switch {
	case has:
	case os.Getenv("CI") == "true":
		t.Fatalf("cannot run in CI: %s", reason)
	default:
		t.Skip(reason)
	}
}

// Capable reports whether the process has a capability, such as unix.CAP_SYS_RESOURCE, which even root lacks in many
// containers. It is for tests that check one behaviour with the capability and another without.
func Capable(t testing.TB, capability uint) bool {
	t.Helper()
	var sets [2]unix.CapUserData
	if err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0]); err != nil {
		t.Fatal(err)
	}
	return sets[capability/32].Effective&(1<<(capability%32)) != 0
}

// endTimeout bounds the wait for goroutines that were asked to end. It is long because they may be
// delayed on a busy machine.
const endTimeout = time.Minute

// Leaks fails the test if goroutines that were started after this call still run at the end of the
// test. Call it first in the test, so that its check runs after all other cleanups.
func Leaks(t testing.TB) {
	t.Helper()
	leaks(t, endTimeout)
}

func leaks(t testing.TB, patience time.Duration) {
	t.Helper()
	before := goleak.IgnoreCurrent()
	t.Cleanup(func() {
		if !t.Failed() {
			if err := ended(patience, before); err != nil {
				t.Error(err)
			}
		}
	})
}

// LeaksMain runs a package's tests and returns the exit code. It is 1 if all tests pass but
// goroutines are left.
func LeaksMain(m *testing.M, but ...goleak.Option) int {
	code := m.Run()
	if code != 0 {
		return code
	}
	if err := ended(endTimeout, but...); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// ended waits until no goroutines are left, for longer than goleak's own half second.
func ended(patience time.Duration, but ...goleak.Option) error {
	for deadline := time.Now().Add(patience); ; {
		err := goleak.Find(but...)
		if err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// Eventually calls cond until it returns nil. After timeout, the test fails immediately with cond's
// last error.
func Eventually(t testing.TB, timeout time.Duration, cond func() error) {
	t.Helper()
	if err := Until(t, timeout, cond); err != nil {
		t.Fatalf("condition not met after %v: %v", timeout, err)
	}
}

// Until is Eventually for goroutines other than the test's own. Instead of ending the test, it
// returns cond's last error.
func Until(t testing.TB, timeout time.Duration, cond func() error) error {
	t.Helper()
	deadline := time.Now().Add(timeout)
	for {
		err := cond()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		if !wake.Sleep(t.Context(), pause) {
			return err
		}
	}
}

// Retry is Eventually for an action instead of a condition. It repeats attempt only after an error for which
// awaited reports true. Any other error fails the test at once, so that a later attempt cannot hide a fault.
func Retry(t testing.TB, timeout time.Duration, awaited func(error) bool, attempt func() error) {
	t.Helper()
	Eventually(t, timeout, func() error {
		t.Helper()
		err := attempt()
		if err != nil && !awaited(err) {
			t.Fatalf("%v", err)
		}
		return err
	})
}

// RetryOnConflict is Retry for an action that may fail with apierr.ErrConflict, such as an update of an object
// that controllers write too.
func RetryOnConflict(t testing.TB, timeout time.Duration, attempt func() error) {
	t.Helper()
	Retry(t, timeout, func(err error) bool { return errors.Is(err, apierr.ErrConflict) }, attempt)
}

// Cgroup returns the path of a top-level cgroup for this process's tests. The name contains the process ID, by which the
// runner of `make test` recognizes and removes the cgroup if the process is killed.
func Cgroup(name string) string {
	return fmt.Sprintf("/wherry-test-%d-%s", os.Getpid(), name)
}
