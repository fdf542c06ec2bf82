package points

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// maxChoices limits the copies that a Verdict offers.
const maxChoices = 8

// Lineage is what a state knows about its own past.
type Lineage struct {
	// Key signs the stamps.
	Key []byte
	// The last restore of the state, recovery or takeover may have lost the revisions between From and Rewound. Rewound is 0
	// if there was none.
	From, Rewound uint64
	// Dated means that a person has restored the cluster to a time of their choice, and that the recovery has not ended.
	Dated bool
}

// Search is what is known about the data of a held volume.
type Search struct {
	Lineage
	// Volume is bound to a claim, whose namespace has the UID NamespaceUID.
	Volume       *corev1.PersistentVolume
	NamespaceUID types.UID
	// Copies has the verified copies of all claims, from all nodes that have answered.
	Copies []Copy
	// HasData means that the volume's node has data under the volume's name, with or without a stamp.
	HasData bool
	// Silent are the nodes that have not answered. Expected are the silent nodes that will probably answer in a moment.
	Silent, Expected []string
	// Deleting means that the claim or its namespace is being deleted.
	Deleting bool
	// Find returns the state's PersistentVolume with a name, or nil.
	Find func(volume string) *corev1.PersistentVolume
}

// Action is what becomes of a held volume.
type Action string

// The actions.
const (
	Keep  Action = "keep"  // no node has newer data than the volume has, if it has any
	Wait  Action = "wait"  // a node that has not answered may have newer data, or the claim has to go first
	Adopt Action = "adopt" // the claim gets Verdict.Copy
	Ask   Action = "ask"   // a person must choose
)

// Verdict is the result of Newest.
type Verdict struct {
	Action Action
	// Copy is the newest copy. For Keep, it is zero unless the volume's data have a stamp that is not older than the state's.
	Copy Copy
	// Nodes are the nodes to wait for.
	Nodes []string
	// Why and Choices are for Ask.
	Why     string
	Choices []claims.Choice
}

// Newest decides which data the claim of a held volume gets. No pod may start on older or empty data while newer data are known.
func Newest(s Search) Verdict {
	verdict := s.newest()
	if s.Deleting && (verdict.Action != Keep || s.Undeleted()) { // any data that the claim gets would go to the trash with it
		return Verdict{Action: Wait, Nodes: verdict.Nodes}
	}
	return verdict
}

// Undeleted reports whether the present data of the volume have passed to a later claim than the state knows.
func (s Search) Undeleted() bool {
	return slices.ContainsFunc(s.Copies, func(c Copy) bool {
		return s.isPresent(c) && c.Generation > s.baseline() && !hasClaimOf(s.Volume, c)
	})
}

// hasClaimOf reports whether a volume, which may be nil, is bound to the claim in the stamp of a copy.
func hasClaimOf(v *corev1.PersistentVolume, c Copy) bool {
	return v != nil && v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID == c.ClaimUID
}

func (s Search) newest() Verdict {
	if len(s.Expected) > 0 {
		return Verdict{Action: Wait, Nodes: s.Expected}
	}
	if home := claims.Home(s.Volume); slices.Contains(s.Silent, home) {
		return Verdict{Action: Wait, Nodes: []string{home}}
	}
	if claims.HoldOf(s.Volume).New {
		return s.forNewClaim()
	}
	candidates := s.candidates()
	if i := slices.IndexFunc(s.Copies, s.isPresent); i >= 0 && s.Copies[i].Generation > s.baseline() && !s.ofClaim(s.Copies[i]) {
		return s.ask(candidates, "its volume has since been given to another claim")
	}
	if len(candidates) == 0 {
		return s.withoutCopies()
	}
	return s.among(candidates)
}

// forNewClaim asks if the state has forgotten a claim with the same name. The data of a claim that somebody has deleted in the
// known past do not count: its successor begins empty, as in Kubernetes. Other silent nodes than the volume's own are not awaited,
// or no claim could be created after a takeover until the dead machine is removed.
func (s Search) forNewClaim() Verdict {
	forgotten := slices.DeleteFunc(slices.Clone(s.Copies), func(c Copy) bool {
		inLostTime := s.From < c.Generation && c.Generation < s.Rewound
		known := s.isPresent(c) || hasClaimOf(s.Find(c.Handle), c)
		return !s.ofClaim(c) || c.Form != Volume || c.Superseded() || !inLostTime || known
	})
	if len(forgotten) == 0 {
		return Verdict{Action: Keep}
	}
	slices.SortFunc(forgotten, newestFirst)
	return s.ask(forgotten, "a node has the data of a claim with this name, which the cluster's restored state had forgotten")
}

