package claims

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/safejson"
)

// TransferAnnotation holds the last request for a volume's data (move, clone, import, restore, revert, undelete
// or conversion) and its state, as JSON. Pods wait while the data are Arriving.
const TransferAnnotation = LocalDriver + "/transfer"

// Acknowledged is the annotation of a PersistentVolume with the ID of a failed transfer, in lower case. `wherry status` reports
// the failure until a person sets the annotation, or requests another transfer.
const Acknowledged = LocalDriver + "/acknowledged"

// maxProblem limits Transfer.Problem, which may quote a node, in bytes.
const maxProblem = 2000

// Transfer is a request to give a local volume data, together with its progress. The control plane makes the request
// with one write of the result of Begin; package volumetransfer carries it out.
type Transfer struct {
	// ID tells a request from all others. Begin sets it.
	ID   string       `json:"id"`
	Kind TransferKind `json:"kind"`

	// From is the node that has the data during a Move. Begin sets it.
	From string `json:"from,omitempty"`
	// To is the node that must be the primary of a replicated volume for a Handover or a Revert. Begin sets it.
	To string `json:"to,omitempty"`
	// Replicate makes the volume replicated before it gets its data. Secondary may name the node for the second replica.
	Replicate bool   `json:"replicate,omitempty"`
	Secondary string `json:"secondary,omitempty"`
	// Source is the volume that a Clone reads.
	Source string `json:"source,omitempty"`
	// Content is the VolumeSnapshotContent that a Revert reads, or a Clone without Source.
	Content string `json:"content,omitempty"`
	// Series and Snapshot name the backup of a Restore.
	Series   string `json:"series,omitempty"`
	Snapshot string `json:"snapshot,omitempty"`
	// Trash means that the data of an Undelete are in the trash.
	Trash bool `json:"trash,omitempty"`
	// Replaces is the UID of a claim that has taken the name, and that an Undelete deletes.
	Replaces types.UID `json:"replaces,omitempty"`
	// Users are the UIDs of the pods that may have mounted the volume of that claim. Replacing records them.
	Users []types.UID `json:"users,omitempty"`
	// PartOf is the ID of the restore that has made the request, and that reports its failure.
	PartOf string `json:"partOf,omitempty"`
	// Evict lets the transfer evict the pods that use the claim.
	Evict bool `json:"evict,omitempty"`
	// Claim describes the claim to create. Its name and namespace are those of the volume's claimRef.
	Claim *corev1.PersistentVolumeClaimTemplate `json:"claim,omitempty"`

	State TransferState `json:"state"`
	// Problem says why the last attempt has failed, or why the transfer was given up.
	Problem string `json:"problem,omitempty"`
}

// TransferOf returns the last transfer of a volume, or the zero value.
func TransferOf(v *corev1.PersistentVolume) Transfer {
	t, _ := parseTransfer(v) // validation refuses what cannot be parsed
	return t
}

func parseTransfer(v *corev1.PersistentVolume) (Transfer, error) {
	var t Transfer
	text, has := v.Annotations[TransferAnnotation]
	if !has {
		return t, nil
	}
	err := safejson.Unmarshal([]byte(text), &t)
	return t, err
}

// ValidateTransfer checks the annotation TransferAnnotation.
func ValidateTransfer(v *corev1.PersistentVolume) field.ErrorList {
	if !metav1.HasAnnotation(v.ObjectMeta, TransferAnnotation) {
		return nil
	}
	t, err := parseTransfer(v)
	_, known := t.transition()
	var problem string
	switch {
	case err != nil:
		problem = "must be a JSON object: " + err.Error()
	case LocalNode(v) == "":
		problem = "is only for volumes of the driver " + LocalDriver
	case t.ID == "":
		problem = "must have an id"
	case !known && t.Active() && t.State != Removing:
		problem = fmt.Sprintf("a transfer of kind %q has no state %q", t.Kind, t.State)
	case MovingFrom(v) != "" && Replicated(v):
		problem = "a replicated volume moves by a transfer of kind " + string(Handover)
	case t.skips(): // admission asks for rights by the request's fields, not by its state
		problem = fmt.Sprintf("the request does not ask for the state %q", t.State)
	default:
		return nil
	}
	at := field.NewPath("metadata", "annotations").Key(TransferAnnotation)
	return field.ErrorList{field.Invalid(at, field.OmitValueType{}, problem)}
}

