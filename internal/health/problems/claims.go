package problems

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// checkClaims counts the claims, and reports those whose data pods cannot use.
func checkClaims(s *search) {
	for key, c := range each[*corev1.PersistentVolumeClaim](s, volumeClaims, "") {
		s.count(volumeClaims, c.Namespace, c.Status.Phase == corev1.ClaimBound)
		switch v := localVolume(s, c); {
		case s.find(key, aspectWorking) != nil: // its restore has failed
		case c.Status.Phase == corev1.ClaimLost && isSpentPrime(s, c):
		case c.Status.Phase == corev1.ClaimLost:
			s.add(&Finding{
				Key:      key,
				Reason:   "ClaimLost",
				Cause:    "its PersistentVolume was deleted",
				Advice:   "Bring back its newest data",
				Remedy:   undeleteClaim(s, key),
				Critical: true,
			})
		case c.Status.Phase != corev1.ClaimBound:
			checkPendingClaim(s, key, c)
		case v != nil:
			checkLocalClaim(s, key, c, v)
		}
	}
}

// boundVolume returns the volume that is bound to a claim, or nil.
func boundVolume(s *search, c *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	return claims.VolumeIn(c, func(name string) *corev1.PersistentVolume {
		return get[*corev1.PersistentVolume](s, volumeKey(name))
	})
}

// localVolume returns the volume of a claim if a node stores it, and otherwise nil.
func localVolume(s *search, c *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	v := boundVolume(s, c)
	if v == nil || claims.LocalNode(v) == "" {
		return nil
	}
	return v
}

// podsNaming returns the pods that name a claim, including those that are being deleted.
func podsNaming(s *search, c *corev1.PersistentVolumeClaim) []*corev1.Pod {
	byClaim := s.claimUsers.get(c.Namespace, func() map[string][]*corev1.Pod { return podsByClaim(s.snap, c.Namespace) })
	return byClaim[c.Name]
}

func podsByClaim(snap *store.Snapshot, namespace string) map[string][]*corev1.Pod {
	byClaim := map[string][]*corev1.Pod{}
	for r := range snap.Scan(pods, namespace, api.Key{}) {
		p, err := store.Decode[*corev1.Pod](snap, r)
		if err != nil {
			continue
		}
		for _, use := range claims.OfPod(p) {
			byClaim[use.Claim] = append(byClaim[use.Claim], p)
		}
	}
	return byClaim
}

// remainingPodsNaming is podsNaming without the pods that are being deleted.
func remainingPodsNaming(s *search, c *corev1.PersistentVolumeClaim) []*corev1.Pod {
	return slices.DeleteFunc(slices.Clone(podsNaming(s, c)), func(p *corev1.Pod) bool { return p.DeletionTimestamp != nil })
}

// storageClassOf returns the class of a claim, or nil.
func storageClassOf(s *search, c *corev1.PersistentVolumeClaim) *storagev1.StorageClass {
	class, _ := claims.FindClass(claims.ClassOf(c), func(name string) (*storagev1.StorageClass, error) { // never fails
		return get[*storagev1.StorageClass](s, keyOf(storageClasses, "", name)), nil
	})
	return class
}

// isLocalClass reports whether the built-in driver can provide a claim's volume.
func isLocalClass(s *search, c *corev1.PersistentVolumeClaim) bool {
	class := storageClassOf(s, c)
	return class != nil && class.Provisioner == claims.LocalDriver && claims.LocalRefusal(class, c) == ""
}

