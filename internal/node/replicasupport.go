package node

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// replicaSupport finds out whether the machine can hold replicas of volumes. It loads no module and starts no program.
// It is not safe for concurrent use.
type replicaSupport struct {
	root     string
	lookPath func(program string) (string, error)

	// unlisted has the modules that the kernel's lists of modules lacked when the lists had this modification time.
	unlisted []string
	modified time.Time
}

// check returns the value of the annotation claims.ReplicaSupport.
func (s *replicaSupport) check() string {
	release := line(beneath.Path(s.root, "proc/sys/kernel/osrelease"))
	if err := drbd.CheckRelease(release); err != nil {
		return err.Error()
	}
	for _, program := range []string{"drbdsetup", "drbdmeta"} {
		if _, err := s.lookPath(program); err != nil {
			return program + " is missing: install the package drbd-utils"
		}
	}
	for _, module := range s.unlistedModules(release) {
		if _, err := os.Stat(beneath.Join(s.root, "sys", "module", module)); err != nil {
			return fmt.Sprintf("the kernel lacks the module %s: run `wherry doctor` on the node", module)
		}
	}
	return claims.ReplicasSupported
}

// unlistedModules returns the needed modules that are neither installed nor built in. The lists are large, so it reads them only
// after they have changed.
func (s *replicaSupport) unlistedModules(release string) []string {
	needed := []string{"drbd", "wireguard"}
	dir := beneath.Join(s.root, "lib", "modules", release)
	info, err := os.Stat(beneath.Path(dir, "modules.dep"))
	if err != nil {
		return needed
	}
	if info.ModTime().Equal(s.modified) {
		return s.unlisted
	}
	for _, name := range []string{"modules.dep", "modules.builtin"} {
		list, _ := os.ReadFile(beneath.Path(dir, name)) // a list that cannot be read has no modules
		needed = slices.DeleteFunc(needed, func(module string) bool { return bytes.Contains(list, []byte("/"+module+".ko")) })
	}
	s.unlisted = needed
	s.modified = info.ModTime()
	return needed
}
