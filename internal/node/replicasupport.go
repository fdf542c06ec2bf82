package node

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/drbdversion"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// replicaSupport finds out whether the machine can hold replicas of volumes. It loads no module and starts no program.
// It is not safe for concurrent use.
type replicaSupport struct {
	root     string
	lookPath func(program string) (string, error)

	// modules has the lines about the needed modules from the kernel's lists, when the lists had this modification time.
	modules  string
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
	modules := s.listedModules(release)
	for _, module := range []string{"drbd", "wireguard"} {
		_, err := os.Stat(beneath.Join(s.root, "sys", "module", module))
		if err != nil && !strings.Contains(modules, "/"+module+".ko") {
			return fmt.Sprintf("the kernel lacks the module %s: run `wherry doctor` on the node", module)
		}
	}
	if err := drbdversion.Check(line(beneath.Path(s.root, "proc/drbd")), modules); err != nil {
		return err.Error()
	}
	return claims.ReplicasSupported
}

// listedModules returns the lines about DRBD and WireGuard from the lists of installed and built-in modules. The lists are large, so it
// reads them only after they have changed.
func (s *replicaSupport) listedModules(release string) string {
	dir := beneath.Join(s.root, "lib", "modules", release)
	info, err := os.Stat(beneath.Path(dir, "modules.dep"))
	if err != nil {
		return ""
	}
	if info.ModTime().Equal(s.modified) {
		return s.modules
	}
	var found []byte
	for _, name := range []string{"modules.dep", "modules.builtin"} {
		list, _ := os.ReadFile(beneath.Path(dir, name)) // a list that cannot be read has no modules
		for entry := range bytes.Lines(list) {
			if bytes.Contains(entry, []byte("/drbd")) || bytes.Contains(entry, []byte("/wireguard")) {
				found = append(found, entry...)
			}
		}
	}
	s.modules = string(found)
	s.modified = info.ModTime()
	return s.modules
}
