package walk

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// populate gives a snapshot to a new claim as VolSync's volume populator does, and compares an export of that claim with the snapshot.
// The recovery deletes the claims.
func populate(u *call) {
	snapshot, claim := u.chooseSnapshot()
	if snapshot == "" {
		return
	}
	ok := true
	run := func(format string, args ...any) string {
		if !ok {
			return ""
		}
		r := u.wherry(format, args...)
		if u.isIdeal() {
			u.must(r)
		}
		ok = r.ok()
		return r.stdout
	}
	node := u.choose("node", u.cluster.nodeNames()...)
	mode := u.choose("mode", "ReadWriteOnce", "ReadOnlyMany")
	size := run("get volumesnapshot %s -o jsonpath={.status.restoreSize}", snapshot)
	create := func(name, group, kind string) (uid string) {
		const manifest = `{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": %q, "annotations": {%q: %q}}, ` +
			`"spec": {"accessModes": [%q], "resources": {"requests": {"storage": %q}}, ` +
			`"dataSourceRef": {"apiGroup": %q, "kind": %q, "name": %q}}}`
		return run("create -o jsonpath={.metadata.uid} -f - <<<'%s'",
			fmt.Sprintf(manifest, name, claims.SelectedNode, node, mode, size, group, kind, snapshot))
	}
	target := u.app.newName(claim + "-populated")
	prime := target + "-prime"
	uid := create(target, "walk.test", "Archive")
	volume := "pvc-" + create(prime, claims.SnapshotGroup, claims.SnapshotKind)
	limit := generous(remedyTime)
	run("wait pvc/%s --for jsonpath={.status.phase}=Bound --timeout %v", prime, limit)
	run(`patch pv/%s -p '{"spec": {"claimRef": {"name": %q, "uid": %q}}}'`, volume, target, uid)
	run("wait pvc/%s --for jsonpath={.status.phase}=Lost --timeout %v", prime, limit)
	run("delete pvc %s", prime)
	run(`wait pv/%s --for 'jsonpath={.metadata.annotations.local\.wherry\.dev/stamp}' --timeout %v`, volume, limit) // the copy has ended
	file := u.app.name + "-" + target + ".tar"
	run("volume export %s %s", target, file)
	if ok {
		u.change(func(i *intent) { i.asides = append(i.asides, exportedCopy{claim: claim, name: snapshot, file: file}) })
	}
}

// isLeftByPopulate reports whether an interrupted populate has left a claim without a volume.
func isLeftByPopulate(c *corev1.PersistentVolumeClaim) bool {
	lacksVolume := c.Spec.VolumeName == "" || c.Status.Phase == corev1.ClaimLost
	return c.Spec.DataSourceRef != nil && lacksVolume && c.DeletionTimestamp == nil
}
