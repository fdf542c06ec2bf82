// Package volumemove copies the data of local volumes to another node, or to a new volume.
//
// A move begins with claims.Moved: the PersistentVolume gets the node affinity of the new node, and an
// annotation that names the node with the data. From then on, pods are placed on the new node, where they
// wait. When the new node has written and checked its copy, the annotation is removed, and then the copy on
// the former node. The volume's annotations have everything that a new leader needs to resume the move.
package volumemove

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/volumedata"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("volume-mover").Allow("update", "", "persistentvolumes").Events("volume-mover-controller")

const (
	// copyTimeout limits one attempt to copy a volume.
	copyTimeout = 24 * time.Hour
	// lookEvery is how often a running copy checks whether the volume is still to be moved.
	lookEvery = 2 * time.Second
	// inUse is the retry delay for a volume that pods still use.
	inUse = 500 * time.Millisecond
)

// Nodes connects to the nodes. api.Backends provides it.
type Nodes interface {
	DialBackend(ctx context.Context, b api.Backend) (net.Conn, error)
}

type controller struct {
	source store.Reader
	write  reconcile.Writer
	events reconcile.Recorder
	nodes  Nodes
	// tooLarge has the UIDs of the volumes whose source could not be copied while pods used it.
	tooLarge sync.Map
}

// New returns the controller.
func New(source store.Reader, w reconcile.Writer, events reconcile.Recorder, nodes Nodes) reconcile.Controller {
	c := &controller{source: source, write: w, events: events, nodes: nodes}
	return reconcile.Controller{
		Name: Identity.Name, Reconcile: c.reconcile, Workers: 2, Timeout: copyTimeout,
		Inputs: []reconcile.Input{{Resource: "persistentvolumes", Keys: func(e store.Event, s *store.Snapshot) []reconcile.Key {
			if e.New == nil {
				return nil
			}
			v, err := store.Decode[*corev1.PersistentVolume](s, e.New)
			if err != nil || len(claims.CopiesOf(v)) == 0 && v.Annotations[claims.CopyOf] == "" {
				return nil
			}
			return []reconcile.Key{reconcile.KeyOf(e.New)}
		}}},
	}
}

func get(s *store.Snapshot, name string) (*corev1.PersistentVolume, error) {
	return store.Get[*corev1.PersistentVolume](s, api.Key{Resource: "persistentvolumes", Name: name})
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	v, err := get(s, key.Name)
	if err != nil {
		return 0, apierr.IgnoreNotFound(err)
	}
	var next *corev1.PersistentVolume
	from := v.Annotations[claims.MovedFrom]
	switch {
	case v.Annotations[claims.CopyOf] != "" && v.DeletionTimestamp == nil:
		next, err = c.clone(ctx, s, v)
	case len(claims.CopiesOf(v)) == 0:
		return 0, nil
	case from != "" && v.DeletionTimestamp != nil:
		next = claims.Moved(v, from)
	case from != "":
		next, err = c.move(ctx, s, v, from)
	default:
		next, err = c.clean(ctx, s, v)
	}
	if errors.Is(err, apierr.ErrConflict) {
		return inUse, nil
	} else if err != nil {
		return 0, err
	}
	_, err = c.write.Update(ctx, next) // fails if the volume has changed, for example by another move
	return 0, apierr.IgnoreNotFound(err)
}

// move copies a volume's data to its new node.
func (c *controller) move(
	ctx context.Context, s *store.Snapshot, v *corev1.PersistentVolume, from string,
) (*corev1.PersistentVolume, error) {
	// The former node refuses pods that were bound after the move began. Pods that were bound earlier may not
	// have started yet, so the node alone cannot tell whether the volume is in use.
	if pod := user(s, v, from); pod != "" {
		return nil, apierr.Conflict("persistentvolumes", v.Name, fmt.Errorf("pod %s still uses it", pod))
	}
	err := apierr.NotFound("nodes", from)
	_, exists := s.Get(api.Key{Resource: "nodes", Name: from})
	if exists {
		err = c.copy(ctx, v, v, claims.LocalNode(v), 0)
	}
	switch {
	case !errors.Is(err, apierr.ErrNotFound):
	case !metav1.HasAnnotation(v.ObjectMeta, claims.HasData):
		err = nil // no pod has used the volume yet
	case c.has(ctx, v, claims.LocalNode(v)):
		c.events.Event(v, corev1.EventTypeWarning, "VolumeDataFound",
			fmt.Sprintf("node %s does not have the volume's data: using those that node %s has already, which may be older",
				from, claims.LocalNode(v)))
		err = nil
	}
	if err != nil {
		if !errors.Is(err, apierr.ErrConflict) {
			c.events.Event(v, corev1.EventTypeWarning, "VolumeMoveFailed", err.Error())
		}
		return nil, err
	}
	next := v.DeepCopy()
	delete(next.Annotations, claims.MovedFrom)
	if !exists { // if the node comes back, its copy may be newer, so keep the copy
		copies := slices.DeleteFunc(claims.CopiesOf(v), func(node string) bool { return node == from })
		next.Annotations[claims.Copies] = strings.Join(copies, ",")
	}
	return next, nil
}

// has reports whether the target node already has the volume's data. This happens if the control plane was restored
// from a backup taken before the move.
func (c *controller) has(ctx context.Context, v *corev1.PersistentVolume, node string) bool {
	data, _, err := c.node(node).Read(ctx, v.Name, 0)
	return err == nil && data.Close() == nil
}

