package volumetransfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/volumedata"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// callTimeout limits a call to a node that transfers no data.
	callTimeout = 2 * time.Minute
	// clonePause is how long the pods of a data source may have to wait.
	clonePause = time.Minute
	// followInterval is how often a running copy checks whether it is still wanted.
	followInterval = 2 * time.Second
	// uploadProbe is how long a node has to say that no upload is running.
	uploadProbe = 5 * time.Second
	// uploadGrace is how long the client of an import has to begin its upload, and to report its end.
	uploadGrace = 30 * time.Second
)

// Nodes connects to the nodes. dispatch.Server provides it.
type Nodes interface {
	Client(node string) wherryv1.NodeClient
}

// disk gives access to the volumes of one node. volumedata.Client provides it.
type disk interface {
	Read(ctx context.Context, volume string, pause time.Duration) (io.ReadCloser, string, error)
	Write(ctx context.Context, v *corev1.PersistentVolume, size int64, data io.Reader) error
	Discard(ctx context.Context, v *corev1.PersistentVolume) error
	Deleted(ctx context.Context) ([]corev1.PersistentVolume, error)
	Undelete(ctx context.Context, volume string) error
}

func disksOf(nodes Nodes) func(string) disk {
	return func(name string) disk { return volumedata.Client{Name: name, Node: nodes.Client(name)} }
}

// presence says whether a node has the data of a volume.
type presence int

const (
	absent presence = iota
	present
	// busy means that pods use the data, or that the node is reading or writing them.
	busy
)

// look asks a node whether it has the data of a volume.
func (c *controller) look(ctx context.Context, node, volume string, timeout time.Duration) (presence, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	data, _, err := c.node(node).Read(ctx, volume, 0)
	switch {
	case err == nil:
		return present, data.Close()
	case errors.Is(err, apierr.ErrConflict):
		return busy, nil
	default:
		return absent, apierr.IgnoreNotFound(err)
	}
}

// move copies a volume's data to its new node.
func (c *controller) move(ctx context.Context, f facts) (change, error) {
	v := f.volume
	from := f.transfer.From
	if f.homeLost {
		keepCopy := func(v *volume) *volume { // if the node comes back, its copy may be newer
			others := slices.DeleteFunc(claims.CopiesOf(v), func(node string) bool { return node == from })
			next := claims.Advance(v)
			claims.SetCopies(next, others)
			return next
		}
		return keepCopy, c.moveWithoutSource(ctx, v, apierr.NotFound("nodes", from))
	}
	err := c.copy(ctx, v, v, 0)
	switch {
	case errors.Is(err, apierr.ErrNotFound):
		return claims.Advance, c.moveWithoutSource(ctx, v, err)
	case errors.Is(err, apierr.ErrConflict): // a pod or a backup still uses the data
		return nil, errWaiting
	default:
		return claims.Advance, err
	}
}

// moveWithoutSource returns missing unless a move can end without a copy. The new node may have the data
// already, if the control plane was restored from a backup that was taken before the move.
func (c *controller) moveWithoutSource(ctx context.Context, v *volume, missing error) error {
	if !metav1.HasAnnotation(v.ObjectMeta, claims.HasData) { // no pod has used the volume yet
		return nil
	}
	to := claims.LocalNode(v)
	if found, err := c.look(ctx, to, v.Name, callTimeout); err != nil || found != present {
		return missing
	}
	c.events.Event(v, corev1.EventTypeWarning, "VolumeDataFound", fmt.Sprintf(
		"node %s does not have the volume's data: using those that node %s has already, which may be older",
		claims.Home(v), to))
	return nil
}

// clone gives a new volume the data of its source.
func (c *controller) clone(ctx context.Context, s *store.Snapshot, f facts) (change, error) {
	v := f.volume
	// A former leader may have finished the copy, and the source may be gone since.
	if found, err := c.look(ctx, claims.Home(v), v.Name, callTimeout); err == nil && found == present {
		return claims.Advance, nil
	}
	source, err := getVolume(s, f.transfer.Source)
	if err != nil {
		return nil, fmt.Errorf("copy the data source: %w", err)
	}
	noted := c.notes.get(v.Name, f.transfer.ID)
	pause := clonePause
	if noted.tooLarge { // do not pause its pods over and over
		pause = 0
	}
	err = c.copy(ctx, source, v, pause)
	switch {
	case err == nil, errors.Is(err, apierr.ErrAlreadyExists):
		return claims.Advance, nil
	case errors.Is(err, apierr.ErrNotFound) && !metav1.HasAnnotation(source.ObjectMeta, claims.HasData):
		return func(v *volume) *volume { // the copy of an unused volume is an unused volume
			next := claims.Advance(v)
			delete(next.Annotations, claims.HasData)
			return next
		}, nil
	case errors.Is(err, apierr.ErrInvalid):
		noted.tooLarge = true
		c.notes.put(v.Name, noted)
	}
	return nil, fmt.Errorf("copy the data source: %w", err)
}

