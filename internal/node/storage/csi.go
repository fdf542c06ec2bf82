package storage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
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

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/csi"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumes/nfs"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// driverPolicy returns the settings in a driver's CSIDriver object, or false if the object is missing.
func (s *Storage) driverPolicy(name string) (csi.Policy, bool) {
	d, ok := get[*storagev1.CSIDriver](s, "", name)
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
func (s *Storage) VolumesInUse() []corev1.UniqueVolumeName {
	var out []corev1.UniqueVolumeName
	used, err := s.cfg.Volumes.InUse()
	if err != nil {
		s.cfg.Log.Error("list volumes in use failed", "err", err)
		if self, ok := get[*corev1.Node](s, "", s.cfg.Node); ok {
			out = slices.Clone(self.Status.VolumesInUse)
		}
	}
	for _, v := range used {
		if p, ok := s.driverPolicy(v.Driver); !v.Inline && !slices.Contains([]string{local.Name, local.PathsName, nfs.Name}, v.Driver) &&
			(!ok || p.Attach) {
			out = append(out, inUseName(v))
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// attachment returns the attachment metadata of a volume. It fails until the Node's status lists the volume as in use,
// which prevents a detach, and the driver has attached the volume. Apply reports both changes.
func (s *Storage) attachment(v volumes.Persistent) (map[string]string, error) {
	policy, _ := s.driverPolicy(v.Driver)
	s.mu.Lock()
	defer s.mu.Unlock()
	self, ok := assignment.Get[*corev1.Node](s.objects, "", s.cfg.Node)
	if !ok || !slices.Contains(self.Status.VolumesInUse, inUseName(v)) {
		s.cfg.StatusChanged.Send()
		return nil, fmt.Errorf("%w until the status of node %s shows that volume %s is in use", volumes.ErrWaiting, s.cfg.Node, v.Name)
	}
	for _, a := range all[*storagev1.VolumeAttachment](s.objects) {
		switch {
		case a.Name != claims.AttachmentName(v.Driver, v.Handle, s.cfg.Node), a.DeletionTimestamp != nil:
		case a.Status.Attached:
			return a.Status.AttachmentMetadata, nil
		case a.Status.AttachError != nil && ptr.Deref(a.Status.AttachError.ErrorCode, 0) == int32(codes.ResourceExhausted) &&
			policy.LimitEvery > 0:
			return nil, fmt.Errorf("attaching the volume %s failed: %w: %s", v.Name, volumes.ErrAttachLimit, a.Status.AttachError.Message)
		case a.Status.AttachError != nil:
			return nil, fmt.Errorf("attaching the volume %s to node %s failed: %s", v.Name, s.cfg.Node, a.Status.AttachError.Message)
		}
	}
	return nil, fmt.Errorf("%w for the attacher of CSI driver %s to attach the volume %s to node %s",
		volumes.ErrWaiting, v.Driver, v.Name, s.cfg.Node)
}

// attachedByLocked returns the volumes that share an attachment.
func (s *Storage) attachedByLocked(a *storagev1.VolumeAttachment) (keys []api.Key) {
	for _, v := range all[*corev1.PersistentVolume](s.objects) {
		if claims.Attaches(a, v) {
			keys = append(keys, assignment.KeyOf(v))
		}
	}
	return keys
}

// markedInUseLocked returns the volumes in a new version of the node's status.volumesInUse, if that list has changed.
func (s *Storage) markedInUseLocked(self *corev1.Node) (keys []api.Key) {
	inUse := self.Status.VolumesInUse
	if old, ok := assignment.Get[*corev1.Node](s.objects, "", self.Name); ok && slices.Equal(old.Status.VolumesInUse, inUse) {
		return nil
	}
	for _, v := range all[*corev1.PersistentVolume](s.objects) {
		if c := v.Spec.CSI; c != nil && slices.Contains(inUse, inUseName(volumes.Persistent{Driver: c.Driver, Handle: c.VolumeHandle})) {
			keys = append(keys, assignment.KeyOf(v))
		}
	}
	return keys
}

// republishEvery is how often volumes are published again if their CSIDriver sets requiresRepublish.
const republishEvery = time.Minute

// RunDrivers publishes the registered CSI drivers in the API, and republishes volumes, until ctx ends. Run it only
// while drivers can register.
func (s *Storage) RunDrivers(ctx context.Context) {
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() { s.publishDrivers(ctx) })
	group.Go(func() { s.updateLimits(ctx) })
	for tick := time.Tick(republishEvery); wake.Wait(ctx, nil, tick); {
		s.refreshPods(s.requiresRepublish)
	}
}

// registrationChanged is called after a driver has come or gone, or has changed its limit.
func (s *Storage) registrationChanged() {
	s.driversChanged.Send()
	s.periodsChanged.Send()
}

// updateLimits asks the drivers that set nodeAllocatableUpdatePeriodSeconds for their limits, until ctx ends.
func (s *Storage) updateLimits(ctx context.Context) {
	due := map[string]time.Time{}
	for {
		due = s.askForLimits(ctx, due)
		var timer <-chan time.Time
		if len(due) > 0 {
			timer = time.After(time.Until(slices.MinFunc(slices.Collect(maps.Values(due)), time.Time.Compare)))
		}
		if !wake.Wait(ctx, s.periodsChanged, timer) {
			return
		}
	}
}

// askForLimits asks the drivers that are new or due, and returns when each driver with a period is due next.
func (s *Storage) askForLimits(ctx context.Context, due map[string]time.Time) map[string]time.Time {
	next := map[string]time.Time{}
	for _, d := range s.cfg.CSI.List() {
		p, _ := s.driverPolicy(d.Name)
		if p.LimitEvery == 0 {
			continue
		}
		// A wait that exceeds the period is left from a longer period.
		if wait := time.Until(due[d.Name]); wait > 0 && wait <= p.LimitEvery {
			next[d.Name] = due[d.Name]
			continue
		}
		if err := s.cfg.CSI.UpdateLimit(ctx, d.Name); err != nil && ctx.Err() == nil {
			s.cfg.Log.Warn("update the volume limit failed", "err", err)
		}
		next[d.Name] = time.Now().Add(p.LimitEvery)
	}
	return next
}

func (s *Storage) requiresRepublish(pod *corev1.Pod, v *corev1.Volume) bool {
	driver := ""
	if v.CSI != nil {
		driver = v.CSI.Driver
	} else if pv, ok := get[*corev1.PersistentVolume](s, "", s.volumeName(pod, v)); ok && pv.Spec.CSI != nil {
		driver = pv.Spec.CSI.Driver
	}
	p, _ := s.driverPolicy(driver)
	return p.Republish
}

// csiTimeout limits the requests that publish the drivers of the node.
const csiTimeout = 30 * time.Second

// publishDrivers keeps the CSINode object and the Node's topology labels in line with the registered drivers.
func (s *Storage) publishDrivers(ctx context.Context) {
	var done string
	for wake.Wait(ctx, s.driversChanged, nil) {
		self, ok := get[*corev1.Node](s, "", s.cfg.Node)
		if !ok {
			continue // Apply signals when the Node arrives
		}
		d := describeDrivers(self, s.cfg.CSI.List())
		for _, p := range d.problems {
			s.cfg.Log.Warn("ignoring CSI driver", "err", p)
		}
		text, err := json.Marshal(d.object)
		if err == nil && string(text) == done && d.node.empty() {
			continue
		}
		if err = errors.Join(err, s.writeDrivers(ctx, d)); err != nil {
			if ctx.Err() == nil && !errors.Is(err, apierr.ErrUnavailable) {
				s.cfg.Log.Warn("publish the node's CSI drivers failed", "err", err)
			}
			s.driversChanged.Retry()
			continue
		}
		done = string(text)
	}
}

func (s *Storage) writeDrivers(ctx context.Context, d driverDescription) error {
	ctx, cancel := context.WithTimeout(ctx, csiTimeout)
	defer cancel()
	if !d.node.empty() {
		t := &wherryv1.Target{Version: "v1", Resource: "nodes", Name: s.cfg.Node}
		if err := s.cfg.Link.Patch(ctx, t, wherryv1.PatchType_PATCH_TYPE_MERGE, map[string]any{"metadata": d.node}); err != nil {
			return err
		}
	}
	t := &wherryv1.Target{Group: storagev1.GroupName, Version: "v1", Resource: "csinodes", Name: s.cfg.Node}
	err := s.cfg.Link.Patch(ctx, t, wherryv1.PatchType_PATCH_TYPE_APPLY, d.object)
	if !errors.Is(err, apierr.ErrInvalid) {
		return err
	}
	// A driver's entry in a CSINode is immutable: remove it, then add it again.
	none := *d.object
	none.Spec.Drivers = nil
	if err := s.cfg.Link.Patch(ctx, t, wherryv1.PatchType_PATCH_TYPE_APPLY, &none); err != nil {
		return err
	}
	return s.cfg.Link.Patch(ctx, t, wherryv1.PatchType_PATCH_TYPE_APPLY, d.object)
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
	if b, err := json.Marshal(ids); err == nil && node.Annotations[assignment.CSINodeIDs] != string(b) &&
		(len(ids) > 0 || node.Annotations[assignment.CSINodeIDs] != "") {
		d.node.Annotations[assignment.CSINodeIDs] = string(b)
	}
	return d
}