func checkPendingClaim(s *search, key api.Key, c *corev1.PersistentVolumeClaim) {
	if short := pendingShortage(s, c); short != nil {
		s.add(blockedClaim(s, key, short, !claims.HasSource(c)))
		return
	}
	className := claims.ClassOf(c)
	class := storageClassOf(s, c)
	f := &Finding{Key: key, Reason: "ClaimPending", Since: lastChange(c)}
	recreate := s.changingOr(key, "It has no data yet, and has to be created anew with a correct spec", deleteObject(key))
	retained := predecessorsVolume(s, c)
	switch e := s.event(c, anyEvent); {
	case retained != nil:
		f.Cause = fmt.Sprintf("its volume %s is still reserved for a deleted claim with the same name", retained.Name)
		const unreserve = `patch %s --type=json -p [{"op":"remove","path":"/spec/claimRef/uid"}]`
		f.suggest("The volume has that claim's data. To give them to this claim, remove the former claim's UID",
			remedy.Wherry("", unreserve, target(volumeKey(retained.Name))))
	case class == nil && className != "" && c.Spec.VolumeName == "":
		f.Cause = fmt.Sprintf("its StorageClass %q does not exist", className)
		f.Advice = "It has no data yet. Correct storageClassName in its manifest (`wherry get sc` lists the classes), " +
			"or remove the field. Before you apply that again, delete it"
		f.Remedy = recreate
	case claims.PopulatingOn(c) != "":
		explainPopulator(s, f, c, e)
	case restoresSnapshot(s, c, class): // a driver warns while it waits for the snapshot, and whenever a call times out
		f.Cause = "it is being restored from the snapshot " + c.Spec.DataSource.Name
		if e.Type == corev1.EventTypeWarning {
			f.quote(e)
		}
		f.suggest("Wait for the end, or check the driver of its class", describeObject(key))
		f.Quiet = s.recent(f.Since, restorePatience)
	case e.Type == corev1.EventTypeWarning && claims.Replicates(class) && claims.LocalRefusal(class, c) == "":
		f.Cause = "it gets no replicated volume"
		f.quote(e)
		f.suggest(secondNodeRemedy(s, key))
	case e.Type == corev1.EventTypeWarning:
		f.Cause = "it gets no volume"
		f.quote(e)
		f.Advice = "It has no data yet. Correct its manifest. Before you apply that again, delete it"
		f.Remedy = recreate
		if isLocalClass(s, c) && waitsForPod(c, class) && !claims.HasSource(c) { // the claim is valid, but no node takes it
			f.suggest("Remove that cause, or create it anew with a smaller size. To see what takes the space", listAllVolumes())
		}
	case waitsForPod(c, class):
		return
	default:
		f.Cause = "no PersistentVolume fits it, and no driver has created a volume"
		f.Advice = "Create a volume, or check the driver of its class"
		f.Remedy = describeObject(key)
		f.Quiet = s.recent(f.Since, patience)
	}
	s.add(f)
}

// restorePatience is how long a driver or a populator may take to fill a claim.
const restorePatience = time.Hour

// restoresSnapshot reports whether a driver has been asked to fill a claim from a VolumeSnapshot that exists and has not
// failed. class may be nil.
func restoresSnapshot(s *search, c *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) bool {
	name := claims.SnapshotOf(c)
	externalDriver := class != nil && class.Provisioner != claims.LocalDriver
	if name == "" || !externalDriver || waitsForPod(c, class) {
		return false
	}
	key := snapshots.Key(c.Namespace, name)
	return s.usableSnapshots.get(key, func() bool { return isUsableSnapshot(customObject(s.snap, key)) })
}

// isUsableSnapshot reports whether a VolumeSnapshot, which may be nil, has no error.
func isUsableSnapshot(snapshot *api.Dynamic) bool {
	if snapshot == nil {
		return false
	}
	status, _ := snapshot.Content["status"].(map[string]any)
	return status["error"] == nil
}

// waitsForPod reports whether a claim gets its volume only when a pod needs it. class may be nil.
func waitsForPod(c *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) bool {
	if class == nil || c.Spec.VolumeName != "" {
		return false
	}
	if ptr.Deref(class.VolumeBindingMode, "") != storagev1.VolumeBindingWaitForFirstConsumer {
		return false
	}
	return class.Provisioner == claims.LocalDriver || c.Annotations[claims.SelectedNode] == ""
}

