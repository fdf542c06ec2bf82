package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/sparse"
)

// hold waits until no pod is about to use a volume, or to end its use.
func (n *Node) hold(ctx context.Context, name string) (*volumes.Held, error) {
	h, err := n.parts.Volumes.Hold(ctx, name)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, apierr.Conflict("persistentvolumes", name, err)
	}
	return h, err
}

// holdUnused does the same and fails if pods use the volume.
func (n *Node) holdUnused(ctx context.Context, name string) (release func(), err error) {
	h, err := n.hold(ctx, name)
	if err != nil {
		return nil, err
	}
	if len(h.Pods) > 0 {
		h.Release()
		return nil, n.used(name, h.Pods)
	}
	return h.Release, nil
}

// used returns the error for a volume that pods use.
func (n *Node) used(name string, uids []string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, uid := range uids {
		if p := n.pods[uid]; p != nil {
			return apierr.Conflict("persistentvolumes", name, fmt.Errorf("pod %s uses it on node %s", p.Name, n.cfg.Name))
		}
	}
	return apierr.Conflict("persistentvolumes", name, fmt.Errorf("a deleted pod still uses it on node %s", n.cfg.Name))
}

// image is a volume's data.
type image struct{ *os.File }

// WriteTo implements io.WriterTo.
func (i image) WriteTo(w io.Writer) (int64, error) { return 0, sparse.Send(w, i.File) }

// OpenVolume implements kubelethttp.Volumes.
func (n *Node) OpenVolume(ctx context.Context, name string, pause time.Duration) (io.WriterTo, string, func() error, error) {
	h, err := n.hold(ctx, name)
	if err != nil {
		return nil, "", nil, err
	}
	mount := ""
	if len(h.Pods) > 0 && !n.parts.Local.Has(name) { // they wait for data that are missing
		h.Release()
		return nil, "", nil, apierr.NotFound("persistentvolumes", name)
	}
	if len(h.Pods) > 0 {
		if pause == 0 || h.Block { // the writes of a pod to a device cannot be held up
			h.Release()
			return nil, "", nil, n.used(name, h.Pods)
		}
		mount = h.Dir
	}
	f, how, err := n.parts.Local.Read(ctx, name, mount, pause)
	if err != nil {
		h.Release()
		return nil, "", nil, dataError(name, err)
	}
	if mount != "" { // the copy is complete
		h.Release()
		return image{f}, how, f.Close, nil
	}
	return image{f}, how, func() error {
		defer h.Release()
		return f.Close()
	}, nil
}

// dataError adds the kind of an error about a volume's data.
func dataError(name string, err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return apierr.NotFound("persistentvolumes", name)
	case errors.Is(err, unix.ENOSPC), errors.Is(err, context.DeadlineExceeded), errors.Is(err, sparse.ErrBroken):
		return apierr.New(apierr.ErrInvalid, "%w", err)
	case err != nil:
		return apierr.Unavailable("%w", err)
	}
	return nil
}

// WriteVolume implements kubelethttp.Volumes. It never replaces the data of a volume that belongs to this node.
// Other data, which may be newer if the control plane was restored from a backup, become those of a deleted claim.
func (n *Node) WriteVolume(ctx context.Context, v *corev1.PersistentVolume, size int64, data io.Reader) error {
	name := v.Name
	old := v.DeepCopy()
	if old.Spec.ClaimRef != nil {
		old.Spec.ClaimRef.Name += "-replaced"
	}
	h, err := n.hold(ctx, name)
	if err != nil {
		return err
	}
	defer h.Release()
	switch has := n.parts.Local.Has(name); {
	case has && n.home(name):
		return apierr.AlreadyExists("persistentvolumes", name)
	case has && len(h.Pods) > 0: // pods may wait for data that are missing
		return n.used(name, h.Pods)
	}
	if err := n.parts.Local.Write(name, size, data, old); err != nil {
		return dataError(name, err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, w := range n.workers { // pods may wait for the data
		if w.names(map[api.Key]bool{{Resource: "persistentvolumes", Name: name}: true}) {
			w.Refresh()
		}
	}
	return nil
}

// home reports whether this node is the one with the data of a volume. After a start, it may be until the control plane has
// sent its volumes.
func (n *Node) home(name string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	v, ok := assignment.Get[*corev1.PersistentVolume](n.objects, "", name)
	return !n.whole || ok && claims.Home(v) == n.cfg.Name
}

// DiscardVolume implements kubelethttp.Volumes.
func (n *Node) DiscardVolume(ctx context.Context, name string) error {
	release, err := n.holdUnused(ctx, name)
	if err != nil {
		return err
	}
	defer release()
	if n.home(name) {
		return apierr.Conflict("persistentvolumes", name, fmt.Errorf("node %s has its data", n.cfg.Name))
	}
	return n.parts.Local.Discard(name)
}

// DeletedVolumes implements kubelethttp.Volumes.
func (n *Node) DeletedVolumes() (*corev1.PersistentVolumeList, error) {
	trash, err := n.parts.Local.Trash()
	if err != nil {
		return nil, err
	}
	list := &corev1.PersistentVolumeList{TypeMeta: metav1.TypeMeta{Kind: "PersistentVolumeList", APIVersion: "v1"},
		Items: []corev1.PersistentVolume{}}
	for _, t := range trash {
		v := corev1.PersistentVolume{}
		if err := json.Unmarshal(t.About, &v); err != nil {
			n.log.Warn("read the description of a deleted volume failed", "volume", t.Handle, "err", err)
		}
		v.Name, v.DeletionTimestamp = t.Handle, &metav1.Time{Time: t.At}
		list.Items = append(list.Items, v)
	}
	return list, nil
}

// UndeleteVolume implements kubelethttp.Volumes.
func (n *Node) UndeleteVolume(name string) error {
	return dataError(name, n.parts.Local.Undelete(name))
}

// PurgeVolume implements kubelethttp.Volumes.
func (n *Node) PurgeVolume(name string) error { return dataError(name, n.parts.Local.Purge(name)) }

// markUsed marks the volumes that have data now, so that they are never created anew.
func (n *Node) markUsed(ctx context.Context) error {
	n.mu.Lock()
	var fresh []*corev1.PersistentVolume
	for _, obj := range n.objects {
		if v, ok := obj.(*corev1.PersistentVolume); ok && v.DeletionTimestamp == nil && claims.Home(v) == n.cfg.Name &&
			!metav1.HasAnnotation(v.ObjectMeta, claims.HasData) {
			fresh = append(fresh, v)
		}
	}
	n.mu.Unlock()
	var failed error
	for _, v := range fresh {
		if !n.parts.Local.Has(v.Name) {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, volumeTimeout)
		err := n.link.Patch(ctx, &wherryv1.Target{Version: "v1", Resource: "persistentvolumes", Name: v.Name},
			wherryv1.PatchType_PATCH_TYPE_MERGE,
			map[string]any{"metadata": map[string]any{"uid": v.UID, "annotations": map[string]string{claims.HasData: "true"}}})
		failed = errors.Join(failed, apierr.IgnoreNotFound(err))
		cancel()
	}
	return failed
}