// baseline returns the generation of the data that the state knows.
func (s Search) baseline() uint64 {
	if stamp, signed := claims.StampOf(s.Key, s.Volume); signed {
		return stamp.Generation
	}
	return s.From
}

func (s Search) ofClaim(c Copy) bool {
	ref := s.Volume.Spec.ClaimRef
	return c.Namespace == ref.Namespace && c.Claim == ref.Name
}

// isPresent reports whether pods would get the copy.
func (s Search) isPresent(c Copy) bool {
	return c.Form == Volume && c.Handle == s.Volume.Name && c.Node == claims.Home(s.Volume)
}

// candidates returns the volumes of the claim that are not older than the state, the newest first.
func (s Search) candidates() []Copy {
	baseline := s.baseline()
	found := slices.DeleteFunc(slices.Clone(s.Copies), func(c Copy) bool {
		passedOver := s.Dated && !s.isPresent(c) // the person has asked for the backups of their time
		return !s.ofClaim(c) || !c.final() || c.Generation < baseline || passedOver
	})
	if s.HasData && !slices.ContainsFunc(found, s.isPresent) { // the node has not stored the last stamp yet
		stamp, _ := claims.StampOf(s.Key, s.Volume)
		stamp.Generation = baseline
		found = append(found, Copy{
			NamespaceUID: s.NamespaceUID,
			Form:         Volume,
			Node:         claims.Home(s.Volume),
			Handle:       s.Volume.Name,
			Descent:      stamp.Descent,
		})
	}
	slices.SortStableFunc(found, newestFirst)
	return found
}

// newestFirst orders volumes. Data that a transfer replaces have the same stamp as their successors, until that is renewed.
func newestFirst(a, b Copy) int {
	rank := func(c Copy) int {
		switch {
		case c.Superseded():
			return 2
		case c.Form == Trash:
			return 1
		default:
			return 0
		}
	}
	return cmp.Or(cmp.Compare(b.Generation, a.Generation), cmp.Compare(rank(a), rank(b)), cmp.Compare(a.ID, b.ID))
}

// withoutCopies leaves a volume without data to its backup, once no node can have anything newer.
func (s Search) withoutCopies() Verdict {
	if len(s.Silent) > 0 && !s.Dated {
		return Verdict{Action: Wait, Nodes: s.Silent}
	}
	return Verdict{Action: Keep}
}

func (s Search) among(candidates []Copy) Verdict {
	newest := candidates[0]
	inUse := newest.Form == Volume && !newest.Superseded()
	ofVolume := inUse && newest.Handle == s.Volume.Name && newest.NamespaceUID == s.NamespaceUID
	switch {
	case newest.Replicated && ofVolume && s.HasData: // the volume's node has a replica, whose protocol finds the primary
		return Verdict{Action: Keep}
	case !inUse && len(s.Silent) > 0: // the claim may have lived on there
		return Verdict{Action: Wait, Nodes: s.Silent}
	case newest.Superseded():
		return s.ask(candidates, "its data were moved or replaced after the state was saved, and no node has their successor")
	case newest.NamespaceUID != s.NamespaceUID:
		return s.ask(candidates, "its newest data belong to a later namespace with the same name")
	case slices.ContainsFunc(candidates, func(c Copy) bool { return !newest.Follows(c.Descent) }):
		return s.ask(candidates, "two copies have continued apart, so each may have writes that the other lacks")
	case newest.Replicated: // only the protocol knows whether that replica has all writes
		return s.ask(candidates, "its newest data are in a replicated volume that the restored state does not know")
	case s.isPresent(newest):
		return Verdict{Action: Keep, Copy: newest}
	case newest.Handle != s.Volume.Name && s.Find(newest.Handle) != nil:
		return s.ask(candidates, "the restored state has another use for volume "+newest.Handle+", which has its newest data")
	default:
		return Verdict{Action: Adopt, Copy: newest, Choices: s.choices(candidates)}
	}
}

func (s Search) ask(candidates []Copy, why string) Verdict {
	return Verdict{Action: Ask, Why: why, Choices: s.choices(candidates)}
}

func (s Search) choices(candidates []Copy) []claims.Choice {
	var choices []claims.Choice
	for _, c := range candidates[:min(len(candidates), maxChoices)] {
		choices = append(choices, claims.Choice{Volume: c.Handle, Node: c.Node, Present: s.isPresent(c)})
	}
	return choices
}