func checkLocalClaim(s *search, key api.Key, c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) {
	node := nodeKey(claims.Home(v))
	nodeDown := s.find(node, aspectWorking, aspectVolumes)
	recovering := slices.Contains(s.recovery.Volumes, v.Name)
	restoreEvent := s.event(c, "RestoreFailed")
	transfer := claims.TransferOf(v)
	transferFails := transfer.Active() && transfer.Problem != ""
	short := boundShortage(s, c, v)
	replica := replicaFinding(s, key, c, v)
	if replica != nil {
		s.add(replica)
	}
	held := heldFinding(s, key, v)
	switch {
	case replica != nil && replica.Aspect == aspectWorking:
	case nodeDown != nil:
		s.add(&Finding{
			Key:    key,
			Reason: "ClaimUnavailable",
			Since:  nodeDown.Since,
			Cause:  "its data are on a node that is not available",
			Parent: nodeDown,
		})
	case held != nil:
		s.add(held)
	case !s.exists(node) && !recovering && !claims.HoldOf(v).Unsettled():
		s.add(&Finding{
			Key:      key,
			Reason:   "ClaimLost",
			Cause:    "its data are on a node that has left the cluster",
			Advice:   "Join that machine again, or restore the data on another node",
			Remedy:   restoreBackup(s, key),
			Critical: true,
		})
	case short != nil:
		s.add(blockedClaim(s, key, short, !metav1.HasAnnotation(v.ObjectMeta, claims.HasData)))
	case transferFails && transfer.Kind == claims.Restore, recovering && restoreEvent.Message != "":
		f := s.add(&Finding{
			Key:      key,
			Reason:   "RestoreFailed",
			Cause:    "its restore fails",
			Advice:   "The cluster keeps trying. Remove the cause, or choose another backup",
			Remedy:   listBackups(key),
			Critical: true,
		})
		if transferFails {
			f.refine(f.Cause+": "+transfer.Problem, volumeKey(v.Name))
		} else {
			f.quote(restoreEvent)
		}
	case transferFails:
		reportFailingTransfer(s, key, v, transfer)
	case recovering, claims.Arriving(v) != "":
		s.add(&Finding{
			Key:     key,
			Reason:  "ClaimArriving",
			Cause:   "its data are being copied or restored",
			Advice:  "Wait for the end",
			Remedy:  remedy.Wherry(key.Namespace, "volume list"),
			Routine: true,
		})
	default:
		checkFileSystem(s, key, c, node)
		checkGrowth(s, key, c, node)
		checkRequest(s, key, c, v)
		checkLastTransfer(s, key, v)
		notePredecessor(s, key, c, v)
	}
}

// checkRequest reports a claim whose volume does not get the size that it requests.
func checkRequest(s *search, key api.Key, c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) {
	request := c.Spec.Resources.Requests.Storage()
	lowest := claims.LowestRequest(c)
	if request.Cmp(*lowest) <= 0 || s.find(key, aspectGrowth) != nil { // a request that was taken back cannot be any lower
		return
	}
	f := &Finding{
		Key:    key,
		Aspect: aspectGrowth,
		Reason: "ClaimCannotGrow",
		Cause:  fmt.Sprintf("it requests %s, but stays at %s", request, c.Status.Capacity.Storage()),
	}
	failure := s.event(c, "VolumeResizeFailed")
	switch refused := request.Cmp(*v.Spec.Capacity.Storage()) > 0; {
	case refused:
		f.Quiet = failure.Reason == "" && s.recent(lastChange(c), moment)
		f.suggest("Free space on its node, or move it to another node. To take the request back", s.changing(key, resizeClaim(key, lowest)))
	case failure.Reason != "" && usedSince(s, c, lastSeen(failure)): // the next mount makes a new attempt
		f.suggest("Its Events say what it waits for", describeObject(key))
	default:
		return
	}
	f.quote(failure)
	s.add(f)
}

