// Package points has the rules for restore points: which copies of data count, which of them form one moment of an application,
// and which copy is a claim's newest. Its functions are pure; docs/internals/restore-points.md says who calls them.
package points

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// Form says how a copy is stored.
type Form string

// The forms.
const (
	Volume   Form = "volume" // on a node, outside the trash
	Trash    Form = "trash"
	Snapshot Form = "snapshot"
	Backup   Form = "backup"
)

// Reason says why a copy exists.
type Reason string

// The reasons.
const (
	Scheduled     Reason = "scheduled"
	Requested     Reason = "by hand"
	BeforeUpdate  Reason = "before update"
	BeforeRestore Reason = "before restore"
	BeforeMove    Reason = "before move"
	Deleted       Reason = "deleted"
	Unclaimed     Reason = "unclaimed"
)

// Copy is a copy of the data of a claim, or of a directory of a node.
type Copy struct {
	ID           string
	Namespace    string
	NamespaceUID types.UID
	// Either Claim or Directory, a path on Node, is set.
	Claim, Directory string
	// ClaimUID tells the claims apart that have had the name. Chosen means that an administrator has given that claim its data.
	ClaimUID types.UID
	Chosen   bool

	Form   Form
	Reason Reason
	// Node has the copy or, for a backup, has had the volume.
	Node string
	// Handle is the name of the volume or the snapshot on its node, or of the backup's series.
	Handle string
	// Snapshot is the name of the VolumeSnapshot, if the state has one.
	Snapshot string
	// Batch is the same for the copies that were asked for together. Without a batch, only their times connect copies.
	Batch string

	// Time is the moment that the copy shows. For a copy on a node it is the node's word, so Descent counts more.
	Time time.Time
	claims.Descent
	Images []string
	// Bytes is the space that the data take, and Capacity the size of their volume.
	Bytes, Capacity          int64
	Inconsistent, Replicated bool
	// Unrecorded means that only the repository vouches for a backup, so a node may have forged it.
	Unrecorded bool
	// Stamp is the signed description of a copy on a node.
	Stamp string
}

// Name returns the name of the claim, or the directory as NODE:PATH.
func (c Copy) Name() string {
	if c.Directory != "" {
		return hostdirs.Directory{Node: c.Node, Path: c.Directory}.String()
	}
	return c.Claim
}

// Superseded reports whether the claim has lived on with other data.
func (c Copy) Superseded() bool { return c.Reason == BeforeRestore || c.Reason == BeforeMove }

// final reports whether the copy is the last state of its generation.
func (c Copy) final() bool { return c.Form == Volume || c.Form == Trash }

// Compare orders two copies of one claim, the older first.
func Compare(a, b Copy) int {
	switch {
	case a.Generation == 0 || b.Generation == 0:
	case a.Generation != b.Generation:
		return cmp.Compare(a.Generation, b.Generation)
	case a.final() && !b.final():
		return 1
	case b.final() && !a.final():
		return -1
	}
	return a.Time.Compare(b.Time)
}

// Report is what a node says about data on its disk. None of it is trusted.
type Report struct {
	Form   Form
	Handle string
	Stamp  string
	// Suffix is one of the suffixes of package claims, if the volume has lived on without these data.
	Suffix          string
	Time            time.Time
	Bytes, Capacity int64
}

// maxPerStamp limits the copies of one form that count with the same stamp, since a node can repeat a stamp at will.
const maxPerStamp = 256

// Verified returns the copies in a node's reports that the control plane has signed.
func Verified(key []byte, node string, reports []Report, now time.Time) []Copy {
	type use struct {
		stamp string
		form  Form
	}
	uses := map[use]int{}
	var copies []Copy
	for _, r := range reports {
		u := use{stamp: r.Stamp, form: r.Form}
		if uses[u] == maxPerStamp {
			continue
		}
		if c, signed := verify(key, node, r, now); signed {
			uses[u]++
			copies = append(copies, c)
		}
	}
	return copies
}

// verify returns the copy in a node's report, and reports whether the control plane has signed it for that node and volume.
func verify(key []byte, node string, r Report, now time.Time) (Copy, bool) {
	stamp, signed := claims.VerifyStamp(key, r.Stamp)
	renamed := strings.HasPrefix(r.Handle, stamp.Volume+"-") // by the trash
	ofVolume := r.Form == Snapshot || r.Handle == stamp.Volume || renamed
	if stamp.Directory != "" {
		ofVolume = r.Handle == stamp.Volume && reasonOf(r) == BeforeRestore
	}
	if !signed || stamp.Node != node || !ofVolume {
		return Copy{}, false
	}
	c := Copy{
		ID:           IDOf(node, r.Form, r.Handle),
		Namespace:    stamp.Namespace,
		NamespaceUID: stamp.NamespaceUID,
		Claim:        stamp.Claim,
		Directory:    stamp.Directory,
		ClaimUID:     stamp.ClaimUID,
		Chosen:       stamp.Origin != "",
		Form:         r.Form,
		Reason:       reasonOf(r),
		Node:         node,
		Handle:       r.Handle,
		Time:         r.Time,
		Descent:      stamp.Descent,
		Images:       stamp.Images,
		Bytes:        r.Bytes,
		Capacity:     stamp.LimitCapacity(r.Capacity),
		Replicated:   stamp.Replicated,
		Stamp:        r.Stamp,
	}
	if c.Time.After(now) {
		c.Time = now
	}
	return c, true
}

func reasonOf(r Report) Reason {
	switch {
	case r.Form == Snapshot:
		return Unclaimed // unless the state has its VolumeSnapshot
	case r.Suffix == claims.ReplacedSuffix:
		return BeforeRestore
	case r.Suffix != "":
		return BeforeMove
	case r.Form == Trash:
		return Deleted
	default:
		return Unclaimed
	}
}

// IDOf returns the ID of a copy on a node. It looks like the ID of a backup, and is so short that a node can find a handle for any ID.
func IDOf(node string, form Form, handle string) string {
	return LongIDOf(node, form, handle)[:8]
}

// LongIDOf is like IDOf, but no two copies have the same result.
func LongIDOf(node string, form Form, handle string) string {
	sum := sha256.Sum256([]byte(node + "/" + string(form) + "/" + handle))
	return hex.EncodeToString(sum[:])
}

// IsLongID reports whether a name looks like a result of LongIDOf.
func IsLongID(name string) bool {
	sum, err := hex.DecodeString(name)
	return err == nil && len(sum) == sha256.Size
}
