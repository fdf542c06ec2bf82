package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/csi"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumes/nfs"
)

// driverPolicy returns what a driver's CSIDriver object says; false if there is none.
func (n *Node) driverPolicy(name string) (csi.Policy, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	d, ok := assignment.Get[*storagev1.CSIDriver](n.objects, "", name)
	if !ok {
		return csi.Policy{}, false
	}
	p := csi.Policy{
		Attach: ptr.Deref(d.Spec.AttachRequired, true), PodInfo: ptr.Deref(d.Spec.PodInfoOnMount, false),
		Persistent:      slices.Contains(d.Spec.VolumeLifecycleModes, storagev1.VolumeLifecyclePersistent),
		Inline:          slices.Contains(d.Spec.VolumeLifecycleModes, storagev1.VolumeLifecycleEphemeral),
		TokensInSecrets: ptr.Deref(d.Spec.ServiceAccountTokenInSecrets, false), Republish: ptr.Deref(d.Spec.RequiresRepublish, false),
	}
	switch ptr.Deref(d.Spec.FSGroupPolicy, storagev1.ReadWriteOnceWithFSTypeFSGroupPolicy) {
	case storagev1.FileFSGroupPolicy:
		p.Group = csi.GroupAlways
	case storagev1.NoneFSGroupPolicy:
		p.Group = csi.GroupNever
	}
	for _, t := range d.Spec.TokenRequests {
		p.Tokens = append(p.Tokens, csi.TokenRequest{Audience: t.Audience, Seconds: t.ExpirationSeconds})
	}
	return p, true
}

// inUseName returns the name of a volume in a Node's status.
func inUseName(v volumes.Persistent) corev1.UniqueVolumeName {
	return corev1.UniqueVolumeName("kubernetes.io/csi/" + v.Driver + "^" + v.Handle)
}

// volumesInUse returns the volumes that must stay attached to this node.
func (n *Node) volumesInUse() []corev1.UniqueVolumeName {
	list, err := n.parts.Volumes.InUse()
	if err != nil {
		n.log.Error("list volumes in use failed", "err", err)
		if self := (clusterFacts{n}).Self(); self != nil {
			return self.Status.VolumesInUse
		}
	}
	var out []corev1.UniqueVolumeName
	for _, v := range list {
		if p, ok := n.driverPolicy(v.Driver); !v.Inline && !slices.Contains([]string{local.Name, local.PathsName, nfs.Name}, v.Driver) &&
			(!ok || p.Attach) {
			out = append(out, inUseName(v))
		}
	}
	slices.Sort(out)
	return out
}

// attachment returns the metadata of a volume that its driver has attached to this node. Before that, the node's status must
// say that the volume is in use, so that it is not detached. The pod is notified when either changes.
func (n *Node) attachment(v volumes.Persistent) (map[string]string, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if self := n.view.Self(); self == nil || !slices.Contains(self.Status.VolumesInUse, inUseName(v)) {
		signal(n.nodeChanged)
		return nil, fmt.Errorf("%w until the status of node %s shows that volume %s is in use", volumes.ErrWaiting, n.cfg.Name, v.Name)
	}
	for _, obj := range n.objects {
		a, ok := obj.(*storagev1.VolumeAttachment)
		switch {
		case !ok, a.Spec.Attacher != v.Driver, ptr.Deref(a.Spec.Source.PersistentVolumeName, "") != v.Name, a.DeletionTimestamp != nil:
		case a.Status.Attached:
			return a.Status.AttachmentMetadata, nil
		case a.Status.AttachError != nil:
			return nil, fmt.Errorf("attaching the volume %s to node %s failed: %s", v.Name, n.cfg.Name, a.Status.AttachError.Message)
		}
	}
	return nil, fmt.Errorf("%w for the attacher of CSI driver %s to attach the volume %s to node %s",
		volumes.ErrWaiting, v.Driver, v.Name, n.cfg.Name)
}