// usedSince reports whether a pod that has started before a time still uses a claim.
func usedSince(s *search, c *corev1.PersistentVolumeClaim, t time.Time) bool {
	for _, p := range remainingPodsNaming(s, c) {
		hadStarted := p.Status.StartTime != nil && !p.Status.StartTime.After(t) // both times are in whole seconds
		if claims.InUse(c, p) && !podstate.Done(p) && hadStarted {
			return true
		}
	}
	return false
}

func resizeClaim(key api.Key, size *resource.Quantity) *remedy.Remedy {
	return remedy.Wherry(key.Namespace, "patch %s -p "+requestPatch, target(key), remedy.Quantity(size))
}

const requestPatch = `{"spec":{"resources":{"requests":{"storage":"%s"}}}}`

// checkLastTransfer reports a request for a claim's data that was given up. Its command may have ended long before, so the failure
// stays until a person has acknowledged it, or has made another request.
func checkLastTransfer(s *search, key api.Key, v *corev1.PersistentVolume) {
	t := claims.TransferOf(v)
	if t.State != claims.Failed || t.PartOf != "" || v.Annotations[claims.Acknowledged] == transferID(v) {
		return
	}
	f := &Finding{Key: key, Aspect: aspectTransfer, Reason: "TransferFailed"}
	request := strings.ToLower(string(t.Kind))
	switch t.Kind {
	case claims.Restore:
		f.Reason = "RestoreFailed"
	case claims.Handover:
		request = "move"
	case claims.Move, claims.Import, claims.Revert, claims.Undelete:
	default: // a failed copy leaves no data, and the state of replication has findings of its own
		return
	}
	f.Cause = "its last " + request + " has failed"
	f.refine(f.Cause+": "+t.Problem, volumeKey(v.Name))
	f.suggest("Remove the cause, and repeat the "+request+". To go on with the data that it has now", acknowledgeTransfer(v))
	s.add(f)
}

// checkGrowth reports a nearly full claim that should grow by itself, but cannot.
func checkGrowth(s *search, key api.Key, c *corev1.PersistentVolumeClaim, node api.Key) {
	full := claims.NearlyFullOf(c)
	if full == nil || !claims.Grows(c) {
		return
	}
	size := c.Status.Capacity.Storage()
	f := &Finding{
		Key:    key,
		Aspect: aspectGrowth,
		Reason: "ClaimCannotGrow",
		Since:  full.LastTransitionTime.Time,
		Cause:  fmt.Sprintf("it is nearly full (size: %s), and cannot grow", size),
	}
	failure := s.event(c, "VolumeResizeFailed")
	switch {
	case full.Reason == claims.GrowthLimitReached:
		f.suggest("Delete files, or raise the limit",
			s.changing(key, remedy.Wherry(key.Namespace, "annotate --overwrite %s "+claims.Grow+"=%s", target(key), doubled(size))))
	case full.Reason == claims.GrowthNoRoom:
		f.suggest("Delete files, free space on the node, or move the claim to another node", remedy.Wherry(key.Namespace, "volume list"))
	case full.Reason != "":
		f.suggest("Delete files, or raise the limit that refuses it", remedy.Wherry(key.Namespace, "describe quota,limits"))
	case claims.Resizing(c) && failure.Reason != "" && !lastSeen(failure).Before(f.Since):
		f.quote(failure)
		f.suggest("Its Events say what it waits for", describeObject(key))
	default:
		return
	}
	if full.Reason == claims.GrowthNoRoom {
		f.refine(f.Cause+": "+full.Message, node)
	} else if full.Message != "" {
		f.Cause = clip(f.Cause + ": " + full.Message)
	}
	s.add(f)
}

// reportFailingTransfer reports a move, clone, import, revert or undelete whose last attempt has failed.
func reportFailingTransfer(s *search, key api.Key, v *corev1.PersistentVolume, t claims.Transfer) {
	f := s.add(&Finding{
		Key:      key,
		Reason:   "TransferFailed",
		Cause:    "the last attempt to " + strings.ToLower(string(t.Kind)) + " its data has failed",
		Advice:   "The cluster keeps trying. Remove the cause, and follow the transfer",
		Remedy:   remedy.Wherry(key.Namespace, "volume list"),
		Parent:   s.find(nodeKey(claims.LocalNode(v)), aspectWorking, aspectVolumes),
		Critical: t.State != claims.Evicting, // until then, its pods still run
	})
	f.refine(f.Cause+": "+t.Problem, volumeKey(v.Name))
}

