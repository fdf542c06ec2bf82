package doctor

import (
	"testing"

	"github.com/wherry-project/wherry/internal/network/replicalink"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

// The doctor repeats a port and a kernel version from noded's packages, because these packages build only for Linux.
func TestReplicasCheckAgreesWithNoded(t *testing.T) {
	if replicaPort != replicalink.Port {
		t.Errorf("the doctor checks port %d, but the link uses port %d", replicaPort, replicalink.Port)
	}
	for _, release := range []string{"5.15.0-91-generic", "6.0.19", "6.1.0-9-amd64", "6.2.0", "6.12.43", "7.0.1", "10.0.0"} {
		f := healthy()
		f["proc/sys/kernel/osrelease"] = release + "\n"
		findings := Run(Machine{Root: f.write(t)}, Plan{Node: Role{Wanted: true}}, []string{Replicas})
		if refusal := drbd.CheckRelease(release); (len(findings) > 0) != (refusal != nil) {
			t.Errorf("Linux %s: the doctor finds %q, but noded says %v", release, findings, refusal)
		}
	}
}
