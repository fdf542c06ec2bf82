package scheduler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/guard"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// prepareTimeout is how long a pod keeps its node while it waits for its volumes and devices.
const prepareTimeout = 10 * time.Minute

func volumesFailed(err error) error {
	return fmt.Errorf("running PreBind plugin %q: binding volumes: %w", "VolumeBinding", err)
}

func devicesFailed(err error) error {
	return fmt.Errorf("running PreBind plugin %q: %w", messages.DevicesPlugin, err)
}

// preparing is a pod that has a node and waits until its volumes are bound and its devices are ready.
type preparing struct {
	pod  *corev1.Pod
	node string
	// volumes holds the claims that need a volume on the node.
	volumes []*openClaim
	devices *devicePlan
	written bool
	since   time.Time
}

// noDevices is the plan of a pod that needs no devices.
var noDevices = &devicePlan{}

// openClaim is a claim for which the scheduler has selected a volume or a node.
type openClaim struct {
	key api.Key
	// volume is the selected volume; nil if a volume must be provisioned.
	volume *corev1.PersistentVolume
	claim  *corev1.PersistentVolumeClaim
	// revision is the claim's revision after the selected node was written. Older revisions say nothing
	// about provisioning.
	revision uint64
}

// prepare binds or requests the volumes that a pod needs on its node, and reserves its devices. Then it binds the pod.
func (l *loop) prepare(ctx context.Context, pod *corev1.Pod, d Decision, now time.Time) {
	p := &preparing{pod: pod, node: d.Node, devices: cmp.Or(d.devices, noDevices), since: now}
	for _, m := range d.bind {
		p.volumes = append(p.volumes, &openClaim{key: keyOf(m.claim), volume: m.volume, claim: m.claim})
		l.view.promised[m.volume.Name] = keyOf(m.claim)
	}
	for _, c := range d.provision {
		p.volumes = append(p.volumes, &openClaim{key: keyOf(c), claim: c})
		l.view.selected[keyOf(c)] = d.Node
	}
	if len(p.volumes) == 0 && len(p.devices.grants) == 0 {
		l.bind(ctx, pod, d.Node)
		return
	}
	l.preparing[string(pod.UID)] = p
	l.view.devices.assume(p.devices, now)
	l.write(func() error { return l.request(ctx, p) }, func(err error) {
		if err != nil {
			l.queue.helped(l.view.devices.abandon(p.devices, err, time.Now()), time.Now())
		}
		switch {
		case l.preparing[string(pod.UID)] != p: // the pod was deleted
		case err != nil:
			l.unprepared(ctx, p, err)
		default:
			p.written = true
			l.prepared(ctx, p)
		}
	})
}

// request makes the writes that a pod needs before it is bound.
func (s *Scheduler) request(ctx context.Context, p *preparing) error {
	if err := s.requestVolumes(ctx, p); err != nil {
		return volumesFailed(err)
	}
	if err := s.reserveDevices(ctx, p.pod, p.devices); err != nil {
		return devicesFailed(err)
	}
	return nil
}

func keyOf(c *corev1.PersistentVolumeClaim) api.Key {
	return api.Key{Resource: claimsResource, Namespace: c.Namespace, Name: c.Name}
}

// requestVolumes reserves the selected volumes, and tells the provisioners the selected node.
func (s *Scheduler) requestVolumes(ctx context.Context, p *preparing) error {
	for _, o := range p.volumes {
		if o.volume != nil {
			if next := claims.Claimed(o.volume, o.claim); next != o.volume {
				if _, err := s.writer.Update(ctx, next); err != nil {
					return err
				}
			}
			continue
		}
		if o.claim.Annotations[claims.SelectedNode] == p.node {
			continue
		}
		next := o.claim.DeepCopy()
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, claims.SelectedNode, p.node)
		obj, err := s.writer.Update(ctx, next)
		if err != nil {
			return err
		}
		o.revision = revisionOf(obj)
	}
	return nil
}

// prepared binds a pod once its volumes and devices are ready.
func (l *loop) prepared(ctx context.Context, p *preparing) {
	if !p.written {
		return
	}
	ready := false
	err := guard.Call(l.log, func() (err error) {
		ready, err = l.view.allReady(p)
		return err
	})
	if err != nil {
		l.unprepared(ctx, p, err)
	}
	if !ready {
		return
	}
	if len(p.volumes) > 0 {
		l.Metrics.volumes.Observe(time.Since(p.since).Seconds())
	}
	l.forget(string(p.pod.UID))
	l.bind(ctx, p.pod, p.node)
}

