package storage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/csi"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumes/nfs"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Drivers connects the node's CSI drivers to the API.
type Drivers struct {
	node          string
	mounts        Volumes
	registry      *csi.Drivers
	link          Link
	statusChanged wake.Signal
	log           *slog.Logger
	assigned      *assigned
}

// driverPolicy returns the settings in a driver's CSIDriver object, or false if the object is missing.
func (a *assigned) driverPolicy(name string) (csi.Policy, bool) {
	d, ok := get[*storagev1.CSIDriver](a, "", name)
	if !ok {
		return csi.Policy{}, false
	}
	p := csi.Policy{
		Attach: ptr.Deref(d.Spec.AttachRequired, true), PodInfo: ptr.Deref(d.Spec.PodInfoOnMount, false),
		Persistent:      slices.Contains(d.Spec.VolumeLifecycleModes, storagev1.VolumeLifecyclePersistent),
		Inline:          slices.Contains(d.Spec.VolumeLifecycleModes, storagev1.VolumeLifecycleEphemeral),
		TokensInSecrets: ptr.Deref(d.Spec.ServiceAccountTokenInSecrets, false), Republish: ptr.Deref(d.Spec.RequiresRepublish, false),
		LimitEvery: time.Duration(min(ptr.Deref(d.Spec.NodeAllocatableUpdatePeriodSeconds, 0), math.MaxInt32)) * time.Second,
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

// VolumesInUse returns the volumes that must stay attached to this node. While it cannot tell them all, it only adds volumes
// to those in the node's status.
func (d *Drivers) VolumesInUse() []corev1.UniqueVolumeName {
	var out []corev1.UniqueVolumeName
	used, err := d.mounts.InUse()
	if err != nil {
		d.log.Error("list volumes in use failed", "err", err)
		if self, ok := get[*corev1.Node](d.assigned, "", d.node); ok {
			out = slices.Clone(self.Status.VolumesInUse)
		}
	}
	for _, v := range used {
		if d.needsAttachment(v) {
			out = append(out, inUseName(v))
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// needsAttachment reports whether a volume has to be attached to the node. As in Kubernetes, the volumes of a CSI driver without a
// CSIDriver object do.
func (d *Drivers) needsAttachment(v volumes.Persistent) bool {
	builtIn := slices.Contains([]string{local.Name, local.PathsName, nfs.Name}, v.Driver)
	if v.Inline || builtIn {
		return false
	}
	p, ok := d.assigned.driverPolicy(v.Driver)
	return !ok || p.Attach
}

// attachment returns the attachment metadata of a volume. It fails until the Node's status lists the volume as in use,
// which prevents a detach, and the driver has attached the volume. Apply reports both changes.
func (d *Drivers) attachment(v volumes.Persistent) (map[string]string, error) {
	policy, _ := d.assigned.driverPolicy(v.Driver)
	inUse, attachments := d.assigned.attachments()
	if !slices.Contains(inUse, inUseName(v)) {
		d.statusChanged.Send()
		return nil, fmt.Errorf("%w until the status of node %s shows that volume %s is in use", volumes.ErrWaiting, d.node, v.Name)
	}
	for _, a := range attachments {
		switch {
		case a.Name != claims.AttachmentName(v.Driver, v.Handle, d.node), a.DeletionTimestamp != nil:
		case a.Status.Attached:
			return a.Status.AttachmentMetadata, nil
		case a.Status.AttachError != nil && ptr.Deref(a.Status.AttachError.ErrorCode, 0) == int32(codes.ResourceExhausted) &&
			policy.LimitEvery > 0:
			return nil, fmt.Errorf("attaching the volume %s failed: %w: %s", v.Name, volumes.ErrAttachLimit, a.Status.AttachError.Message)
		case a.Status.AttachError != nil:
			return nil, fmt.Errorf("attaching the volume %s to node %s failed: %s", v.Name, d.node, a.Status.AttachError.Message)
		}
	}
	return nil, fmt.Errorf("%w for the attacher of CSI driver %s to attach the volume %s to node %s",
		volumes.ErrWaiting, v.Driver, v.Name, d.node)
}

// attachments returns the volumes that the Node's status lists as in use, and the VolumeAttachments, as of one moment.
func (a *assigned) attachments() (inUse []corev1.UniqueVolumeName, _ []*storagev1.VolumeAttachment) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if self, ok := assignment.Get[*corev1.Node](a.objects, "", a.node); ok {
		inUse = self.Status.VolumesInUse
	}
	return inUse, all[*storagev1.VolumeAttachment](a.objects)
}

// attachedByLocked returns the volumes that share an attachment.
func (a *assigned) attachedByLocked(attachment *storagev1.VolumeAttachment) (keys []api.Key) {
	for _, v := range all[*corev1.PersistentVolume](a.objects) {
		if claims.Attaches(attachment, v) {
			keys = append(keys, assignment.KeyOf(v))
		}
	}
	return keys
}

// markedInUseLocked returns the volumes in a new version of the node's status.volumesInUse, if that list has changed.
func (a *assigned) markedInUseLocked(self *corev1.Node) (keys []api.Key) {
	inUse := self.Status.VolumesInUse
	if old, ok := assignment.Get[*corev1.Node](a.objects, "", self.Name); ok && slices.Equal(old.Status.VolumesInUse, inUse) {
		return nil
	}
	for _, v := range all[*corev1.PersistentVolume](a.objects) {
		if c := v.Spec.CSI; c != nil && slices.Contains(inUse, inUseName(volumes.Persistent{Driver: c.Driver, Handle: c.VolumeHandle})) {
			keys = append(keys, assignment.KeyOf(v))
		}
	}
	return keys
}

// republishEvery is how often volumes are published again if their CSIDriver sets requiresRepublish.
const republishEvery = time.Minute

// Run publishes the registered CSI drivers in the API, and republishes volumes, until ctx ends. Run it only
// while drivers can register.
func (d *Drivers) Run(ctx context.Context) {
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() { d.publishDrivers(ctx) })
	group.Go(func() { d.updateLimits(ctx) })
	for tick := time.Tick(republishEvery); wake.Wait(ctx, nil, tick); {
		d.assigned.refreshPods(d.requiresRepublish)
	}
}

// registrationChanged is called after a driver has come or gone, or has changed its limit.
func (d *Drivers) registrationChanged() {
	d.assigned.driversChanged.Send()
	d.assigned.periodsChanged.Send()
}

// updateLimits asks the drivers that set nodeAllocatableUpdatePeriodSeconds for their limits, until ctx ends.
func (d *Drivers) updateLimits(ctx context.Context) {
	due := map[string]time.Time{}
	for {
		due = d.askForLimits(ctx, due)
		var timer <-chan time.Time
		if len(due) > 0 {
			timer = time.After(time.Until(slices.MinFunc(slices.Collect(maps.Values(due)), time.Time.Compare)))
		}
		if !wake.Wait(ctx, d.assigned.periodsChanged, timer) {
			return
		}
	}
}

// askForLimits asks the drivers that are new or due, and returns when each driver with a period is due next.
func (d *Drivers) askForLimits(ctx context.Context, due map[string]time.Time) map[string]time.Time {
	next := map[string]time.Time{}
	for _, driver := range d.registry.List() {
		p, _ := d.assigned.driverPolicy(driver.Name)
		if p.LimitEvery == 0 {
			continue
		}
		// A wait that exceeds the period is left from a longer period.
		if wait := time.Until(due[driver.Name]); wait > 0 && wait <= p.LimitEvery {
			next[driver.Name] = due[driver.Name]
			continue
		}
		if err := d.registry.UpdateLimit(ctx, driver.Name); err != nil && ctx.Err() == nil {
			d.log.Warn("update the volume limit failed", "err", err)
		}
		next[driver.Name] = time.Now().Add(p.LimitEvery)
	}
	return next
}

func (d *Drivers) requiresRepublish(pod *corev1.Pod, v *corev1.Volume) bool {
	driver := ""
	if v.CSI != nil {
		driver = v.CSI.Driver
	} else if pv, ok := get[*corev1.PersistentVolume](d.assigned, "", d.assigned.volumeName(pod, v)); ok && pv.Spec.CSI != nil {
		driver = pv.Spec.CSI.Driver
	}
	p, _ := d.assigned.driverPolicy(driver)
	return p.Republish
}

// csiTimeout limits the requests that publish the drivers of the node.
const csiTimeout = 30 * time.Second

// publishDrivers keeps the CSINode object and the Node's topology labels in line with the registered drivers.
func (d *Drivers) publishDrivers(ctx context.Context) {
	var done string
	for wake.Wait(ctx, d.assigned.driversChanged, nil) {
		self, ok := get[*corev1.Node](d.assigned, "", d.node)
		if !ok {
			continue // Apply signals when the Node arrives
		}
		described := describeDrivers(self, d.registry.List())
		var ignored error
		for _, p := range described.problems {
			ignored = errors.Join(ignored, errors.New(p))
		}
		faults.Set(d.log, "ignoring CSI driver", ignored)
		text, err := json.Marshal(described.object)
		if err == nil && string(text) == done && described.node.empty() {
			continue
		}
		if err = errors.Join(err, d.writeDrivers(ctx, described)); err != nil {
			if ctx.Err() == nil && !errors.Is(err, apierr.ErrUnavailable) {
				d.log.Warn("publish the node's CSI drivers failed", "err", err)
			}
			d.assigned.driversChanged.Retry()
			continue
		}
		done = string(text)
	}
}

func (d *Drivers) writeDrivers(ctx context.Context, described driverDescription) error {
	ctx, cancel := context.WithTimeout(ctx, csiTimeout)
	defer cancel()
	if !described.node.empty() {
		t := &wherryv1.Target{Version: "v1", Resource: "nodes", Name: d.node}
		if err := d.link.Patch(ctx, t, wherryv1.PatchType_PATCH_TYPE_MERGE, map[string]any{"metadata": described.node}); err != nil {
			return err
		}
	}
	t := &wherryv1.Target{Group: storagev1.GroupName, Version: "v1", Resource: "csinodes", Name: d.node}
	err := d.link.Patch(ctx, t, wherryv1.PatchType_PATCH_TYPE_APPLY, described.object)
	if !errors.Is(err, apierr.ErrInvalid) {
		return err
	}
	// A driver's entry in a CSINode is immutable: remove it, then add it again.
	none := *described.object
	none.Spec.Drivers = nil
	if err := d.link.Patch(ctx, t, wherryv1.PatchType_PATCH_TYPE_APPLY, &none); err != nil {
		return err
	}
	return d.link.Patch(ctx, t, wherryv1.PatchType_PATCH_TYPE_APPLY, described.object)
}

// driverDescription is how the API describes the CSI drivers of a node.
type driverDescription struct {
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

// describeDrivers describes the drivers of a node. It omits drivers whose topology conflicts with the node's labels.
func describeDrivers(node *corev1.Node, drivers []csi.Info) driverDescription {
	d := driverDescription{object: &storagev1.CSINode{
		TypeMeta: metav1.TypeMeta{APIVersion: "storage.k8s.io/v1", Kind: "CSINode"},
		ObjectMeta: metav1.ObjectMeta{Name: node.Name, OwnerReferences: []metav1.OwnerReference{
			{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID},
		}},
		Spec: storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{}},
	}, node: nodeMeta{Labels: map[string]string{}, Annotations: map[string]string{}}}
	labels := maps.Clone(node.Labels)
	ids := map[string]string{}
	if labels == nil {
		labels = map[string]string{}
	}
	for _, driver := range drivers {
		keys := slices.Sorted(maps.Keys(driver.Topology))
		if i := slices.IndexFunc(keys, func(k string) bool { has, ok := labels[k]; return ok && has != driver.Topology[k] }); i >= 0 {
			d.problems = append(d.problems,
				fmt.Sprintf("detected topology value collision: driver %s reported %q:%q but existing label is %q:%q",
					driver.Name, keys[i], driver.Topology[keys[i]], keys[i], labels[keys[i]]))
			continue
		}
		for _, k := range keys {
			if _, ok := labels[k]; !ok {
				labels[k] = driver.Topology[k]
				d.node.Labels[k] = driver.Topology[k]
			}
		}
		entry := storagev1.CSINodeDriver{Name: driver.Name, NodeID: driver.NodeID, TopologyKeys: keys}
		if driver.MaxVolumes > 0 {
			entry.Allocatable = &storagev1.VolumeNodeResources{Count: ptr.To(int32(min(driver.MaxVolumes, math.MaxInt32)))}
		}
		d.object.Spec.Drivers = append(d.object.Spec.Drivers, entry)
		ids[driver.Name] = driver.NodeID
	}
	annotated := node.Annotations[assignment.CSINodeIDs]
	if len(ids) == 0 && annotated == "" { // a node without drivers gets no new annotation
		return d
	}
	if b, err := json.Marshal(ids); err == nil && annotated != string(b) {
		d.node.Annotations[assignment.CSINodeIDs] = string(b)
	}
	return d
}
