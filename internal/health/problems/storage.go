package problems

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/ptr"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/store"
)

func (f *finder) claims() {
	for key, c := range each[*corev1.PersistentVolumeClaim](f, claimsKey, "") {
		v := get[*corev1.PersistentVolume](f, keyOf(volumes, "", c.Spec.VolumeName))
		switch f.count(claimsKey, c.Namespace, c.Status.Phase == corev1.ClaimBound); {
		case c.Status.Phase == corev1.ClaimLost:
			f.add(key, "ClaimLost", f.event(c, "").FirstTimestamp.Time, "its PersistentVolume was deleted").critical().
				fix("`wherry volume list` shows whether a node still has the data. Otherwise restore them", "backup restore %s", c.Name)
		case c.Status.Phase != corev1.ClaimBound:
			f.pendingClaim(key, c)
		case v != nil && claims.LocalNode(v) != "":
			f.localClaim(key, c, v)
		}
	}
	for _, node := range slices.Sorted(maps.Keys(f.Nodes)) {
		for _, u := range f.Nodes[node].FullClaims {
			key := keyOf(claimsKey, u.GetNamespace(), u.GetName())
			if c := get[*corev1.PersistentVolumeClaim](f, key); c != nil && f.find(key, "space") == nil && UsedOn(f.snap, key, node) {
				f.fullClaim(key, c, u)
			}
		}
	}
}

// UsedOn reports whether a pod of a node uses a claim, so that the node may speak for the claim.
func UsedOn(s *store.Snapshot, claim api.Key, node string) bool {
	for r := range s.ByField(pods, "spec.nodeName", node) {
		if r.Namespace != claim.Namespace {
			continue
		}
		if p, err := store.Decode[*corev1.Pod](s, r); err == nil &&
			slices.ContainsFunc(claims.OfPod(p), func(u claims.Use) bool { return u.Claim == claim.Name }) {
			return true
		}
	}
	return false
}

func doubled(q *resource.Quantity) string {
	return resource.NewQuantity(2*claims.Bytes(q), q.Format).String()
}

func (f *finder) fullClaim(key api.Key, c *corev1.PersistentVolumeClaim, u *wherryv1.ClaimUsage) {
	has := c.Status.Capacity.Storage()
	one := f.add(key, "ClaimFull", time.Unix(u.GetFullSince(), 0), "it is %d %% full (size: %s)", u.GetPercent(), has).about("space").
		fix("Delete files, or enlarge it", "patch pvc/%s -p %s", c.Name,
			`{"spec":{"resources":{"requests":{"storage":"`+doubled(has)+`"}}}}`)
	if one.Critical = u.GetPercent() >= 99; c.Spec.Resources.Requests.Storage().Cmp(*has) > 0 {
		one.Cause += ", and it has not grown yet"
		one.quote(f.event(c, corev1.EventTypeWarning)).fix("Its Events say what it waits for", "describe %s", one.target())
	}
}

func (f *finder) pendingClaim(key api.Key, c *corev1.PersistentVolumeClaim) {
	class, _ := claims.FindClass(claims.ClassOf(c), func(name string) (*storagev1.StorageClass, error) { // which cannot fail
		return get[*storagev1.StorageClass](f, keyOf("storageclasses.storage.k8s.io", "", name)), nil
	})
	since, e := c.CreationTimestamp.Time, f.event(c, "")
	switch {
	case class == nil && claims.ClassOf(c) != "" && c.Spec.VolumeName == "":
		f.add(key, "ClaimPending", since, "its StorageClass %q does not exist", claims.ClassOf(c)).
			fix("It has no data yet. Remove storageClassName from its manifest. Before you apply that again, delete it", "delete pvc/%s",
				c.Name)
	case e.Type == corev1.EventTypeWarning:
		f.add(key, "ClaimPending", since, "it gets no volume").quote(e).
			fix("It has no data yet. Correct its manifest. Before you apply that again, delete it", "delete pvc/%s", c.Name)
	case class == nil || ptr.Deref(class.VolumeBindingMode, "") != storagev1.VolumeBindingWaitForFirstConsumer ||
		c.Spec.VolumeName != "" || class.Provisioner != claims.LocalDriver && c.Annotations[claims.SelectedNode] != "":
		f.add(key, "ClaimPending", since, "no PersistentVolume fits it, and no driver has created a volume").
			fix("Create a volume, or check the driver of its class", "describe pvc/%s", c.Name).Quiet = f.recent(since, patience)
	}
}

