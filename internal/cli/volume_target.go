package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// target is a claim that is to get data, as it was when a command checked its request.
type target struct {
	// claim and volume have no UID if they do not exist yet.
	claim  *corev1.PersistentVolumeClaim
	volume *corev1.PersistentVolume
	node   string
	// replaces means that the volume has data, and inUse that pods are using them.
	replaces, inUse bool
	// replicate means that the volume has yet to become replicated.
	replicate bool
}

// target finds the claim with the name of want, or describes a new one. It changes nothing. given and
// preferred select the node, as for place.
func (v *volumes) target(
	ctx context.Context, want *corev1.PersistentVolumeClaim, given, preferred string,
) (target, error) {
	claim, pv, err := v.local(ctx, want.Name)
	switch {
	case claim == nil && apierrors.IsNotFound(err):
		claim = want.DeepCopy()
		claim.Namespace = v.namespace
		claim.UID = ""
		claim.Spec.VolumeName = "pvc-" + string(uuid.NewUUID())
		return v.newVolume(ctx, claim, given, preferred)
	case claim == nil:
		return target{}, err
	case claim.DeletionTimestamp != nil && pv != nil:
		return target{}, v.errDeleting(ctx, claim.Name, pv)
	case claim.DeletionTimestamp != nil || claims.ForPod(claim):
		return target{}, fmt.Errorf("claim %s is being deleted, or ends with its pod: choose another name",
			want.Name)
	case errors.Is(err, claims.ErrNoVolume):
		return v.newVolume(ctx, claim, given, preferred)
	case apierrors.IsNotFound(err):
		if err := v.checkVolumeName(ctx, claim); err != nil {
			return target{}, err
		}
		return v.newVolume(ctx, claim, given, preferred)
	case err != nil:
		return target{}, err
	default:
		return v.existingVolume(ctx, claim, pv, given, preferred)
	}
}

// errDeleting returns the error for a claim that was deleted, but still has the volume pv. Its data are newer
// than every recovery point, and reach the trash only when its pods have ended.
func (v *volumes) errDeleting(ctx context.Context, claim string, pv *corev1.PersistentVolume) error {
	users, err := v.users(ctx, claim)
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
		return fmt.Errorf("claim %s is being deleted: repeat the command when it is gone", claim)
	}
	why, err := v.whyNoTrash(ctx, pv)
	if err != nil {
		return err
	}
	if why != "" {
		return fmt.Errorf("claim %s is being deleted, and its data will be lost when its pods end, because node %s does not "+
			"keep deleted data (%s): save them now with `wherry -n %s volume export %[1]s FILE.tar`",
			claim, claims.Home(pv), why, v.namespace)
	}
	return fmt.Errorf("claim %s is being deleted, and its pods still have its newest data: move these to the trash with "+
		"`wherry -n %s delete pod %s`, then repeat the command", claim, v.namespace, strings.Join(names, " "))
}

// checkVolumeName refuses a claim that names a missing volume, if a node has data of another namespace under
// that name. The claim's author may have chosen the name, and a new volume would give them the data.
func (v *volumes) checkVolumeName(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	all, _, err := v.deleted(ctx, "") // a node that is missing here refuses by itself
	if err != nil {
		return err
	}
	for _, d := range all {
		if namespace, _ := d.claim(); d.Name == claim.Spec.VolumeName && namespace != claim.Namespace {
			return fmt.Errorf("claim %s: %w: node %s has data of another namespace under the name %s",
				claim.Name, claims.ErrForeignVolume, d.node, d.Name)
		}
	}
	return nil
}

// localClass returns the class of a claim, which must be able to have a local volume.
func (v *volumes) localClass(
	ctx context.Context, claim *corev1.PersistentVolumeClaim,
) (*storagev1.StorageClass, error) {
	class, err := v.classOf(ctx, claim)
	if err == nil && class.Provisioner != "" && class.Provisioner != claims.LocalDriver {
		err = fmt.Errorf("claim %s has the class %q, whose volumes are not on the disk of a node",
			claim.Name, class.Name)
	}
	return class, err
}

// newVolume returns the target for a claim without a volume.
func (v *volumes) newVolume(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, given, preferred string,
) (target, error) {
	class, err := v.localClass(ctx, claim)
	if err != nil {
		return target{}, err
	}
	need := demand{
		bytes:      claims.Bytes(claim.Spec.Resources.Requests.Storage()),
		replicated: claims.Replicates(class) || metav1.HasAnnotation(claim.ObjectMeta, claims.WasReplicated),
	}
	delete(claim.Annotations, claims.WasReplicated) // the claim of a backup has it
	node, err := v.place(ctx, given, preferred, need)
	if err != nil {
		return target{}, err
	}
	pv := claims.LocalVolume(cmp.Or(claim.Spec.VolumeName, "pvc-"+string(claim.UID)), claim, class, node)
	if claims.Bound(claim) || claims.HasSource(claim) { // its pods expect data, also if the request fails
		pv.Annotations[claims.HasData] = "true"
	}
	return target{claim: claim, volume: pv, node: node, replicate: need.replicated}, nil
}

