package transfers

import (
	"cmp"
	"context"
	"errors"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Target is a claim that is to get data, as it was when the request was checked.
type Target struct {
	// Claim and Volume have no UID if they do not exist yet.
	Claim  *corev1.PersistentVolumeClaim
	Volume *corev1.PersistentVolume
	Node   string
	// Replaces means that the volume has data, and InUse that pods are using them.
	Replaces, InUse bool
	// Replicate means that the volume has yet to become replicated.
	Replicate bool
	// Request is stored with the transfer, see RequestOf. It may be empty.
	Request string
}

// Target finds the claim with the name of want, or describes a new one. It changes nothing. A new volume goes to
// the node given if that is set, and otherwise to a node that suits the claim's pods, if possible to preferred.
func (c *Client) Target(
	ctx context.Context, want *corev1.PersistentVolumeClaim, given, preferred string,
) (Target, error) {
	claim, pv, err := c.Local(ctx, want.Name)
	switch {
	case claim == nil && apierrors.IsNotFound(err):
		claim = want.DeepCopy()
		claim.Namespace = c.Namespace
		claim.UID = ""
		claim.Spec.VolumeName = "pvc-" + string(uuid.NewUUID())
		return c.newVolume(ctx, claim, given, preferred)
	case claim == nil:
		return Target{}, err
	case claim.DeletionTimestamp != nil && pv != nil:
		return Target{}, c.ErrDeleting(ctx, claim.Name, pv)
	case claim.DeletionTimestamp != nil || claims.ForPod(claim):
		return Target{}, Refuse(ClaimEnds, "claim %s is being deleted, or ends with its pod: choose another name",
			want.Name)
	case errors.Is(err, claims.ErrNoVolume):
		return c.newVolume(ctx, claim, given, preferred)
	case apierrors.IsNotFound(err):
		if err := c.checkVolumeName(ctx, claim); err != nil {
			return Target{}, err
		}
		return c.newVolume(ctx, claim, given, preferred)
	case err != nil:
		return Target{}, err
	default:
		return c.existingVolume(ctx, claim, pv, given, preferred)
	}
}

// ErrDeleting returns the error for a claim that was deleted, but still has the volume pv. Its data are newer
// than every recovery point, and reach the trash only when its pods have ended.
func (c *Client) ErrDeleting(ctx context.Context, claim string, pv *corev1.PersistentVolume) error {
	users, err := c.Users(ctx, claim)
	if err != nil {
		return err
	}
	var names []string
	for i := range users {
		if users[i].Spec.NodeName != "" {
			names = append(names, users[i].Name)
		}
	}
	if len(names) == 0 {
		return Refuse(ClaimEnds, "claim %s is being deleted: repeat the command when it is gone", claim)
	}
	why, err := c.WhyNoTrash(ctx, pv)
	if err != nil {
		return err
	}
	if why != "" {
		return Refuse(ClaimEnds, "claim %s is being deleted, and its data will be lost when its pods end, because node %s does not "+
			"keep deleted data (%s): save them now with `wherry -n %s volume export %[1]s FILE.tar`",
			claim, claims.Home(pv), why, c.Namespace)
	}
	return Refuse(ClaimEnds, "claim %s is being deleted, and its pods still have its newest data: move these to the trash with "+
		"`wherry -n %s delete pod %s`, then repeat the command", claim, c.Namespace, strings.Join(names, " "))
}

// WhyNoTrash returns why the node of a volume would remove the data with their claim, or an empty string.
func (c *Client) WhyNoTrash(ctx context.Context, pv *corev1.PersistentVolume) (string, error) {
	node, err := c.Node(ctx, claims.Home(pv))
	if apierrors.IsNotFound(err) || pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return node.Annotations[claims.NoTrash], nil
}

// checkVolumeName refuses a claim that names a missing volume, if a node has data of another namespace under
// that name. The claim's author may have chosen the name, and a new volume would give them the data.
func (c *Client) checkVolumeName(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	all, _, err := c.Deleted(ctx, "", "") // a node that is missing here refuses by itself
	if err != nil {
		return err
	}
	for _, d := range all {
		if namespace, _ := d.Claim(); d.Name == claim.Spec.VolumeName && namespace != claim.Namespace {
			return Refuse(NoVolume, "claim %s: %w: node %s has data of another namespace under the name %s",
				claim.Name, claims.ErrForeignVolume, d.Node, d.Name)
		}
	}
	return nil
}

// LocalClass returns the class of a claim, which must be able to have a local volume.
func (c *Client) LocalClass(
	ctx context.Context, claim *corev1.PersistentVolumeClaim,
) (*storagev1.StorageClass, error) {
	class, err := c.ClassOf(ctx, claim)
	if err == nil && class.Provisioner != "" && class.Provisioner != claims.LocalDriver {
		err = Refuse(OtherStorage, "claim %s has the class %q, whose volumes are not on the disk of a node",
			claim.Name, class.Name)
	}
	return class, err
}

// newVolume returns the target for a claim without a volume.
func (c *Client) newVolume(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, given, preferred string,
) (Target, error) {
	class, err := c.LocalClass(ctx, claim)
	if err != nil {
		return Target{}, err
	}
	need := Demand{
		Bytes:      claims.Bytes(claim.Spec.Resources.Requests.Storage()),
		Replicated: claims.Replicates(class) || metav1.HasAnnotation(claim.ObjectMeta, claims.WasReplicated),
	}
	delete(claim.Annotations, claims.WasReplicated) // the claim of a backup has it
	node, err := c.Place(ctx, claim, given, preferred, need)
	if err != nil {
		return Target{}, err
	}
	pv := claims.LocalVolume(cmp.Or(claim.Spec.VolumeName, "pvc-"+string(claim.UID)), claim, class, node)
	if claims.Bound(claim) || claims.HasSource(claim) || claims.HasPopulator(claim) { // its pods expect data, also if the request fails
		pv.Annotations[claims.HasData] = "true"
	}
	return Target{Claim: claim, Volume: pv, Node: node, Replicate: need.Replicated}, nil
}

// existingVolume returns the target for a claim that has a volume.
func (c *Client) existingVolume(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, given, preferred string,
) (Target, error) {
	t := Target{Claim: claim, Volume: pv, Node: claims.Home(pv)}
	lost, err := c.Lost(ctx, t.Node)
	if r, replicated := claims.ReplicationOf(pv); replicated && err == nil {
		err = c.checkReplaceable(ctx, claim.Name, r, lost)
	}
	switch {
	case err != nil:
		return t, err
	case lost:
		t.Node, err = c.Place(ctx, claim, given, preferred, DemandOf(pv))
		return t, err
	case claims.MovingFrom(pv) != "":
		return t, Refuse(Busy, "claim %s is being moved: wait for the end of the move", claim.Name)
	case given != "" && given != t.Node:
		return t, Refuse(WrongNode, "claim %s is on node %s: leave out --node, and use `wherry volume move` "+
			"afterwards",
			claim.Name, t.Node)
	}
	err = c.Look(ctx, t.Node, pv.Name)
	if RefusesCaller(err) {
		return t, err
	}
	t.InUse = apierrors.IsConflict(err)
	t.Replaces = err == nil || t.InUse
	if r, _ := claims.ReplicationOf(pv); !t.Replaces && !apierrors.IsNotFound(err) && !r.Failed {
		return t, Refuse(NoData, "%w; if the machine is lost for good, run `wherry cluster nodes remove %s` "+
			"first", err, t.Node)
	}
	return t, nil
}

// checkReplaceable returns an error if other data must not replace the data of a replicated volume now, because the record may be
// about to name another primary. primaryLost means that the primary has left the cluster.
func (c *Client) checkReplaceable(ctx context.Context, claim string, r claims.Replication, primaryLost bool) error {
	if r.Unverified != 0 && !primaryLost {
		return Refuse(Replicas, "claim %[1]s waits for both its nodes after a restore of the cluster: switch them on, or first run "+
			"`wherry -n %[2]s volume promote %[1]s %[3]s --accept-loss`", claim, c.Namespace, r.Primary)
	}
	primaryUnusable := primaryLost || r.Failed
	if r.Secondary == "" || !primaryUnusable { // no failover is due
		return nil
	}
	switch lost, err := c.Lost(ctx, r.Secondary); {
	case err != nil || lost:
		return err
	case r.InSync:
		return Refuse(Replicas, "node %[1]s has a copy of claim %[2]s that is in sync: repeat the command when that node has taken over, "+
			"which `wherry -n %[3]s volume promote %[2]s %[1]s` asks for; if that machine is lost too, run "+
			"`wherry cluster nodes remove %[1]s` first", r.Secondary, claim, c.Namespace)
	case r.Reports[r.Secondary].Complete:
		c.Warn("node %s has a copy of claim %s that may be newer than these data, and gives that copy up",
			r.Secondary, claim)
	}
	return nil
}

// Accepts returns an error if an unfinished transfer stands in the way of a request.
func (t Target) Accepts(kind claims.TransferKind) error {
	if _, err := claims.Begin(t.Volume, t.Node, claims.Transfer{Kind: kind}); err != nil {
		return Refuse(Busy, "claim %s: %w", t.Claim.Name, err)
	}
	return nil
}

// Fit returns an error if the claim is certainly too small for files that take a number of bytes.
func (t Target) Fit(bytes int64) error {
	if has := t.Volume.Spec.Capacity.Storage(); bytes > has.Value() {
		return Refuse(NoRoom, "claim %s has %s, but the data need more than %s: enlarge the claim, or choose "+
			"another name",
			t.Claim.Name, has, claims.FormatRoom(bytes))
	}
	return nil
}

// ClassOf returns the class of a claim. If there is none, the result has no provisioner, and retains its
// volumes.
func (c *Client) ClassOf(
	ctx context.Context, claim *corev1.PersistentVolumeClaim,
) (*storagev1.StorageClass, error) {
	name := claims.ClassOf(claim)
	none := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: name}}
	if name == "" {
		return none, nil
	}
	class, err := claims.FindClass(name, func(name string) (*storagev1.StorageClass, error) {
		at := api.Target{Group: "storage.k8s.io", Version: "v1", Resource: "storageclasses", Name: name}
		class, err := get[*storagev1.StorageClass](ctx, c, at)
		if apierrors.IsNotFound(err) {
			return nil, nil
		}
		return class, err
	})
	return cmp.Or(class, none), err
}