// allReady reports whether a pod can be bound. It returns an error if the pod has to be scheduled anew.
func (v *View) allReady(p *preparing) (bool, error) {
	all := true
	for _, o := range p.volumes {
		ready, err := v.ready(o, p.node)
		if err != nil {
			return false, volumesFailed(err)
		}
		all = all && ready
	}
	for _, g := range p.devices.grants {
		ready, err := v.devices.ready(g, p.pod)
		if err != nil {
			return false, devicesFailed(err)
		}
		all = all && ready
	}
	return all, nil
}

// ready reports whether a claim is bound to a volume that is accessible from the node. It returns an error if the
// binding cannot succeed.
func (v *View) ready(o *openClaim, node string) (bool, error) {
	c := v.claims[o.key]
	if c == nil || c.UID != o.claim.UID || c.DeletionTimestamp != nil {
		return false, fmt.Errorf("persistentvolumeclaim %q is being deleted", o.key.Name)
	}
	if claims.Bound(c) {
		volume := v.volumeOf(c)
		n := v.nodes[node]
		if volume == nil || n == nil || n.node == nil {
			return false, fmt.Errorf("pv %q or node %q no longer exists", c.Spec.VolumeName, node)
		}
		if r := placement.RulesOfVolume(volume); !r.Allow(n.node) {
			return false, fmt.Errorf("pv %q node affinity doesn't match node %q", volume.Name, node)
		}
		return true, nil
	}
	if o.volume == nil && revisionOf(c) >= o.revision && c.Annotations[claims.SelectedNode] != node {
		return false, fmt.Errorf("provisioning failed for PVC %q", c.Name)
	}
	return false, nil
}

func revisionOf(obj api.Object) uint64 {
	n, _ := strconv.ParseUint(obj.GetResourceVersion(), 10, 64) // set by the API server, so always a number
	return n
}

// unprepared frees the node of a pod that cannot get its volumes or devices there. The pod is scheduled again later.
func (l *loop) unprepared(ctx context.Context, p *preparing, err error) {
	uid := string(p.pod.UID)
	now := time.Now()
	l.forget(uid)
	l.unassume(uid, now)
	if w := l.queue.pods[uid]; w != nil && w.state == binding {
		l.queue.wake(w, now)
	}
	if p.written {
		l.withdraw(ctx, p.pod, p.devices.awaitingBinding())
	}
	if outdated(err) {
		return // a claim or volume has changed; the next attempt decides again
	}
	l.events.Event(p.pod, corev1.EventTypeWarning, "FailedScheduling", err.Error())
	l.refuse(ctx, l.current(p.pod), corev1.PodReasonSchedulerError, err.Error())
}

// current returns the newest known version of a pending pod. A preparation may take minutes, and the write of an older
// version would conflict.
func (l *loop) current(pod *corev1.Pod) *corev1.Pod {
	if w := l.queue.pods[string(pod.UID)]; w != nil {
		if newest, ok := l.decode(w.record); ok {
			return newest
		}
	}
	return pod
}

// forget releases the volumes that were selected for a pod.
func (l *loop) forget(uid string) {
	p := l.preparing[uid]
	if p == nil {
		return
	}
	for _, o := range p.volumes {
		if o.volume != nil && l.view.promised[o.volume.Name] == o.key {
			delete(l.view.promised, o.volume.Name)
		}
		if o.volume == nil {
			delete(l.view.selected, o.key)
		}
	}
	delete(l.preparing, uid)
}

// prepareAll continues with the pods that wait for volumes or devices, after a change in the store.
func (l *loop) prepareAll(ctx context.Context) {
	for _, p := range l.preparing {
		l.prepared(ctx, p)
	}
}

// timeout returns the error for a pod that has waited too long.
func (p *preparing) timeout() error {
	if len(p.volumes) == 0 {
		return devicesFailed(errors.New("device binding timeout"))
	}
	return volumesFailed(errors.New("timed out waiting for the volumes"))
}

// expire fails the pods whose volumes or devices have not become ready in time, and frees the devices of failed writes. It returns
// the next deadline, or the zero time.
func (l *loop) expire(ctx context.Context, now time.Time) time.Time {
	next, h := l.view.devices.expire(now)
	l.queue.helped(h, now)
	for _, p := range l.preparing {
		if end := p.since.Add(prepareTimeout); end.After(now) {
			next = earlier(next, end)
		} else {
			l.unprepared(ctx, p, p.timeout())
		}
	}
	return next
}