func (f *finder) localClaim(key api.Key, c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) {
	node := nodeKey(claims.Home(v))
	transfer := claims.TransferOf(v)
	_, exists := f.snap.Get(node)
	recovering, failure := slices.Contains(f.recovery.Volumes, v.Name), f.event(c, "RestoreFailed")
	switch down := cmp.Or(f.find(node, ""), f.find(node, "volumes")); {
	case down != nil:
		f.add(key, "ClaimUnavailable", down.Since, "its data are on a node that is not available").under(down)
	case !exists && !recovering:
		f.add(key, "ClaimLost", time.Time{}, "its data are on a node that has left the cluster").critical().
			fix("Join that machine again, or restore the data on another node", "backup restore %s", key.Name)
	case recovering && failure.Message != "", transfer.State == claims.Restoring && transfer.Problem != "":
		f.add(key, "RestoreFailed", time.Time{}, "its restore fails").quote(failure).critical().
			fix("The cluster keeps trying. Remove the cause, or choose another backup", "backup list %s", key.Name)
	case recovering, claims.Arriving(v) != "":
		one := f.add(key, "ClaimArriving", time.Time{}, "its data are being copied or restored").fix("Wait for the end", "volume list")
		one.Routine = true
	default:
		f.damagedClaim(key, c, node)
	}
}

// damagedClaim reports errors of a volume's file system, until the pods have ended that keep it mounted.
func (f *finder) damagedClaim(key api.Key, c *corev1.PersistentVolumeClaim, node api.Key) {
	e := f.event(c, "VolumeConditionAbnormal")
	if !f.recent(e.LastTimestamp.Time, 15*time.Minute) { // the node repeats the Event at least every five minutes
		return
	}
	var users []string
	mounted := false
	for _, p := range each[*corev1.Pod](f, pods, key.Namespace) {
		if claims.InUse(c, p) && !podstate.Done(p) {
			users, mounted = append(users, p.Name), mounted || p.Status.StartTime.Before(&e.LastTimestamp)
		}
	}
	if mounted {
		one := f.add(key, "ClaimDamaged", e.FirstTimestamp.Time, "its file system has had errors, and may refuse writes").critical().
			run("Check the node's disk with `dmesg`. The node repairs the volume when all its pods have stopped",
				"wherry cordon %[1]s; wherry -n %s delete pod "+strings.Join(users, " ")+"; wherry uncordon %[1]s",
				node.Name, key.Namespace)
		one.brief, one.sources = one.Cause, []api.Key{node, keyOf(pods, key.Namespace, "")}
		one.under(f.find(node, "disk"))
	}
}

func (f *finder) backups() {
	c, err := backupcatalog.Load(f.snap)
	if err != nil {
		f.add(theCluster, "BackupFailed", time.Time{}, "the catalog of backups cannot be read: %v", err).about("backup").
			fix("Check the members' versions", "cluster upgrade")
		return
	} else if c == nil {
		f.noBackups()
		return
	}
	f.LastBackup = c.Entries[0].Backup.Succeeded
	host, _ := c.Location.Directory()
	for _, e := range c.Entries {
		key, name := theCluster, e.Name
		if e.Claim != nil {
			key, name = keyOf(claimsKey, e.Claim.Namespace, e.Claim.Name), e.Claim.Name
		}
		for _, p := range c.Problems(e, f.now) {
			one := f.add(key, p.Reason, p.Since, "%s", p.Message).about("backup").fix("Remove the cause, and try again", "backup now %s",
				name)
			switch p.Reason {
			case "DrillFailed", "DrillOverdue":
				one.about("drill").fix("If data are damaged, first run `wherry backup now CLAIM --new`. Try again", "backup drill %s", name)
			case "RetentionFailed":
				one.about("retention").fix("For an append-only server, set backup-retention to false", "backup list %s", name)
			default:
				if e.Claim == nil {
					one.Remedy = "wherry backup now"
				}
			}
			if p.Reason != "BackupNotConsistent" { // if the state fails too, the repository is the common cause
				one.under(f.find(nodeKey(host), "")).under(f.find(theCluster, "backup")).under(f.find(theCluster, one.Aspect))
				if e.Claim != nil {
					one.under(f.find(key, ""))
				}
			}
		}
	}
}

// noBackups reports missing backups once there are data to lose.
func (f *finder) noBackups() {
	n, since := 0, f.now
	for _, c := range each[*corev1.PersistentVolumeClaim](f, claimsKey, "") {
		v := get[*corev1.PersistentVolume](f, keyOf(volumes, "", c.Spec.VolumeName))
		ns := cmp.Or(get[*corev1.Namespace](f, keyOf("namespaces", "", c.Namespace)), &corev1.Namespace{})
		if v != nil && claims.LocalNode(v) != "" && !claims.ForPod(c) &&
			cmp.Or(c.Annotations[claims.BackupSchedule], ns.Annotations[claims.BackupSchedule]) != claims.Never {
			if n++; v.CreationTimestamp.Time.Before(since) {
				since = v.CreationTimestamp.Time
			}
		}
	}
	if n > 0 && settings.Read(f.snap).Backup.Schedule != claims.Never {
		f.add(theCluster, "NoBackups", since, "no backups are set up, so the data of its claims would be lost with a disk").about("backup").
			fix("Set them up", "backup configure REPOSITORY").Routine = true
	}
}
