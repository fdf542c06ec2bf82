package claims

import (
	"crypto/rand"
	"encoding/json"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// ReplicationAnnotation holds the Replication of a local volume, as JSON. A volume is replicated if and only if it has the
// annotation: a converted claim keeps the name of its class.
const ReplicationAnnotation = LocalDriver + "/replication"

const (
	// ReplicatedClass is the built-in StorageClass of replicated volumes.
	ReplicatedClass = "replicated"
	// ReplicasParameter is the parameter of a StorageClass that gives the number of replicas: "1" or "2".
	ReplicasParameter = "replicas"
)

// Replicates reports whether the volumes of a class have two replicas. class may be nil.
func Replicates(class *storagev1.StorageClass) bool {
	return class != nil && class.Provisioner == LocalDriver && class.Parameters[ReplicasParameter] == "2"
}

// FreezeWarning returns the warning about a new replicated claim in a cluster with a number of voters, or "".
func FreezeWarning(voters int) string {
	if voters >= 3 {
		return ""
	}
	return "this cluster has fewer than three voters: if a voter's machine fails, every replicated claim with a copy there freezes, " +
		"also on the healthy machine, until the voter is back or you run `wherry cluster takeover` on a standby; " +
		"join members until three vote, or use the class local"
}

// Replication is the state of a replicated volume in the control plane. Controllers write it with WithReplication, and nodes
// through the calls Nodes/ChangeReplica and Nodes/ReportReplica. A user can only apply the change Force.
type Replication struct {
	// ID tells this replication from earlier and later replications of the same data.
	ID string `json:"id"`
	replicas.Record
	// Declined is an epoch at which the controller does not expect the secondary to take over: the secondary has not followed
	// Want in time, or the controller will not ask. The primary may then continue. Any change of the record ends the effect.
	Declined uint64 `json:"declined,omitempty"`
	// Replaced is the store's revision at which the controller last replaced a secondary that was gone. The other claims of a
	// pod follow the latest replacement.
	Replaced uint64 `json:"replaced,omitempty"`
	// Unconfirmed lists the nodes of an unverified record that only another node's Verify has named. That node may have lied, so
	// these nodes get no role unless they confirm that they know the replication.
	Unconfirmed []string `json:"unconfirmed,omitempty"`
	// Reports has the last reports of the primary and the secondary, by node.
	Reports map[string]Report `json:"reports,omitempty"`
}

// Report is what a node says about its replica. A report may be stale or false, so no report decides about the safety of data.
type Report struct {
	// Epoch is the epoch of the node's record when the node made the report.
	Epoch uint64 `json:"epoch,omitempty"`
	// Port is the TCP port on which the node's DRBD device listens.
	Port uint16 `json:"port,omitempty"`
	// Size is the size of the node's image, in bytes.
	Size int64 `json:"size,omitempty"`
	// Promoted and Suspended describe the device.
	Promoted  bool `json:"promoted,omitempty"`
	Suspended bool `json:"suspended,omitempty"`
	// DiskFailed means that the node cannot read or write its image.
	DiskFailed bool `json:"diskFailed,omitempty"`
	// Complete means that the replica is a whole file system, although perhaps a stale one.
	Complete bool `json:"complete,omitempty"`
	// Syncing means that a resync runs, of which Percent are done.
	Syncing bool  `json:"syncing,omitempty"`
	Percent uint8 `json:"percent,omitempty"`
	// Plain is the ID of the transfer for which the primary has detached its device and removed the image's metadata.
	Plain string `json:"plain,omitempty"`
	// Problem says what keeps the node from its next step, with the remedy.
	Problem string `json:"problem,omitempty"`
}

// NewReplication returns the state of a volume that becomes replicated. secondary may be empty.
//
// revision is the revision of the store at which the caller has read the volume or found it missing. It becomes the first
// epoch. An epoch never exceeds the store's revision, so the epochs of a later replication exceed all earlier epochs.
func NewReplication(primary, secondary string, revision uint64) Replication {
	r := Replication{ID: rand.Text(), Record: replicas.New(primary)}
	r.Secondary = secondary
	r.Epoch = max(r.Epoch, revision)
	return r
}

// Replicated reports whether a volume is replicated.
func Replicated(v *corev1.PersistentVolume) bool {
	return metav1.HasAnnotation(v.ObjectMeta, ReplicationAnnotation)
}

// ReplicationOf returns the state of a replicated volume, or false for other volumes. The caller may modify the result.
func ReplicationOf(v *corev1.PersistentVolume) (Replication, bool) {
	if !Replicated(v) {
		return Replication{}, false
	}
	r, _ := parseReplication(v) // validation refuses what cannot be parsed, and the zero value gives no node a role
	return r, true
}

func parseReplication(v *corev1.PersistentVolume) (Replication, error) {
	var r Replication
	if err := json.Unmarshal([]byte(v.Annotations[ReplicationAnnotation]), &r); err != nil {
		return Replication{}, err
	}
	return r, nil
}

// WithReplication returns a copy of v that has the state r. The node affinity names the primary, and both nodes are added to
// Copies. A former node stays in Copies until its replica is in the trash, but loses its report. A node that was never confirmed
// leaves Copies together with the record.
func WithReplication(v *corev1.PersistentVolume, r Replication) *corev1.PersistentVolume {
	r.Reports = maps.Clone(r.Reports)
	maps.DeleteFunc(r.Reports, func(node string, _ Report) bool { return !r.Has(node) })
	if r.Declined != r.Epoch {
		r.Declined = 0
	}
	if r.Unverified == 0 {
		r.Unconfirmed = nil
	}
	text, _ := json.Marshal(r) // strings and numbers always marshal
	next := v.DeepCopy()
	metav1.SetMetaDataAnnotation(&next.ObjectMeta, ReplicationAnnotation, string(text))
	next.Spec.NodeAffinity = OnHost(r.Primary)
	was, _ := ReplicationOf(v)
	copies := slices.DeleteFunc(CopiesOf(v), func(node string) bool { return slices.Contains(was.Unconfirmed, node) })
	unlisted := slices.ContainsFunc(r.Nodes(), func(node string) bool { return !slices.Contains(copies, node) })
	listChanges := unlisted || len(was.Unconfirmed) > 0
	if listChanges && v.DeletionTimestamp == nil { // a deleted volume cannot get the finalizer
		SetCopies(next, append(copies, r.Nodes()...))
	}
	return next
}

// WithoutReplication returns a copy of v that is a plain local volume on the primary. The other replicas become obsolete.
func WithoutReplication(v *corev1.PersistentVolume) *corev1.PersistentVolume {
	next := v.DeepCopy()
	delete(next.Annotations, ReplicationAnnotation)
	return next
}

// Nodes returns the primary, followed by the secondary if there is one.
func (r Replication) Nodes() []string {
	return slices.DeleteFunc([]string{r.Primary, r.Secondary}, func(node string) bool { return node == "" })
}

// Has reports whether a node is the primary or the secondary.
func (r Replication) Has(node string) bool {
	if node == "" { // equals the Secondary of a record that has no secondary
		return false
	}
	return node == r.Primary || node == r.Secondary
}

// HasCompleteCopy reports whether a node of the record is known to have a complete file system on a working disk. It may be stale.
func (r Replication) HasCompleteCopy(node string) bool {
	report := r.Reports[node]
	complete := node == r.Primary || r.InSync || report.Complete
	return complete && !report.DiskFailed
}

// SecondaryReady returns the argument of [replicas.Record.Apply]. secondary is the secondary's Node, or nil if that does not exist.
func (r Replication) SecondaryReady(secondary *corev1.Node) bool {
	if secondary == nil || r.Declined == r.Epoch {
		return false
	}
	return slices.ContainsFunc(secondary.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
}

// Forced returns a copy of a replicated volume whose primary is the given node, although that may lose writes. If that
// node is not the secondary, the volume has no secondary afterwards, and both replicas are former replicas. An unconfirmed node does
// not become or stay the secondary.
func Forced(v *corev1.PersistentVolume, node string) (*corev1.PersistentVolume, error) {
	r, _ := ReplicationOf(v)
	if node != r.Primary && TransferOf(v).tiedToPrimary() {
		v = GiveUp(v, "node "+node+" was promoted by force")
	}
	// An unconfirmed node must not become the secondary: a lying node may have named it, and it would get the data.
	otherUnconfirmed := slices.ContainsFunc(r.Unconfirmed, func(other string) bool { return other != node })
	losesSecondary := !r.Has(node) || otherUnconfirmed
	if Replicated(v) && node != "" && losesSecondary {
		r.Record = r.OnlyOn(node)
		return WithReplication(v, r), nil
	}
	record, err := r.Apply(replicas.Change{Kind: replicas.Force, Epoch: r.Epoch, Target: node}, false)
	if err != nil {
		return nil, err
	}
	r.Record = record
	return WithReplication(v, r), nil
}

// Holders returns the nodes that receive a local volume without a pod that uses it: Home and, for a replicated volume, the
// secondary and the former nodes whose replicas are not in the trash yet.
func Holders(v *corev1.PersistentVolume) []string {
	if r, replicated := ReplicationOf(v); replicated {
		return slices.Compact(slices.Sorted(slices.Values(append(r.Nodes(), CopiesOf(v)...))))
	}
	if home := Home(v); home != "" {
		return []string{home}
	}
	return nil
}

// Annotations of Nodes.
const (
	// ReplicaKey is the node's public WireGuard key, in base64. The node creates the key for its first replicated volume.
	ReplicaKey = LocalDriver + "/replica-key"
	// ReplicaSupport is ReplicasSupported, or says why the node cannot hold replicas of volumes, with the remedy.
	ReplicaSupport = LocalDriver + "/replicas"
	// ReplicasSupported is the value of ReplicaSupport on a node that can hold replicas.
	ReplicasSupported = "supported"
)

// ReplicaRefusal returns why a node cannot hold replicas of volumes, or "".
func ReplicaRefusal(n *corev1.Node) string {
	switch support := n.Annotations[ReplicaSupport]; support {
	case ReplicasSupported:
		return ""
	case "":
		return "its noded does not report support for replicated volumes: upgrade the node"
	default:
		return support
	}
}

// ReplicatedCondition is the condition of a claim whose volume or class is replicated. It is true while the replicas are in sync.
const ReplicatedCondition corev1.PersistentVolumeClaimConditionType = "Replicated"

// The reasons of the condition Replicated.
const (
	// ReplicaInSync means that both replicas have every acknowledged write.
	ReplicaInSync = "InSync"
	// ReplicaPinned means the same, but a pod keeps the volume from failing over.
	ReplicaPinned = "Pinned"
	// ReplicaSyncing means that the secondary receives the data that it lacks.
	ReplicaSyncing = "Syncing"
	// ReplicaDegraded means that the primary continues alone.
	ReplicaDegraded = "Degraded"
	// ReplicaSuspended means that the primary holds back writes.
	ReplicaSuspended = "Suspended"
	// ReplicaWaiting means that no node may serve the volume until a node returns or a person decides.
	ReplicaWaiting = "Waiting"
	// ReplicaOff means that the claim's class replicates, but the volume does not: it was converted back, or made by hand.
	ReplicaOff = "Off"
)

// ReplicatedConditionOf returns a claim's condition Replicated, or nil.
func ReplicatedConditionOf(c *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaimCondition {
	for i := range c.Status.Conditions {
		if c.Status.Conditions[i].Type == ReplicatedCondition {
			return &c.Status.Conditions[i]
		}
	}
	return nil
}