// user returns the name of a pod on a node that uses the volume's claim, or "".
func user(s *store.Snapshot, v *corev1.PersistentVolume, node string) string {
	ref := v.Spec.ClaimRef
	if ref == nil {
		return ""
	}
	for r := range s.ByField("pods", "spec.nodeName", node) {
		if r.Namespace != ref.Namespace {
			continue
		}
		p, err := store.Decode[*corev1.Pod](s, r)
		if err == nil && !podstate.Done(p) && claims.Uses(p, v) {
			return p.Name
		}
	}
	return ""
}

// clonePause is how long the pods of a data source may have to wait.
const clonePause = time.Minute

// clone gives a new volume the data of its source.
func (c *controller) clone(ctx context.Context, s *store.Snapshot, v *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	next, pause := v.DeepCopy(), clonePause
	delete(next.Annotations, claims.CopyOf)
	if _, failed := c.tooLarge.Load(v.UID); failed { // do not pause its pods over and over
		pause = 0
	}
	source, err := get(s, v.Annotations[claims.CopyOf])
	if err == nil {
		err = c.copy(ctx, source, v, claims.Home(v), pause)
	}
	switch {
	case err == nil, errors.Is(err, apierr.ErrAlreadyExists): // a former leader has finished the copy
	case errors.Is(err, apierr.ErrNotFound) && source != nil && !metav1.HasAnnotation(source.ObjectMeta, claims.HasData):
		delete(next.Annotations, claims.HasData)
	default:
		if errors.Is(err, apierr.ErrInvalid) {
			c.tooLarge.Store(v.UID, true)
		}
		message := "copy the data source: " + err.Error()
		if ref := v.Spec.ClaimRef; ref != nil {
			claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: ref.Namespace, Name: ref.Name, UID: ref.UID}}
			c.events.Event(claim, corev1.EventTypeWarning, "VolumeCopyFailed", message)
		}
		return nil, errors.New(message) // no conflict, so that the retries back off
	}
	c.tooLarge.Delete(v.UID)
	return next, nil
}

// copy writes the data of source to v on a node, and aborts if v changes.
func (c *controller) copy(ctx context.Context, source, v *corev1.PersistentVolume, to string, pause time.Duration) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var following sync.WaitGroup
	following.Go(func() { c.follow(ctx, v, cancel) })
	defer func() {
		cancel(nil)
		following.Wait()
	}()
	data, _, err := c.node(claims.Home(source)).Read(ctx, source.Name, pause)
	if err != nil {
		return err
	}
	defer data.Close()
	err = c.node(to).Write(ctx, v, v.Spec.Capacity.Storage().Value(), data)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// follow cancels a copy when the volume changes.
func (c *controller) follow(ctx context.Context, v *corev1.PersistentVolume, cancel context.CancelCauseFunc) {
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	for {
		if !wake.Wait(ctx, nil, look.C) {
			return
		}
		s, err := c.source.Snapshot(ctx, store.At{Level: store.Any})
		if err != nil {
			continue
		}
		now, err := get(s, v.Name)
		if err != nil || now.DeletionTimestamp != nil || claims.Home(now) != claims.Home(v) ||
			claims.LocalNode(now) != claims.LocalNode(v) {
			cancel(apierr.Conflict("persistentvolumes", v.Name, nil))
			return
		}
	}
}

// clean moves the obsolete copies of a volume to the trash of their nodes. After a restore of the control plane, or a
// cancelled move, a copy that seems obsolete may be the newest.
func (c *controller) clean(ctx context.Context, s *store.Snapshot, v *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	if err := c.checkHome(ctx, v); err != nil {
		return nil, err
	}
	for _, node := range claims.CopiesOf(v) {
		if _, exists := s.Get(api.Key{Resource: "nodes", Name: node}); !exists || node == claims.Home(v) {
			continue
		}
		if err := c.node(node).Discard(ctx, claims.Renamed(v, claims.MovedSuffix)); err != nil {
			return nil, err
		}
	}
	next := v.DeepCopy()
	delete(next.Annotations, claims.Copies)
	next.Finalizers = slices.DeleteFunc(next.Finalizers, func(f string) bool { return f == claims.CopiesFinalizer })
	return next, nil
}

// checkHome returns an error if the data of a volume are missing on its node. If the control plane was restored
// from a backup, the volume may have moved since, and a copy that seems obsolete may be the only copy.
func (c *controller) checkHome(ctx context.Context, v *corev1.PersistentVolume) error {
	if v.DeletionTimestamp != nil || !metav1.HasAnnotation(v.ObjectMeta, claims.HasData) {
		return nil
	}
	data, _, err := c.node(claims.Home(v)).Read(ctx, v.Name, 0)
	switch {
	case err == nil:
		return data.Close()
	case errors.Is(err, apierr.ErrConflict): // pods are using the data
		return nil
	case errors.Is(err, apierr.ErrNotFound):
		c.events.Event(v, corev1.EventTypeWarning, "VolumeDataMissing",
			fmt.Sprintf("node %s does not have the volume's data: keeping the copies on other nodes", claims.Home(v)))
	}
	return err
}

// node returns a client for a node.
func (c *controller) node(name string) volumedata.Node {
	return volumedata.Through(name, func(ctx context.Context) (net.Conn, error) {
		return c.nodes.DialBackend(ctx, api.Backend{Node: name, Noded: true})
	})
}