// Overwrites reports whether the transfer replaces the data below the pods that it evicts. It is given up if
// a pod cannot be evicted, or it would replace the data whenever the pods stop next.
func (t Transfer) Overwrites() bool { return t.Kind == Restore || t.Kind == Import }

// BringsData reports whether the transfer is active and gives the volume other data. Meanwhile the node must not create an
// empty image, and a missing image is no fault.
func (t Transfer) BringsData() bool {
	return t.Active() && slices.Contains([]TransferKind{Clone, Import, Restore, Revert, Undelete}, t.Kind)
}

// Active reports whether the transfer has begun and not ended.
func (t Transfer) Active() bool { return t.ID != "" && t.State != Done && t.State != Failed }

// SameStep reports whether two transfers are the same request in the same state. The result of a step counts
// only if that still holds.
func (t Transfer) SameStep(other Transfer) bool { return t.ID == other.ID && t.State == other.State }

// Receives reports whether the transfer is the import with an ID, and is waiting for its upload.
func (t Transfer) Receives(id string) bool { return t.SameStep(Transfer{ID: id, State: Receiving}) }

// Reverts reports whether the transfer is the revert with an ID, and has not ended.
func (t Transfer) Reverts(id string) bool { return t.SameStep(Transfer{ID: id, State: Reverting}) }

func (t Transfer) transition() (transition, bool) {
	for _, row := range transitions {
		if row.kind == t.Kind && row.state == t.State {
			return row, true
		}
	}
	return transition{}, false
}

// skips reports whether the request leaves nothing to do in the present state.
func (t Transfer) skips() bool {
	switch t.State {
	case Claiming:
		return t.Claim == nil
	case Evicting:
		return !t.Evict
	case Moving:
		return t.From == ""
	case Syncing, Promoting:
		return t.To == ""
	case Replicating:
		return !t.Replicate
	case Undeleting:
		return !t.Trash
	case Replacing:
		return t.Replaces == "" || t.Claim == nil
	default:
		return false
	}
}

// enter returns the transfer in a state, or in the first state after it that has something to do.
func (t Transfer) enter(state TransferState) Transfer {
	t.State = state
	for t.skips() {
		row, _ := t.transition()
		t.State = row.next
	}
	if !t.Active() {
		t.Claim = nil
		t.Users = nil
	}
	return t
}

// with returns a copy of v that has the transfer t.
func with(v *corev1.PersistentVolume, t Transfer) *corev1.PersistentVolume {
	text, _ := json.Marshal(t) // strings and API types always marshal
	next := v.DeepCopy()
	metav1.SetMetaDataAnnotation(&next.ObjectMeta, TransferAnnotation, string(text))
	return next
}

// Begin returns a copy of v with a new transfer, which brings the data to a node. Only a Move, an Undelete, and a Restore
// of a volume whose node is lost, may name another node than Home. A Move to Home cancels an unfinished Move.
//
// For a replicated volume, a Move becomes a Handover, and a Revert may name another node too.
func Begin(v *corev1.PersistentVolume, node string, t Transfer) (*corev1.PersistentVolume, error) {
	// Only a restore, and the recovery of the cluster, request these two kinds. The fence keeps the pods waiting for both.
	if recovers := t.Kind == Restore || t.Kind == Undelete; Fenced(v) && t.PartOf == "" && !recovers {
		return nil, fmt.Errorf("volume %s is %s", v.Name, Arriving(v))
	}
	if t.Kind == Move && Replicated(v) {
		t.Kind = Handover
	}
	if old := TransferOf(v); old.activity() != "" {
		if old.State == Removing || !slices.Contains(replaceable[t.Kind], old.Kind) {
			return nil, fmt.Errorf("volume %s is %s", v.Name, old.activity())
		}
	}
	first := slices.IndexFunc(transitions, func(row transition) bool { return row.kind == t.Kind })
	if first < 0 {
		return nil, fmt.Errorf("unknown kind of transfer %q", t.Kind)
	}
	t.ID = rand.Text()
	if Replicated(v) {
		return beginReplicated(v, node, t, transitions[first].state)
	}
	// The volume has no record yet, but the transfer that t replaces may have been about to give it a record.
	converting := TransferOf(v).replicates()
	switch {
	case t.Kind == Handover, t.Kind == Unreplicate && !converting:
		return nil, fmt.Errorf("volume %s is not replicated", v.Name)
	case t.Kind == Unreplicate:
		t.Replicate = false
	case t.Kind == Replicate, converting:
		t.Replicate = true
	}
	home := Home(v)
	if t.Kind == Move && node != home {
		t.From = home
	}
	next := requested(v, t, transitions[first].state)
	next.Spec.NodeAffinity = OnHost(node)
	if t.Kind == Move {
		SetCopies(next, append(CopiesOf(v), home, node))
	}
	return next, nil
}