// existingVolume returns the target for a claim that has a volume.
func (v *volumes) existingVolume(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, given, preferred string,
) (target, error) {
	t := target{claim: claim, volume: pv, node: claims.Home(pv)}
	lost, err := v.lost(ctx, t.node)
	if r, replicated := claims.ReplicationOf(pv); replicated && err == nil {
		err = v.checkReplaceable(ctx, claim.Name, r, lost)
	}
	switch {
	case err != nil:
		return t, err
	case lost:
		t.node, err = v.place(ctx, given, preferred, demandOf(pv))
		return t, err
	case claims.MovingFrom(pv) != "":
		return t, fmt.Errorf("claim %s is being moved: wait for the end of the move", claim.Name)
	case given != "" && given != t.node:
		return t, fmt.Errorf("claim %s is on node %s: leave out --node, and use `wherry volume move` "+
			"afterwards",
			claim.Name, t.node)
	}
	err = v.look(ctx, t.node, pv.Name)
	t.inUse = apierrors.IsConflict(err)
	t.replaces = err == nil || t.inUse
	if r, _ := claims.ReplicationOf(pv); !t.replaces && !apierrors.IsNotFound(err) && !r.Failed {
		return t, fmt.Errorf("%w; if the machine is lost for good, run `wherry cluster nodes remove %s` "+
			"first", err, t.node)
	}
	return t, nil
}

// importTarget checks an import, and changes nothing. capacity is for a claim that does not exist.
func (v *volumes) importTarget(
	ctx context.Context, name string, capacity resource.Quantity, node string, evict bool,
) (target, error) {
	want := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes:      []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			StorageClassName: new(claims.LocalClass),
			Resources: corev1.VolumeResourceRequirements{
				Requests: corev1.ResourceList{corev1.ResourceStorage: capacity},
			},
		},
	}
	t, err := v.target(ctx, want, node, "")
	if err != nil {
		return t, err
	}
	if err := t.accepts(claims.Import); err != nil && t.node == claims.Home(t.volume) {
		return t, err
	}
	switch r, _ := claims.ReplicationOf(t.volume); {
	case r.Failed:
		return t, fmt.Errorf("the disk of node %s has failed: `wherry status` says how claim %s can continue", r.Primary, name)
	case t.replicate:
		return t, v.checkNewReplicas(ctx, t)
	case t.claim.UID == "" && capacity.IsZero():
		return t, fmt.Errorf("claim %s does not exist: create it, or pass --size", name)
	case t.node != claims.Home(t.volume):
		return t, fmt.Errorf("the node of claim %s is gone: delete the claim, and pass --size", name)
	case t.inUse && !evict:
		return t, fmt.Errorf("claim %s is in use: stop its pods first, or use --evict if their controllers may "+
			"start them again", name)
	case t.inUse:
		users, err := v.users(ctx, name)
		return t, cmp.Or(err, movable(name, users, evict))
	default:
		return t, nil
	}
}

// checkNewReplicas returns an error unless a new replicated volume can get its second replica.
func (v *volumes) checkNewReplicas(ctx context.Context, t target) error {
	request, err := v.secondaryRequest(ctx, t, nil)
	if err != nil {
		return err
	}
	if err := v.checkSecondary(ctx, request, ""); err != nil {
		return fmt.Errorf("claim %s needs a second node: %w", t.claim.Name, err)
	}
	return nil
}

// accepts returns an error if an unfinished transfer stands in the way of a request.
func (t target) accepts(kind claims.TransferKind) error {
	if _, err := claims.Begin(t.volume, t.node, claims.Transfer{Kind: kind}); err != nil {
		return fmt.Errorf("claim %s: %w", t.claim.Name, err)
	}
	return nil
}

// fit returns an error if the claim is certainly too small for files that take a number of bytes.
func (t target) fit(bytes int64) error {
	if has := t.volume.Spec.Capacity.Storage(); bytes > has.Value() {
		return fmt.Errorf("claim %s has %s, but the data need more than %s: enlarge the claim, or choose "+
			"another name",
			t.claim.Name, has, size(bytes))
	}
	return nil
}

// classOf returns the class of a claim. If there is none, the result has no provisioner, and retains its
// volumes.
func (v *volumes) classOf(
	ctx context.Context, claim *corev1.PersistentVolumeClaim,
) (*storagev1.StorageClass, error) {
	name := claims.ClassOf(claim)
	none := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: name}}
	if name == "" {
		return none, nil
	}
	class, err := claims.FindClass(name, func(name string) (*storagev1.StorageClass, error) {
		class, err := v.kube.StorageV1().StorageClasses().Get(ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return nil, nil
		}
		return class, err
	})
	return cmp.Or(class, none), err
}

// done says that the claim has its data.
func (v *volumes) done(t target, what string) {
	if t.replaces {
		what += fmt.Sprintf("; its former data are in the trash, as %s%s; `wherry -n %s volume undelete %[1]s` can put them back",
			t.claim.Name, claims.ReplacedSuffix, v.namespace)
	}
	fmt.Fprintf(v.out, "claim %s/%s on node %s: %s\n", v.namespace, t.claim.Name, t.node, what)
}
