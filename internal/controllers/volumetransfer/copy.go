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

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// clonePause is how long the pods of a data source may have to wait.
	clonePause = time.Minute
	// followInterval is how often a running copy checks whether it is still wanted.
	followInterval = 2 * time.Second
)

// move copies a volume's data to its new node.
func (c *controller) move(ctx context.Context, o observation) (change, error) {
	v := o.volume
	from := o.transfer.From
	if o.homeLost {
		if err := c.moveWithoutSource(ctx, v, apierr.NotFound("nodes", from)); err != nil {
			return nil, err
		}
		return func(v *volume) *volume { // if the node comes back, its copy may be newer
			others := slices.DeleteFunc(claims.CopiesOf(v), func(node string) bool { return node == from })
			next := claims.Advance(v)
			claims.SetCopies(next, others)
			return next
		}, nil
	}
	err := c.copy(ctx, v, c.reader(v, 0))
	if errors.Is(err, apierr.ErrConflict) { // a pod or a backup still uses the data
		return nil, errWaiting
	}
	if errors.Is(err, apierr.ErrNotFound) {
		err = c.moveWithoutSource(ctx, v, err)
	}
	return advanceUnless(err)
}

// moveWithoutSource returns missing unless a move can end without a copy. The new node may have the data
// already, if the control plane was restored from a backup that was taken before the move.
func (c *controller) moveWithoutSource(ctx context.Context, v *volume, missing error) error {
	if !metav1.HasAnnotation(v.ObjectMeta, claims.HasData) { // no pod has used the volume yet
		return nil
	}
	to := claims.LocalNode(v)
	found, err := c.look(ctx, to, v.Name, callTimeout)
	if errors.Is(err, errWaiting) {
		return err
	}
	if err != nil || found != volumedata.Present {
		if claims.HoldOf(v).Unsettled() { // the search for the data waits for the end of the move
			return finalError{missing}
		}
		return missing
	}
	c.events.Event(v, corev1.EventTypeWarning, "VolumeDataFound", fmt.Sprintf(
		"node %s does not have the volume's data: using those that node %s has already, which may be older",
		claims.Home(v), to))
	return nil
}

// clone gives a new volume the data of its source.
func (c *controller) clone(ctx context.Context, s *store.Snapshot, o observation) (change, error) {
	v := o.volume
	// A former leader may have finished the copy, and the source may be gone since.
	switch found, err := c.look(ctx, claims.Home(v), v.Name, callTimeout); {
	case errors.Is(err, errWaiting):
		return nil, err
	case err == nil && found == volumedata.Present:
		return claims.Advance, nil
	}
	if o.transfer.Content != "" {
		return advanceUnless(c.cloneSnapshot(ctx, s, o))
	}
	source, err := getVolume(s, o.transfer.Source)
	if errors.Is(err, apierr.ErrNotFound) {
		return nil, fmt.Errorf("the claim in dataSource was deleted: bring it back with `wherry restore`, "+
			"or delete this copy: %w", err)
	}
	if err != nil {
		return nil, fmt.Errorf("copy the data source: %w", err)
	}
	if !sameNamespace(source, v) {
		return nil, finalError{errors.New("copy the data source: its volume no longer belongs to this namespace")}
	}
	noted := c.notes.get(v.Name, o.transfer.ID)
	pause := clonePause
	if noted.tooLarge { // do not pause its pods over and over
		pause = 0
	}
	err = c.copy(ctx, v, c.reader(source, pause))
	switch {
	case err == nil, errors.Is(err, apierr.ErrAlreadyExists):
		return claims.Advance, nil
	case errors.Is(err, apierr.ErrNotFound) && !metav1.HasAnnotation(source.ObjectMeta, claims.HasData):
		return func(v *volume) *volume { // the clone of an unused volume is an unused volume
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

// sameNamespace reports whether the claims of two volumes are in one namespace. While a clone waits, an
// administrator may give its source to another claim.
func sameNamespace(a, b *volume) bool {
	return a.Spec.ClaimRef != nil && b.Spec.ClaimRef != nil && a.Spec.ClaimRef.Namespace == b.Spec.ClaimRef.Namespace
}

// origin is where a copy reads its data.
type origin struct {
	node string
	open func(context.Context) (io.ReadCloser, error)
}

// reader returns the origin for a copy of a volume, whose pods may be paused for up to pause.
func (c *controller) reader(source *volume, pause time.Duration) origin {
	node := claims.Home(source)
	open := func(ctx context.Context) (io.ReadCloser, error) {
		data, _, err := c.node(node).Read(ctx, source.Name, pause)
		return data, err
	}
	return origin{node, open}
}

// copy writes data to the node of v. It returns errWaiting if too many copies are running, or if the transfer
// changes meanwhile.
func (c *controller) copy(ctx context.Context, v *volume, from origin) error {
	nodes := nodePair{from.node, claims.LocalNode(v)}
	acquired := c.copies.acquire(nodes)
	if !acquired {
		return errWaiting
	}
	defer c.copies.release(nodes)
	return c.whileWanted(ctx, v, func(ctx context.Context) error {
		data, err := from.open(ctx)
		if err != nil {
			return err
		}
		defer data.Close()
		return c.node(nodes.to).Write(ctx, v, v.Spec.Capacity.Storage().Value(), data)
	})
}

// whileWanted runs a long call. If the volume's transfer changes meanwhile, it cancels the call and returns errWaiting.
func (c *controller) whileWanted(ctx context.Context, v *volume, call func(context.Context) error) error {
	var following sync.WaitGroup
	defer following.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	following.Go(func() { c.follow(ctx, v, cancel) })

	err := call(ctx)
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
