package problems

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// maxPurges limits the data that one remedy purges.
const maxPurges = 5

// unclaimedData are data without a volume, as their node describes them.
type unclaimedData struct {
	claims.UnclaimedData
	node string
}

// unclaimedIndex has what the nodes report about their data without a volume.
type unclaimedIndex struct {
	all []unclaimedData
	// held has the bytes that protected data keep from volumes, by node.
	held map[string]int64
}

func indexUnclaimed(allNodes []*corev1.Node) unclaimedIndex {
	index := unclaimedIndex{held: map[string]int64{}}
	for _, n := range allNodes {
		unclaimed := claims.UnclaimedOn(n)
		if held := unclaimed.TotalHeld(); held > 0 {
			index.held[n.Name] = held
		}
		for _, d := range unclaimed.Data {
			if !purgeData(unclaimedData{UnclaimedData: d, node: n.Name}).Valid() { // a node is not trusted, and these names are printed
				continue
			}
			if len(validation.IsDNS1123Label(d.Namespace)) > 0 || len(validation.IsDNS1123Subdomain(d.Claim)) > 0 {
				d.Namespace = ""
				d.Claim = ""
			}
			index.all = append(index.all, unclaimedData{UnclaimedData: d, node: n.Name})
		}
	}
	return index
}

// predecessors returns the protected data of the last deleted claim with a name, by node. A node can make them up, so a remedy may
// give them to a claim only if that node has the claim's volume anyway, or is about to get it.
func (x unclaimedIndex) predecessors(claim api.Key) map[string]unclaimedData {
	last := map[string]unclaimedData{}
	for _, d := range x.all {
		deleted := !d.Retained && !d.Replaced && claimKey(d.Namespace, d.Claim) == claim
		if deleted && !d.Deleted.Before(last[d.node].Deleted) {
			last[d.node] = d
		}
	}
	return last
}

// spaceShortage is space on a node that a claim would have without the protected data.
type spaceShortage struct {
	node  string
	bytes int64
	// quota is set if a quota keeps the claim from the space, so that only the data of its namespace count.
	quota string
}

// pendingShortage returns the shortage that keeps the pods of a claim without a volume from being placed, or nil.
func pendingShortage(s *search, c *corev1.PersistentVolumeClaim) *spaceShortage {
	if len(s.unclaimed().held) == 0 || c.Spec.VolumeName != "" || !isLocalClass(s, c) {
		return nil
	}
	for _, p := range remainingPodsNaming(s, c) {
		condition := podstate.Condition(p, corev1.PodScheduled)
		refused := condition != nil && condition.Reason == corev1.PodReasonUnschedulable
		waits := p.Spec.NodeName != "" || refused
		if waits && !podstate.Done(p) {
			return shortageOfPod(s, p, c)
		}
	}
	return nil
}

// shortageOfPod returns the smallest shortage on the nodes that suit a pod. It returns nil if one of them has room for the pod's new
// claims, or if no purge would help.
func shortageOfPod(s *search, p *corev1.Pod, c *corev1.PersistentVolumeClaim) (smallest *spaceShortage) {
	var need int64
	for _, use := range claims.OfPod(p) {
		other := get[*corev1.PersistentVolumeClaim](s, claimKey(p.Namespace, use.Claim))
		if other != nil && other.Spec.VolumeName == "" && isLocalClass(s, other) {
			need += claims.Bytes(other.Spec.Resources.Requests.Storage())
		}
	}
	var quotas []*corev1.ResourceQuota
	for _, q := range each[*corev1.ResourceQuota](s, "resourcequotas", c.Namespace) {
		quotas = append(quotas, q)
	}
	for _, n := range allowedNodes(s, nodeFit{search: s, pod: p}.nodeRules(), maxCandidates) {
		if !mayRunOn(p, n) {
			continue
		}
		room, _ := claims.LocalRoom(n, s.localUsage()[n.Name])
		short := &spaceShortage{node: n.Name, bytes: need - room}
		if short.bytes <= 0 {
			short.bytes, short.quota = claims.QuotaExcess(slices.Values(quotas), c, n)
		}
		switch {
		case short.bytes <= 0:
			return nil
		case short.bytes > s.unclaimed().held[n.Name]:
		case smallest == nil || short.bytes < smallest.bytes:
			smallest = short
		}
	}
	return smallest
}

