package vm

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/parity"
)

// TestCgroupsLikeDocker compares the limits of Compose services with Docker's, on cgroup v2. Only there can the kernel kill
// a whole container for one process's memory.
func TestCgroupsLikeDocker(t *testing.T) {
	m := newLAN(t).machines(1)[0]
	cluster(m, m)
	m.run("test -e /sys/fs/cgroup/cgroup.controllers")
	guest := parity.Machine{
		Compose: parity.WherryCompose,
		Bash: func(script string) (string, error) {
			return m.try("bash -c '" + strings.ReplaceAll(script, "'", `'\''`) + "'")
		},
		Patience: patience,
	}
	parity.CheckWherry(t, parity.Cgroups, guest.Run(t, parity.Cgroups))
}