// waitsFor returns the volumes whose pods may wait for a change of an object: of a VolumeAttachment, or of the own Node.
func (n *Node) waitsFor(obj api.Object) []api.Key {
	var keys []api.Key
	switch o := obj.(type) {
	case *storagev1.VolumeAttachment:
		keys = append(keys, api.Key{Resource: "persistentvolumes", Name: ptr.Deref(o.Spec.Source.PersistentVolumeName, "")})
	case *corev1.Node:
		if was := n.view.Self(); o.Name != n.cfg.Name || was != nil && slices.Equal(was.Status.VolumesInUse, o.Status.VolumesInUse) {
			return nil
		}
		for key, obj := range n.objects {
			v, ok := obj.(*corev1.PersistentVolume)
			if ok && v.Spec.CSI != nil && slices.Contains(o.Status.VolumesInUse,
				inUseName(volumes.Persistent{Driver: v.Spec.CSI.Driver, Handle: v.Spec.CSI.VolumeHandle})) {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

// republishEvery is how often drivers update the contents of volumes for which their CSIDriver object demands it.
const republishEvery = time.Minute

// republish regularly updates the volumes whose drivers demand it.
func (n *Node) republish(ctx context.Context) {
	t := time.NewTicker(republishEvery)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		n.mu.Lock()
		for uid, w := range n.workers {
			if p := n.pods[uid]; p != nil && n.republishesLocked(p) {
				w.Refresh()
			}
		}
		n.mu.Unlock()
	}
}

func (n *Node) republishesLocked(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		driver := ""
		if v.CSI != nil {
			driver = v.CSI.Driver
		} else if c, ok := assignment.Get[*corev1.PersistentVolumeClaim](n.objects, p.Namespace, podworker.ClaimOf(p, &v)); ok {
			if pv, ok := assignment.Get[*corev1.PersistentVolume](n.objects, "", c.Spec.VolumeName); ok && pv.Spec.CSI != nil {
				driver = pv.Spec.CSI.Driver
			}
		}
		d, ok := assignment.Get[*storagev1.CSIDriver](n.objects, "", driver)
		return ok && ptr.Deref(d.Spec.RequiresRepublish, false)
	})
}

// csiTimeout limits the requests that publish the drivers of the node.
const csiTimeout = 30 * time.Second

// publishDrivers keeps the node's CSINode object and its labels for topology as the drivers say.
func (n *Node) publishDrivers(ctx context.Context) {
	var done string
	for n.changed(ctx, n.driversChanged, nil) {
		n.mu.Lock()
		self := n.view.Self()
		n.mu.Unlock()
		if self == nil {
			continue // its arrival is a change too
		}
		d := describeDrivers(self, n.parts.CSI.List())
		for _, p := range d.problems {
			n.log.Warn("a CSI driver cannot be used on this node", "err", p)
		}
		text, err := json.Marshal(d.object)
		if err == nil && string(text) == done && d.node.empty() {
			continue
		}
		if err = errors.Join(err, n.writeDrivers(ctx, d)); err != nil {
			if ctx.Err() == nil && !errors.Is(err, apierr.ErrUnavailable) {
				n.log.Warn("publish the node's CSI drivers failed", "err", err)
			}
			n.again(ctx, n.driversChanged)
			continue
		}
		done = string(text)
	}
}

func (n *Node) writeDrivers(ctx context.Context, d driversOf) error {
	ctx, cancel := context.WithTimeout(ctx, csiTimeout)
	defer cancel()
	if !d.node.empty() {
		t := &wherryv1.Target{Version: "v1", Resource: "nodes", Name: n.cfg.Name}
		if err := n.link.Patch(ctx, t, wherryv1.PatchType_PATCH_TYPE_MERGE, map[string]any{"metadata": d.node}); err != nil {
			return err
		}
	}
	t := &wherryv1.Target{Group: storagev1.GroupName, Version: "v1", Resource: "csinodes", Name: n.cfg.Name}
	err := n.link.Patch(ctx, t, wherryv1.PatchType_PATCH_TYPE_APPLY, d.object)
	if !errors.Is(err, apierr.ErrInvalid) {
		return err
	}
	// The description of a driver cannot be changed, only removed and added again.
	none := *d.object
	none.Spec.Drivers = nil
	if err := n.link.Patch(ctx, t, wherryv1.PatchType_PATCH_TYPE_APPLY, &none); err != nil {
		return err
	}
	return n.link.Patch(ctx, t, wherryv1.PatchType_PATCH_TYPE_APPLY, d.object)
}

// driversOf is how the API describes the CSI drivers of a node.
type driversOf struct {
	object *storagev1.CSINode
	// node has the labels and annotations that the Node lacks.
	node     nodeMeta
	problems []string
}

type nodeMeta struct {
	Labels      map[string]string `json:"labels,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

func (m nodeMeta) empty() bool { return len(m.Labels)+len(m.Annotations) == 0 }

// nodeIDs is the annotation of a Node with the IDs that drivers have given it.
const nodeIDs = "csi.volume.kubernetes.io/nodeid"

// describeDrivers describes the drivers of a node. A driver is left out if it contradicts the labels that the
// node has.
func describeDrivers(node *corev1.Node, drivers []csi.Info) driversOf {
	d := driversOf{object: &storagev1.CSINode{
		TypeMeta: metav1.TypeMeta{APIVersion: "storage.k8s.io/v1", Kind: "CSINode"},
		ObjectMeta: metav1.ObjectMeta{Name: node.Name, OwnerReferences: []metav1.OwnerReference{
			{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID},
		}},
		Spec: storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{}},
	}, node: nodeMeta{Labels: map[string]string{}, Annotations: map[string]string{}}}
	labels, ids := maps.Clone(node.Labels), map[string]string{}
	if labels == nil {
		labels = map[string]string{}
	}
	for _, one := range drivers {
		keys := slices.Sorted(maps.Keys(one.Topology))
		if i := slices.IndexFunc(keys, func(k string) bool { has, ok := labels[k]; return ok && has != one.Topology[k] }); i >= 0 {
			d.problems = append(d.problems,
				fmt.Sprintf("detected topology value collision: driver %s reported %q:%q but existing label is %q:%q",
					one.Name, keys[i], one.Topology[keys[i]], keys[i], labels[keys[i]]))
			continue
		}
		for _, k := range keys {
			if _, ok := labels[k]; !ok {
				labels[k], d.node.Labels[k] = one.Topology[k], one.Topology[k]
			}
		}
		entry := storagev1.CSINodeDriver{Name: one.Name, NodeID: one.NodeID, TopologyKeys: keys}
		if one.MaxVolumes > 0 {
			//nolint:gosec // limited
			entry.Allocatable = &storagev1.VolumeNodeResources{Count: ptr.To(int32(min(one.MaxVolumes, math.MaxInt32)))}
		}
		d.object.Spec.Drivers = append(d.object.Spec.Drivers, entry)
		ids[one.Name] = one.NodeID
	}
	if b, err := json.Marshal(ids); err == nil && node.Annotations[nodeIDs] != string(b) &&
		(len(ids) > 0 || node.Annotations[nodeIDs] != "") {
		d.node.Annotations[nodeIDs] = string(b)
	}
	return d
}