// mayRunOn reports whether a node is open for a pod.
func mayRunOn(p *corev1.Pod, n *corev1.Node) bool {
	if p.Spec.NodeName != "" {
		return p.Spec.NodeName == n.Name
	}
	return !n.Spec.Unschedulable && placement.Untolerated(n, p.Spec.Tolerations) == nil
}

// boundShortage returns the shortage for which a node refuses to create a claim's volume or to receive its data, or nil.
func boundShortage(s *search, c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) *spaceShortage {
	name := claims.LocalNode(v)
	n := get[*corev1.Node](s, nodeKey(name))
	if n == nil || s.unclaimed().held[name] == 0 {
		return nil
	}
	// The figures have to agree with the messages, since a tenant can forge an Event.
	room, _ := claims.LocalRoom(n, s.localUsage()[name])
	if room >= 0 {
		return nil
	}
	t := claims.TransferOf(v)
	refused := t.Active() && messages.IsSpaceProtected(t.Problem)
	for _, p := range remainingPodsNaming(s, c) {
		if p.Status.Phase == corev1.PodPending {
			refused = refused || messages.IsSpaceProtected(s.event(p, "FailedMount").Message)
		}
	}
	if !refused {
		return nil
	}
	return &spaceShortage{node: name, bytes: -room}
}

// blockedClaim describes a claim that waits for the space of protected data. isNew means that it has never had data.
func blockedClaim(s *search, key api.Key, short *spaceShortage, isNew bool) *Finding {
	f := &Finding{
		Key:      key,
		Reason:   "ClaimBlocked",
		Cause:    "it waits for space that recently deleted or replaced data have",
		Advice:   "Wait until these data are a day old, free other space on the node, or purge some of them",
		Remedy:   listAllVolumes(),
		Critical: true,
	}
	cause := fmt.Sprintf("it needs %s more on node %s, which keeps deleted or replaced data for a day",
		claims.FormatSize(short.bytes), short.node)
	otherwise := "free other space on that node"
	if short.quota != "" {
		cause += "; they count against the quota " + short.quota
		otherwise = "raise the quota"
	}
	var names []string
	for _, d := range dataToPurge(s, key.Namespace, short) {
		if names == nil {
			f.suggest("Wait until they are a day old, "+otherwise+", or remove them for good", purgeData(d))
		} else {
			f.Remedy = f.Remedy.Then(purgeData(d))
		}
		names = append(names, d.describe())
	}
	if names != nil {
		cause += ": " + strings.Join(names, ", ")
	}
	if former, found := s.unclaimed().predecessors(key)[short.node]; found && isNew {
		f.suggest("It would begin empty. If you want that, "+otherwise+", or remove these data for good with "+f.Remedy.Inline()+
			". To give it the data of the deleted claim with its name", undeleteData(s, former))
	}
	f.refine(cause, nodeKey(short.node))
	return f
}

// dataToPurge returns the largest protected data that end a shortage, as far as their node lists them.
func dataToPurge(s *search, namespace string, short *spaceShortage) (chosen []unclaimedData) {
	missing := short.bytes
	for _, d := range s.unclaimed().all {
		counts := short.quota == "" || d.Namespace == namespace
		helps := d.node == short.node && d.Held > 0 && counts
		if helps && missing > 0 && len(chosen) < maxPurges {
			chosen = append(chosen, d)
			missing -= d.Held
		}
	}
	return chosen
}

func (d unclaimedData) describe() string {
	if d.Claim == "" {
		return fmt.Sprintf("%s of volume %s", claims.FormatSize(d.Bytes), d.Volume)
	}
	return fmt.Sprintf("%s of claim %s/%s", claims.FormatSize(d.Bytes), d.Namespace, d.Claim)
}

// notePredecessor notes that a claim has begun empty while the trash has the data of a claim with its name. That is no problem:
// operators, tests and `wherry compose down -v` delete claims in order to begin again.
func notePredecessor(s *search, key api.Key, c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) {
	if gotData := claims.TransferOf(v).ID != "" || v.Name != "pvc-"+string(c.UID); gotData {
		return
	}
	byNode := s.unclaimed().predecessors(key)
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		switch former := byNode[node]; {
		case former.Volume == v.Name:
		case node == claims.Home(v):
			noteLocalPredecessor(s, key, c, former)
		default:
			noteRemotePredecessor(s, key, former)
		}
	}
}

