package scheduler

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/placement"
)

// volumeTimeout is how long a pod keeps its node while it waits for its volumes.
const volumeTimeout = 10 * time.Minute

// preparing is a pod that has a node and waits until its claims are bound.
type preparing struct {
	pod  *corev1.Pod
	node string
	// volumes holds the claims that need a volume on the node.
	volumes []*openClaim
	written bool
	since   time.Time
}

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

// prepare binds or requests the volumes that a pod needs on its node. Then it binds the pod.
func (l *loop) prepare(ctx context.Context, pod *corev1.Pod, d Decision, now time.Time) {
	p := &preparing{pod: pod, node: d.Node, since: now}
	for _, m := range d.bind {
		p.volumes = append(p.volumes, &openClaim{key: keyOf(m.claim), volume: m.volume, claim: m.claim})
		l.view.promised[m.volume.Name] = keyOf(m.claim)
	}
	for _, c := range d.provision {
		p.volumes = append(p.volumes, &openClaim{key: keyOf(c), claim: c})
		l.view.selected[keyOf(c)] = d.Node
	}
	if len(p.volumes) == 0 {
		l.bind(ctx, pod, d.Node)
		return
	}
	l.preparing[string(pod.UID)] = p
	l.write(func() error { return l.requestVolumes(ctx, p) }, func(err error) {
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

// prepared binds a pod once all its claims are bound.
func (l *loop) prepared(ctx context.Context, p *preparing) {
	if !p.written {
		return
	}
	for _, o := range p.volumes {
		if ok, err := l.view.ready(o, p.node); err != nil {
			l.unprepared(ctx, p, err)
			return
		} else if !ok {
			return
		}
	}
	l.Metrics.volumes.Observe(time.Since(p.since).Seconds())
	l.forget(string(p.pod.UID))
	l.bind(ctx, p.pod, p.node)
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

// unprepared frees the node of a pod that cannot get its volumes there. The pod is scheduled again later.
func (l *loop) unprepared(ctx context.Context, p *preparing, err error) {
	uid := string(p.pod.UID)
	now := time.Now()
	l.forget(uid)
	l.unassume(uid, now)
	if w := l.queue.pods[uid]; w != nil && w.state == binding {
		l.queue.wake(w, now)
	}
	if gone(err) {
		return // a claim or volume has changed; the next attempt decides again
	}
	message := fmt.Sprintf("running PreBind plugin %q: binding volumes: %v", "VolumeBinding", err)
	l.events.Event(p.pod, corev1.EventTypeWarning, "FailedScheduling", message)
	l.refuse(ctx, p.pod, corev1.PodReasonSchedulerError, message)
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

// prepareAll continues with the pods that wait for volumes, after a change of claims or volumes.
func (l *loop) prepareAll(ctx context.Context) {
	for _, p := range l.preparing {
		l.prepared(ctx, p)
	}
}

var errVolumeTimeout = errors.New("timed out waiting for the volumes")

// expire fails the pods whose volumes have not appeared in time. It returns the next deadline, or the zero
// time.
func (l *loop) expire(ctx context.Context, now time.Time) time.Time {
	var next time.Time
	for _, p := range l.preparing {
		if end := p.since.Add(volumeTimeout); !end.After(now) {
			l.unprepared(ctx, p, errVolumeTimeout)
		} else if next.IsZero() || end.Before(next) {
			next = end
		}
	}
	return next
}