// checkFileSystem reports errors of a volume's file system, until the pods that keep it mounted have ended.
func checkFileSystem(s *search, key api.Key, c *corev1.PersistentVolumeClaim, node api.Key) {
	e := s.event(c, "VolumeConditionAbnormal")
	if e.Reason == "" {
		return
	}
	stop := remedy.Wherry(key.Namespace, "delete pod")
	var keys []api.Key
	stillMounted := false
	for _, p := range remainingPodsNaming(s, c) {
		if claims.InUse(c, p) && !podstate.Done(p) {
			stop = stop.With("%s", remedy.Name(p.Name))
			keys = append(keys, keyOf(pods, p.Namespace, p.Name))
			stillMounted = stillMounted || p.Status.StartTime.Before(&e.LastTimestamp)
		}
	}
	if !stillMounted {
		return
	}
	const cause = "its file system has had errors, and may refuse writes"
	s.add(&Finding{
		Key:      key,
		Reason:   reasonClaimDamaged,
		Since:    e.FirstTimestamp.Time,
		Cause:    cause,
		Advice:   "Check the node's disk with `dmesg`. The node repairs the volume when all its pods have stopped",
		Remedy:   s.ending("", stop, keys...),
		Parent:   unwritableDisk(s, node),
		Critical: true,
		sources:  []api.Key{node, keyOf(pods, key.Namespace, "")},
		brief:    cause,
	})
}

// checkClaimSpace reports the claims that their nodes call nearly full.
func checkClaimSpace(s *search) {
	for _, node := range slices.Sorted(maps.Keys(s.Nodes)) {
		for _, usage := range s.Nodes[node].FullClaims {
			key := claimKey(usage.GetNamespace(), usage.GetName())
			c := get[*corev1.PersistentVolumeClaim](s, key)
			if c != nil && s.find(key, aspectSpace) == nil && UsedOn(s.snap, key, node) {
				s.add(fullClaim(s, key, c, usage))
			}
		}
	}
}

func fullClaim(s *search, key api.Key, c *corev1.PersistentVolumeClaim, usage *wherryv1.ClaimUsage) *Finding {
	size := c.Status.Capacity.Storage()
	f := &Finding{
		Key:      key,
		Aspect:   aspectSpace,
		Reason:   "ClaimFull",
		Since:    time.Unix(usage.GetFullTime().GetSeconds(), 0),
		Cause:    fmt.Sprintf("it is %d %% full (size: %s)", usage.GetPercent(), size),
		Advice:   "Delete files, or enlarge it",
		Remedy:   s.changing(key, remedy.Wherry(key.Namespace, "patch %s -p "+requestPatch, target(key), doubled(size))),
		Critical: usage.GetPercent() >= 99,
	}
	if c.Spec.Resources.Requests.Storage().Cmp(*size) > 0 {
		f.Cause += ", and it has not grown yet"
		f.quote(s.event(c, "VolumeResizeFailed"))
		f.suggest("Its Events say what it waits for", describeObject(key))
	}
	return f
}

// UsedOn reports whether a pod of a node uses a claim, so that the node may speak for the claim.
func UsedOn(snap *store.Snapshot, claim api.Key, node string) bool {
	isClaim := func(use claims.Use) bool { return use.Claim == claim.Name }
	for r := range snap.ByField(pods, "spec.nodeName", node) {
		if r.Namespace != claim.Namespace {
			continue
		}
		p, err := store.Decode[*corev1.Pod](snap, r)
		if err == nil && slices.ContainsFunc(claims.OfPod(p), isClaim) {
			return true
		}
	}
	return false
}