// noteRemotePredecessor adds the note to the reporting node. It refers to the restore points, whose stamps are verified.
func noteRemotePredecessor(s *search, claim api.Key, former unclaimedData) {
	aspect := aspectPredecessor + Aspect(" "+claim.Namespace+"/"+claim.Name)
	f := newNote(nodeKey(former.node), aspect, "ClaimRecreated", "it reports "+former.describe()+" in its trash")
	f.refine(f.Cause+", and a claim with that name has begun empty elsewhere", claim)
	f.suggest("If the claim should have its former data, restore one of its points", listBackups(claim))
	s.add(f)
}

func noteLocalPredecessor(s *search, key api.Key, c *corev1.PersistentVolumeClaim, former unclaimedData) {
	f := newNote(key, aspectPredecessor, "ClaimRecreated", "it has begun empty")
	f.Since = c.CreationTimestamp.Time
	owner := "a deleted claim with its name"
	namespace := metadataOf(s.snap, namespaceKey(key.Namespace))
	if namespace != nil && former.Deleted.Before(namespace.CreationTimestamp.Time) {
		owner = "a claim with its name in a former namespace " + key.Namespace
	}
	f.refine(fmt.Sprintf("%s, and the trash of node %s has %s of %s", f.Cause, former.node, claims.FormatSize(former.Bytes), owner),
		nodeKey(former.node))
	f.suggest("If it should have these data", undeleteData(s, former))
	s.add(f)
}

// checkRetainedData notes the data outside the trash that no claim names. They take space until a person decides.
func checkRetainedData(s *search) {
	for _, d := range s.unclaimed().all {
		if d.Retained && !belongsToVolume(s, d) {
			noteRetained(s, subjectOfRetained(s, d), d, purgeData(d).Inline()+" moves them to the trash", nodeKey(d.node))
		}
	}
	for key, v := range each[*corev1.PersistentVolume](s, volumes, "") {
		ref := v.Spec.ClaimRef
		retained := v.Status.Phase == corev1.VolumeReleased && v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete
		if !retained || ref == nil || claims.LocalNode(v) == "" || !metav1.HasAnnotation(v.ObjectMeta, claims.HasData) {
			continue
		}
		size := claims.Bytes(v.Spec.Capacity.Storage())
		data := unclaimedData{
			UnclaimedData: claims.UnclaimedData{Volume: v.Name, Namespace: ref.Namespace, Claim: ref.Name, Bytes: size},
			node:          claims.Home(v),
		}
		purge := deleteObject(key).Inline() + " and then " + purgeData(data).Inline() + " move them to the trash"
		noteRetained(s, claimKey(ref.Namespace, ref.Name), data, purge, key)
	}
}

// belongsToVolume reports whether data that their node calls retained are a copy that a move or replication still looks after.
func belongsToVolume(s *search, d unclaimedData) bool {
	v := get[*corev1.PersistentVolume](s, volumeKey(d.Volume))
	if v == nil {
		return false
	}
	return claims.Home(v) == d.node || slices.Contains(claims.CopiesOf(v), d.node)
}

// subjectOfRetained returns the claim that a node names for retained data if that node has the claim's volume, and otherwise the node.
func subjectOfRetained(s *search, d unclaimedData) api.Key {
	key := claimKey(d.Namespace, d.Claim)
	if c := get[*corev1.PersistentVolumeClaim](s, key); c != nil {
		if v := boundVolume(s, c); v != nil && claims.Home(v) == d.node {
			return key
		}
	}
	return nodeKey(d.node)
}

// noteRetained adds the note about retained data. purge says how to give them up, and source is the object that describes them.
func noteRetained(s *search, key api.Key, d unclaimedData, purge string, source api.Key) {
	f := newNote(key, aspectUnclaimed+Aspect(d.Volume), "DataUnclaimed", "there are data that no claim names")
	f.refine(fmt.Sprintf("node %s retains %s as volume %s, which no claim names", d.node, claims.FormatSize(d.Bytes), d.Volume), source)
	if key == nodeKey(d.node) && d.Claim != "" {
		f.refine(fmt.Sprintf("%s; the node says that they belonged to claim %s/%s", f.Cause, d.Namespace, d.Claim), source)
	}
	if s.exists(key) {
		f.suggest(purge+". To give them to a new claim", adoptData(s, d))
	} else {
		f.suggest(purge+". To bring the claim back", undeleteData(s, d))
	}
	s.add(f)
}

// newNote returns a finding that `wherry status` shows, but that is no problem.
func newNote(key api.Key, aspect Aspect, reason, cause string) *Finding {
	return &Finding{Key: key, Aspect: aspect, Reason: reason, Cause: cause, Quiet: true, note: true}
}
