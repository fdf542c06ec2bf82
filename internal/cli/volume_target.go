package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/client-go/util/retry"

	"github.com/wherry-project/wherry/internal/api/claims"
)

// target is a claim that is to get other data.
type target struct {
	// claim and volume have no UID until they are created.
	claim  *corev1.PersistentVolumeClaim
	volume *corev1.PersistentVolume
	node   string
	// replaces means that the volume has data, and inUse that pods are using them.
	replaces, inUse bool
}

// target finds the claim with the name of want, or prepares its creation. It changes nothing. given and preferred select the node, as
// for place.
func (v *volumes) target(ctx context.Context, want *corev1.PersistentVolumeClaim, given, preferred string) (t target, err error) {
	t.claim, t.volume, err = v.local(ctx, v.namespace, want.Name)
	switch {
	case t.claim != nil && (t.claim.DeletionTimestamp != nil || claims.ForPod(t.claim)):
		return t, fmt.Errorf("claim %s is being deleted, or ends with its pod: choose another name", want.Name)
	case err == nil:
		return t, v.inspect(ctx, &t, given, preferred)
	case t.claim == nil && apierrors.IsNotFound(err):
		t.claim = want.DeepCopy()
		t.claim.Namespace, t.claim.UID, t.claim.Spec.VolumeName = v.namespace, "", "pvc-"+string(uuid.NewUUID())
	case t.claim == nil, claims.Bound(t.claim) && !apierrors.IsNotFound(err):
		return t, err
	}
	class := v.classOf(ctx, t.claim)
	if class.Provisioner != "" && class.Provisioner != claims.LocalDriver {
		return t, fmt.Errorf("claim %s has the class %q, whose volumes are not on the disk of a node", want.Name, class.Name)
	}
	t.node, err = v.place(ctx, given, preferred, claims.Bytes(t.claim.Spec.Resources.Requests.Storage()))
	t.volume = claims.LocalVolume(cmp.Or(t.claim.Spec.VolumeName, "pvc-"+string(t.claim.UID)), t.claim, class, t.node)
	t.volume.Annotations[claims.HasData] = "true"
	return t, err
}

// inspect completes a target whose volume exists.
func (v *volumes) inspect(ctx context.Context, t *target, given, preferred string) error {
	t.node = claims.Home(t.volume)
	switch lost, err := v.lost(ctx, t.node); {
	case err != nil:
		return err
	case lost:
		t.node, err = v.place(ctx, given, preferred, t.volume.Spec.Capacity.Storage().Value())
		return err
	case t.volume.Annotations[claims.MovedFrom] != "":
		return fmt.Errorf("claim %s is being moved: wait for the end of the move", t.claim.Name)
	case given != "" && given != t.node:
		return fmt.Errorf("claim %s is on node %s: leave out --node, and use `wherry volume move` afterwards", t.claim.Name, t.node)
	}
	err := v.look(ctx, t.node, t.volume.Name)
	if t.inUse = apierrors.IsConflict(err); err != nil && !t.inUse && !apierrors.IsNotFound(err) {
		return fmt.Errorf("%w; if the machine is lost for good, run `wherry cluster nodes remove %s` first", err, t.node)
	}
	t.replaces = !apierrors.IsNotFound(err)
	return nil
}

// fit returns an error if the claim is certainly too small for files that take a number of bytes.
func (t target) fit(bytes int64) error {
	if has := t.volume.Spec.Capacity.Storage(); bytes > has.Value() {
		return fmt.Errorf("claim %s has %s, but the data need more than %s: enlarge the claim, or choose another name", t.claim.Name, has,
			size(bytes))
	}
	return nil
}

// commit creates what is missing of a target, and changes its volume.
func (v *volumes) commit(ctx context.Context, t target, change func(*corev1.PersistentVolume) *corev1.PersistentVolume) (err error) {
	if t.volume.UID != "" {
		return v.update(ctx, t.volume.Name, change)
	}
	if t.claim.UID == "" {
		if t.claim, err = v.kube.CoreV1().PersistentVolumeClaims(v.namespace).Create(ctx, t.claim, metav1.CreateOptions{}); err != nil {
			return err
		}
	}
	_, err = v.kube.CoreV1().PersistentVolumes().Create(ctx, change(claims.Claimed(t.volume, t.claim)), metav1.CreateOptions{})
	return err
}

// done says that the claim has its data.
func (v *volumes) done(t target, what string) {
	if t.replaces {
		what += "; its former data are in the trash, as " + t.claim.Name + claims.ReplacedSuffix
	}
	fmt.Fprintf(v.out, "claim %s/%s on node %s: %s\n", v.namespace, t.claim.Name, t.node, what)
}

// lost reports whether a node no longer belongs to the cluster.
func (v *volumes) lost(ctx context.Context, node string) (bool, error) {
	_, err := v.kube.CoreV1().Nodes().Get(ctx, node, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return true, nil
	}
	return false, err
}

// look returns an error if a node has no data of a volume, or if pods use the volume.
func (v *volumes) look(ctx context.Context, node, volume string) error {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	data, _, err := v.node(node).Read(ctx, volume, 0)
	if err != nil {
		return err
	}
	return data.Close()
}

// update changes a volume, retrying on conflict.
func (v *volumes) update(ctx context.Context, name string, change func(*corev1.PersistentVolume) *corev1.PersistentVolume) error {
	return retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		pv, err := v.kube.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
		if err == nil {
			_, err = v.kube.CoreV1().PersistentVolumes().Update(ctx, change(pv), metav1.UpdateOptions{})
		}
		return err
	})
}

// classOf returns the class of a claim. If there is none, the result has no provisioner, and retains its volumes.
func (v *volumes) classOf(ctx context.Context, claim *corev1.PersistentVolumeClaim) *storagev1.StorageClass {
	class, err := claims.FindClass(claims.ClassOf(claim), func(name string) (*storagev1.StorageClass, error) {
		class, err := v.kube.StorageV1().StorageClasses().Get(ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return nil, nil
		}
		return class, err
	})
	if class == nil || err != nil {
		return &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: claims.ClassOf(claim)}}
	}
	return class
}

// bind creates a claim, and the volume that it names, on a node. Pods that use the claim wait until fill has provided its
// data. If that fails, claim and volume are deleted again. retain overrides the reclaim policy of the claim's class.
func (v *volumes) bind(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, node string, retain bool, fill func(*corev1.PersistentVolume) error,
) error {
	class := v.classOf(ctx, claim)
	claim, err := v.kube.CoreV1().PersistentVolumeClaims(claim.Namespace).Create(ctx, claim, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	pv := claims.LocalVolume(claim.Spec.VolumeName, claim, class, node)
	if retain {
		pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	}
	metav1.SetMetaDataAnnotation(&pv.ObjectMeta, claims.HasData, "true")
	pv, err = v.kube.CoreV1().PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{})
	if err == nil {
		err = fill(pv)
	}
	if err == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second) // the command may have been interrupted
	defer cancel()
	undo := v.kube.CoreV1().PersistentVolumeClaims(claim.Namespace).Delete(ctx, claim.Name,
		*metav1.NewPreconditionDeleteOptions(string(claim.UID)))
	if pv.UID != "" {
		undo = errors.Join(undo,
			v.kube.CoreV1().PersistentVolumes().Delete(ctx, pv.Name, *metav1.NewPreconditionDeleteOptions(string(pv.UID))))
	}
	if undo != nil {
		return fmt.Errorf("%w (and then: delete claim %s again: %w)", err, claim.Name, undo)
	}
	return err
}
