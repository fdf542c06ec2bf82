package storage

import (
	"context"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// assigned has the part of the node's assignment that concerns volumes, and wakes the loops and pods that wait for a change.
type assigned struct {
	node    string
	refresh func(podUID string)

	volumesChanged wake.Signal // claims or persistent volumes have changed
	growingChanged wake.Signal // the same, for levelWatch
	driversChanged wake.Signal // CSI drivers or the node's own Node have changed
	periodsChanged wake.Signal // CSI drivers or their CSIDriver objects have changed, for Drivers.updateLimits

	mu      sync.Mutex
	objects assignment.Objects
	synced  bool // objects are from the control plane, not from a checkpoint
}

func (a *assigned) store(u nodelink.Update, synced bool) (progressed []api.Key, volumesChanged bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	volumesChanged = u.Full || a.synced != synced
	a.synced = synced
	if u.Full {
		clear(a.objects)
	}
	for key, obj := range u.Changes() {
		volumesChanged = volumesChanged || key.Resource == "persistentvolumes"
		switch o := obj.(type) {
		case nil:
			delete(a.objects, key)
			continue
		case *corev1.PersistentVolume, *corev1.PersistentVolumeClaim:
			a.volumesChanged.Send()
			a.growingChanged.Send()
		case *storagev1.VolumeAttachment:
			progressed = append(progressed, a.attachedByLocked(o)...)
		case *corev1.Node:
			if o.Name != a.node {
				continue
			}
			progressed = append(progressed, a.markedInUseLocked(o)...)
			a.driversChanged.Send()
		case *storagev1.CSIDriver:
			a.periodsChanged.Send()
		case *corev1.Pod, *corev1.Secret:
		default:
			continue
		}
		a.objects[key] = obj
	}
	return progressed, volumesChanged
}

// get returns an object, or false if it is missing.
func get[T api.Object](a *assigned, namespace, name string) (T, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return assignment.Get[T](a.objects, namespace, name)
}

// all returns the objects of type T.
func all[T api.Object](objects assignment.Objects) (out []T) {
	for _, obj := range objects {
		if o, ok := obj.(T); ok {
			out = append(out, o)
		}
	}
	return out
}

// list is like all, for callers that do not hold the lock.
func list[T api.Object](a *assigned) []T {
	a.mu.Lock()
	defer a.mu.Unlock()
	return all[T](a.objects)
}

// volumeName returns the name of the PersistentVolume that a pod's volume uses, or "".
func (a *assigned) volumeName(pod *corev1.Pod, v *corev1.Volume) string {
	c, ok := get[*corev1.PersistentVolumeClaim](a, pod.Namespace, claims.Of(pod, v))
	if !ok {
		return ""
	}
	bound := claims.VolumeIn(c, func(name string) *corev1.PersistentVolume {
		pv, _ := get[*corev1.PersistentVolume](a, "", name)
		return pv
	})
	if bound == nil {
		return ""
	}
	return bound.Name
}

// refreshPods refreshes the pods that have a matching volume.
func (a *assigned) refreshPods(match func(*corev1.Pod, *corev1.Volume) bool) {
	for _, p := range list[*corev1.Pod](a) {
		if slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return match(p, &v) }) {
			a.refresh(string(p.UID))
		}
	}
}

// dataArrived wakes the pods that may be waiting for the data of a volume.
func (a *assigned) dataArrived(name string) {
	a.refreshPods(func(p *corev1.Pod, v *corev1.Volume) bool { return a.volumeName(p, v) == name })
}

// home reports whether a volume's data belongs to this node, which may be the secondary. Until the first full update, it assumes
// so for every volume.
func (a *assigned) home(name string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return !a.synced || slices.ContainsFunc(all[*corev1.PersistentVolume](a.objects), func(v *corev1.PersistentVolume) bool {
		if claims.Handle(v) != name {
			return false
		}
		r, _ := claims.ReplicationOf(v)
		return claims.Home(v) == a.node || r.Has(a.node)
	})
}

// hadData reports whether a volume has been used, according to a request or to the node's own version of the volume.
func (a *assigned) hadData(v *corev1.PersistentVolume) bool {
	if metav1.HasAnnotation(v.ObjectMeta, claims.HasData) {
		return true
	}
	known, ok := get[*corev1.PersistentVolume](a, "", v.Name)
	return ok && metav1.HasAnnotation(known.ObjectMeta, claims.HasData)
}

// pending returns the claims whose volumes the node has to grow, and the volumes whose data it has to remove.
func (a *assigned) pending() (grown []growth, deleted []*corev1.PersistentVolume) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.synced { // otherwise a volume may have been restored since the checkpoint was written
		deleted = deletedVolumes(a.objects, a.node)
	}
	return grownClaims(a.objects), deleted
}

const (
	// volumeLag is how much later than a request the node may learn of the volume's version that it is about.
	volumeLag = 20 * time.Second
	// volumePoll is how often the node looks for that version meanwhile.
	volumePoll = 50 * time.Millisecond
)

// awaitVolume returns a volume once the node has seen a wanted version, or nil after volumeLag.
func (a *assigned) awaitVolume(
	ctx context.Context, name string, wanted func(*corev1.PersistentVolume) bool,
) *corev1.PersistentVolume {
	ctx, cancel := context.WithTimeout(ctx, volumeLag)
	defer cancel()
	for {
		if v, ok := get[*corev1.PersistentVolume](a, "", name); ok && wanted(v) {
			return v
		}
		if !wake.Sleep(ctx, volumePoll) {
			return nil
		}
	}
}