// copy writes the data of source to the node of v. It returns errWaiting if too many copies are running, or
// if the transfer changes meanwhile.
func (c *controller) copy(ctx context.Context, source, v *volume, pause time.Duration) error {
	select {
	case c.copies <- struct{}{}:
		defer func() { <-c.copies }()
	default:
		return errWaiting
	}
	var following sync.WaitGroup
	defer following.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	following.Go(func() { c.follow(ctx, v, cancel) })

	data, _, err := c.node(claims.Home(source)).Read(ctx, source.Name, pause)
	if err == nil {
		defer data.Close()
		err = c.node(claims.LocalNode(v)).Write(ctx, v, v.Spec.Capacity.Storage().Value(), data)
	}
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// follow cancels a copy when the volume's transfer changes.
func (c *controller) follow(ctx context.Context, v *volume, cancel context.CancelCauseFunc) {
	for wake.Sleep(ctx, followInterval) {
		if now, err := c.latest(ctx, v); now == nil && err == nil {
			cancel(errWaiting)
		}
	}
}

// undelete takes a volume's data out of the trash, unless an earlier attempt has done so.
func (c *controller) undelete(ctx context.Context, v *volume) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	node := claims.Home(v)
	deleted, err := c.node(node).Deleted(ctx)
	if err != nil && deleted == nil { // with a list, the error is about other volumes
		return err
	}
	inTrash := slices.ContainsFunc(deleted, func(d volume) bool {
		return d.Name == v.Name && d.DeletionTimestamp != nil
	})
	found, err := c.look(ctx, node, v.Name, callTimeout)
	switch {
	case err != nil:
		return err
	case found == busy && inTrash:
		return finalError{fmt.Errorf("node %s is using other data of volume %s", node, v.Name)}
	case found == present && inTrash:
		return finalError{fmt.Errorf("node %s has other data of volume %s outside its trash", node, v.Name)}
	case inTrash:
		return c.node(node).Undelete(ctx, v.Name)
	case found == absent:
		return finalError{fmt.Errorf("the trash of node %s no longer has volume %s", node, v.Name)}
	default:
		return nil
	}
}

// awaitUpload ends the upload of a client that was killed. A node replaces data only by a complete upload,
// so once it is idle, it has either all of the new data or what it had before.
func (c *controller) awaitUpload(ctx context.Context, f facts) error {
	v := f.volume
	found, err := c.look(ctx, claims.Home(v), v.Name, uploadProbe)
	noted := c.notes.get(v.Name, f.transfer.ID)
	idle := err == nil && found != busy
	if !idle {
		noted.idleSince = time.Time{}
	} else if noted.idleSince.IsZero() {
		noted.idleSince = time.Now()
	}
	c.notes.put(v.Name, noted)
	switch {
	case !idle || time.Since(noted.idleSince) < uploadGrace:
		return errWaiting
	case found == absent:
		return finalError{errors.New("the import was interrupted before its end")}
	case f.transfer.Claim == nil:
		return finalError{errors.New(
			"the import was interrupted: the claim has its former data, or all of the new data")}
	default: // a new volume had no data before
		return nil
	}
}

// clean moves the obsolete copies of a volume to the trash of their nodes. After a restore of the control
// plane, or a cancelled move, a copy that seems obsolete may be the newest.
func (c *controller) clean(ctx context.Context, s *store.Snapshot, v *volume) error {
	if err := c.checkHome(ctx, v); err != nil {
		return err
	}
	for _, node := range claims.CopiesOf(v) {
		if node == claims.Home(v) || !nodeExists(s, node) {
			continue
		}
		if err := c.discard(ctx, node, v); err != nil {
			return err
		}
	}
	return c.record(ctx, v, func(v *volume) *volume {
		next := v.DeepCopy()
		claims.SetCopies(next, nil)
		return next
	})
}

func (c *controller) discard(ctx context.Context, node string, v *volume) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return c.node(node).Discard(ctx, claims.Renamed(v, claims.MovedSuffix))
}

// checkHome returns an error if the data of a volume are missing on its node, so that a copy may be the
// only one.
func (c *controller) checkHome(ctx context.Context, v *volume) error {
	if v.DeletionTimestamp != nil || !metav1.HasAnnotation(v.ObjectMeta, claims.HasData) {
		return nil
	}
	found, err := c.look(ctx, claims.Home(v), v.Name, callTimeout)
	if err != nil || found != absent {
		return err
	}
	err = fmt.Errorf("node %s does not have the volume's data: keeping the copies on other nodes", claims.Home(v))
	c.events.Event(v, corev1.EventTypeWarning, "VolumeDataMissing", err.Error())
	return err
}
