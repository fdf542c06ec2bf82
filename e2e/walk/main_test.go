// Package walk tests all features together: a random walk of the manual's commands and of faults, on a testbed with several
// applications. docs/internals/walk.md describes the checks, and how to add an action.
package walk

import (
	"flag"
	"os"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/harness"
)

var (
	firstSeed  = flag.Uint64("seed", 5, "the seed of the first testbed; each further testbed gets the next seed")
	duration   = flag.Duration("duration", 0, "the time after which no further round begins; 0 runs the short walk of `make test-all`")
	selection  = flag.String("actions", "", "the actions and faults, separated by commas; by default, half of the actions for each seed")
	scriptFile = flag.String("script", "", "a script to replay instead of the random walk")
	firstWrite = flag.Int("write", 1, "the write at which a sweep begins with its first fault, to continue an earlier sweep")
	shrinkTime = flag.Duration("shrink", 0, "the time after which no further attempt to shorten a failing script begins")
	strict     = flag.Bool("strict", false, "fail also for a known failure")
	output     = flag.String("output", "", "the directory for the scripts and logs of failures; by default, they are only printed")
)

// Each limit ends a wait for a condition, so it delays only a failure.
const (
	// commandLimit is the time after which the user interrupts a command.
	commandLimit = time.Minute
	// updateLimit is commandLimit for a `compose up` that must end. It makes a restore point, and waits for several crashes.
	updateLimit = 2 * commandLimit
	// backupLimit is commandLimit for backups. restic takes seconds to create the repository of each new volume.
	backupLimit = harness.Patience
	// silenceLimit is how long an application may be down without a problem. status reports most causes after two minutes.
	silenceLimit = 150 * time.Second
	// restLimit is how long the cluster may go on writing and cleaning up after its applications are back.
	restLimit = 90 * time.Second
)

// generous returns a limit as it applies to this run. `make test-all` may run on a busy machine, and must not fail for that reason.
func generous(limit time.Duration) time.Duration {
	if *duration == 0 {
		return 3 * limit
	}
	return limit
}

// pollInterval is the time between two looks at a condition.
const pollInterval = 300 * time.Millisecond

func TestMain(m *testing.M) {
	os.Exit(harness.MainWithoutCluster(m))
}
