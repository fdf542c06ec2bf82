package shared

import (
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestWayBackFromTheTrash follows the procedures that need no backups.
func TestWayBackFromTheTrash(t *testing.T) {
	t.Parallel()
	restore := fixture.Choosing("wherry restore pvc/photos --yes", "deleted")
	fixture.FollowManual(&harness.Cluster{T: t, Bed: harness.Shared.Testbed}, "trash", []fixture.Procedure{
		{Name: "a claim was deleted", Steps: []string{fixture.DeleteApplication, restore}, Want: "newest"},
		{Name: "its successor was deleted too", Steps: []string{
			fixture.DeleteApplication,
			fixture.DeleteApplication + " --ignore-not-found",
			"wherry restore pvc/photos --to $volume --yes",
		}, Want: "newest"},
		{Name: "an import", Steps: []string{
			"wherry scale deploy/photos --replicas=0",
			"cd $(mktemp -d); echo imported >file; wherry volume import photos . --evict",
		}, Want: "imported"},
	}, func() {})
}

// TestForgedClaims has claims that name the volume of another namespace, also when only its data are left.
func TestForgedClaims(t *testing.T) {
	t.Parallel()
	d := &harness.Cluster{T: t, Bed: harness.Shared.Testbed}
	victim := fixture.Site{Cluster: d, Namespace: harness.Namespace(t)}
	victim.Do("cd $(mktemp -d); echo secret >file; wherry volume import photos . --size 16Mi --node n1")
	volume := victim.Do("wherry get pvc photos -o jsonpath={.spec.volumeName}")
	d.AwaitStamps(victim.Namespace, "photos")
	const forged = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %s, annotations: {%s}}
spec: {volumeName: %s, accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---`
	taker := fixture.Site{Cluster: d, Namespace: "taker", Manifests: fmt.Sprintf(forged, "named", "", volume) +
		fmt.Sprintf(forged, "bound", `pv.kubernetes.io/bind-completed: "yes"`, volume)}
	taker.Sync()
	t.Cleanup(func() { harness.CleanUp(t, "", "delete", "namespace", taker.Namespace) })
	refuses := func(commands ...string) {
		t.Helper()
		for _, claim := range []string{"named", "bound"} {
			for _, command := range commands {
				d.Fails("not bound to it", "wherry -n taker volume "+strings.Replace(command, "CLAIM", claim, 1))
			}
		}
	}
	const fill = "import CLAIM $(mktemp -d) --node n1"
	refuses(fill, "export CLAIM -", "move CLAIM n2")

	victim.Do(`wherry patch pv ` + volume + ` -p '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}'
		wherry delete pvc/photos pv/` + volume)
	d.Says(testbed.Client, "retained, volume "+volume, "wherry", "-n", victim.Namespace, "volume", "list")
	refuses(fill)
	d.Restore("pvc/photos -n " + victim.Namespace)
	got := victim.Do("wherry volume export photos - 2>/dev/null | tar -xO ./file")
	if got != "secret" {
		t.Errorf("the victim's claim has %q, want its data", got)
	}
	victim.Do(`wherry patch pv ` + volume + ` -p '{"spec": {"persistentVolumeReclaimPolicy": "Delete"}}'`)
}

// TestDamagedClaimIsRepaired deletes the pod of a damaged claim, whose successor is there at once.
func TestDamagedClaimIsRepaired(t *testing.T) {
	t.Parallel()
	s := fixture.Site{Cluster: &harness.Cluster{T: t, Bed: harness.Shared.Testbed}, Namespace: harness.Namespace(t),
		Manifests: fixture.Photos}
	s.Send("apply")
	s.Write("saved")
	const device = `/sys/fs/ext4/$(wherry exec deploy/photos -- cat /proc/mounts | sed -n 's,^/dev/\(loop[0-9]*\) /data .*,\1,p')`
	s.Do("wherry exec deploy/photos -- sync; echo test >" + device + "/trigger_fs_error; wherry delete pod --all")
	s.Reads("saved")
	if count := s.Do("cat " + device + "/errors_count"); count != "0" {
		t.Errorf("the next pod has a file system with %s errors, want it repaired", count)
	}
}