// requested returns a copy of v with a new transfer in its first state.
func requested(v *corev1.PersistentVolume, t Transfer, first TransferState) *corev1.PersistentVolume {
	next := with(v, t.enter(first))
	// Whatever becomes of these requests, pods must not get an empty volume. After any other failure, the volume is as it was.
	if t.Kind == Clone || t.Kind == Restore || t.Kind == Undelete {
		next.Annotations[HasData] = "true"
	}
	if t.PartOf != "" { // also a new volume must wait for the rest of its restore
		return WithFence(next, true)
	}
	return next
}

// Advance returns a copy of v whose transfer has completed its present step.
func Advance(v *corev1.PersistentVolume) *corev1.PersistentVolume {
	t := TransferOf(v)
	row, ok := t.transition()
	if !ok {
		return v.DeepCopy()
	}
	t.Problem = ""
	next := with(v, t.enter(row.next))
	if row.state == Receiving || row.state == Reverting {
		next.Annotations[HasData] = "true"
	}
	return next
}

// WithUsers returns a copy of v whose transfer records the pods of the claim that it has replaced.
func WithUsers(v *corev1.PersistentVolume, pods []*corev1.Pod) *corev1.PersistentVolume {
	t := TransferOf(v)
	t.Users = nil
	for _, pod := range pods {
		t.Users = append(t.Users, pod.UID)
	}
	return with(v, t)
}

// Delay returns a copy of v whose transfer has to repeat its present step.
func Delay(v *corev1.PersistentVolume, problem string) *corev1.PersistentVolume {
	t := TransferOf(v)
	t.Problem = messages.ShortenBytes(problem, maxProblem)
	return with(v, t)
}

// GiveUp returns a copy of v whose transfer has failed. A moving volume returns to the node with its data.
// A volume that was waiting for a new claim is released and retained, so its data never go to the trash.
func GiveUp(v *corev1.PersistentVolume, problem string) *corev1.PersistentVolume {
	t := TransferOf(v)
	row, ok := t.transition()
	if !ok {
		return v.DeepCopy()
	}
	unclaimed := t.Claim != nil && v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID == ""
	state := Failed
	if unclaimed {
		state = row.undo
	}
	t.Problem = messages.ShortenBytes(problem, maxProblem)
	next := with(v, t.enter(state))
	next.Spec.NodeAffinity = OnHost(Home(v))
	if unclaimed {
		next.Spec.ClaimRef.UID = types.UID(t.ID) // no claim has this UID, so none is bound to the volume
		next.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	}
	return next
}

// Arriving says which data a volume is waiting for, or returns "". No pod may start with the volume
// meanwhile.
func Arriving(v *corev1.PersistentVolume) string {
	t := TransferOf(v)
	if Fenced(v) {
		return cmp.Or(t.activity(), "waiting for the end of its restore")
	}
	if HoldOf(v).Unsettled() {
		return cmp.Or(t.activity(), "waiting until its newest data are known")
	}
	if t.Kind == Undelete && t.State == Evicting {
		// The data are there, and a PodDisruptionBudget allows the next eviction only when a new pod is ready.
		return ""
	}
	if t.State == Syncing {
		return ""
	}
	return t.activity()
}

// activity says what an unfinished transfer does to its volume, or returns "".
func (t Transfer) activity() string {
	if !t.Active() {
		return ""
	}
	if t.State == Removing {
		return "being removed after a failed transfer"
	}
	switch t.Kind {
	case Move:
		if t.From == "" { // the move was cancelled
			return ""
		}
		return fmt.Sprintf("being moved here from node %q", t.From)
	case Clone:
		return "being copied from its data source"
	case Import:
		return "being imported"
	case Restore:
		return "being restored from a backup"
	case Revert:
		return "being reverted to a snapshot"
	case Replicate:
		return "being converted to a replicated volume"
	case Unreplicate:
		return "being converted to a local volume"
	case Handover:
		return fmt.Sprintf("being moved to node %q", t.To)
	default:
		return "being undeleted"
	}
}

// MovingFrom returns the node from which a volume is being moved, or "".
func MovingFrom(v *corev1.PersistentVolume) string {
	if t := TransferOf(v); t.Kind == Move && t.Active() {
		return t.From
	}
	return ""
}
