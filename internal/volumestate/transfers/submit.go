package transfers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// FollowInterval is how often a caller reads the state of its transfer.
	FollowInterval = 250 * time.Millisecond
	// maxConflicts limits the attempts to change a volume that others are changing.
	maxConflicts = 8
)

// RequestAnnotation has the caller's name for the last request of a volume or a snapshot, so that the caller can follow it again.
const RequestAnnotation = claims.LocalDriver + "/request"

// Two ways in which a transfer ends without its data.
var (
	ErrGivenUp       = errors.New("failed")
	ErrRemoved error = Refuse(Failed, "the volume was deleted meanwhile: `wherry get events` may have the reason")
)

// Ref identifies a transfer that has been requested.
type Ref struct{ Volume, ID string }

// SetRequest records a request, and the ID of its transfer if it has one. An empty request is not recorded.
func SetRequest(meta *metav1.ObjectMeta, request, transfer string) {
	if request != "" {
		metav1.SetMetaDataAnnotation(meta, RequestAnnotation, strings.TrimSpace(request+" "+transfer))
	}
}

// RequestOf returns what SetRequest has recorded.
func RequestOf(obj metav1.Object) (request, transfer string) {
	request, transfer, _ = strings.Cut(obj.GetAnnotations()[RequestAnnotation], " ")
	return request, transfer
}

// Submit requests a transfer. That takes a single write, so there is never anything to undo: the cluster does
// the rest, whatever becomes of the caller.
func (c *Client) Submit(ctx context.Context, t Target, request claims.Transfer) (Ref, error) {
	request.Replicate = t.Replicate
	if t.Claim.UID == "" {
		request.Claim = &corev1.PersistentVolumeClaimTemplate{ObjectMeta: t.Claim.ObjectMeta, Spec: t.Claim.Spec}
	}
	if err := c.CheckClaim(ctx, t, request); err != nil {
		return Ref{}, err
	}
	pv, err := c.writeRequest(ctx, t, request)
	if apierrors.IsAlreadyExists(err) {
		return Ref{}, Refuse(Busy, "volume %s exists: if it is being deleted, try again in a moment",
			t.Volume.Name)
	}
	if err != nil {
		return Ref{}, err
	}
	return Ref{Volume: pv.Name, ID: claims.TransferOf(pv).ID}, nil
}

// CheckClaim returns an error if a request needs a new claim, and the API would refuse that claim.
func (c *Client) CheckClaim(ctx context.Context, t Target, request claims.Transfer) error {
	if t.Claim.UID != "" {
		return nil
	}
	err := c.Objects.CheckCreate(ctx, t.Claim.DeepCopy())
	if apierrors.IsNotFound(err) {
		return Refuse(Missing, "claim %s: %w: apply the namespace's manifest, or run `wherry create namespace %s`",
			t.Claim.Name, err, c.Namespace)
	}
	if request.Replaces != "" && apierrors.IsAlreadyExists(err) { // the name is checked after admission
		return nil
	}
	return err
}

// writeRequest writes the PersistentVolume that carries a request.
func (c *Client) writeRequest(
	ctx context.Context, t Target, request claims.Transfer,
) (*corev1.PersistentVolume, error) {
	if t.Volume.UID == "" {
		pv, err := t.begin(t.Volume, request)
		if err != nil {
			return nil, err
		}
		if request.Kind == claims.Undelete {
			if err := c.releaseName(ctx, pv.Name); err != nil {
				return nil, err
			}
		}
		return c.write(ctx, pv, c.Objects.Create, c.Objects.CheckCreate)
	}
	return c.Update(ctx, t.Volume.Name, func(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
		if !SamePlace(pv, t.Volume) {
			return nil, Refuse(Busy, "volume %s has changed meanwhile: repeat the command", pv.Name)
		}
		next := claims.Claimed(pv, t.Claim).DeepCopy()
		delete(next.Annotations, claims.Replaced) // a retained volume may come back
		return t.begin(next, request)
	})
}

// releaseName ends the deletion of a replicated volume that only waits for a node to discard a second replica, so that an undelete can
// use the volume's name. That node then retains its replica.
func (c *Client) releaseName(ctx context.Context, name string) error {
	pv, err := c.Volume(ctx, name)
	if err == nil && AwaitsOnlyReplicas(pv) {
		claims.SetCopies(pv, nil)
		_, err = c.write(ctx, pv, c.Objects.Update, c.Objects.CheckUpdate)
	}
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// AwaitsOnlyReplicas reports whether a replicated volume is deleted, and its primary has released the data.
func AwaitsOnlyReplicas(pv *corev1.PersistentVolume) bool {
	return claims.Replicated(pv) && claims.Abandoned(pv) && !slices.Contains(pv.Finalizers, claims.DataFinalizer)
}

// SamePlace reports whether a and b are the same volume, for the same claim, with its data on the same node.
func SamePlace(a, b *corev1.PersistentVolume) bool {
	if a.Spec.ClaimRef == nil || b.Spec.ClaimRef == nil {
		return false
	}
	return a.UID == b.UID && a.Spec.ClaimRef.UID == b.Spec.ClaimRef.UID && claims.Home(a) == claims.Home(b)
}

// begin returns a copy of pv with a new transfer to the target's node.
func (t Target) begin(pv *corev1.PersistentVolume, request claims.Transfer) (*corev1.PersistentVolume, error) {
	next, err := claims.Begin(pv, t.Node, request)
	if err != nil {
		return nil, Refuse(Busy, "%w", err)
	}
	SetRequest(&next.ObjectMeta, t.Request, claims.TransferOf(next).ID)
	return next, nil
}

// write stores a volume, or only checks that it could.
func (c *Client) write(
	ctx context.Context, pv *corev1.PersistentVolume,
	store func(context.Context, api.Object) (api.Object, error), check func(context.Context, api.Object) error,
) (*corev1.PersistentVolume, error) {
	if c.ValidateOnly {
		return pv, check(ctx, pv.DeepCopy())
	}
	written, err := store(ctx, pv)
	if err != nil {
		return nil, err
	}
	return written.(*corev1.PersistentVolume), nil
}

// Update changes a volume, retrying on conflict.
func (c *Client) Update(
	ctx context.Context, name string, change func(*corev1.PersistentVolume) (*corev1.PersistentVolume, error),
) (*corev1.PersistentVolume, error) {
	for attempt := 1; ; attempt++ {
		pv, err := c.Volume(ctx, name)
		if err != nil {
			return nil, err
		}
		if pv, err = change(pv); err != nil {
			return nil, err
		}
		written, err := c.write(ctx, pv, c.Objects.Update, c.Objects.CheckUpdate)
		if !apierrors.IsConflict(err) || attempt == maxConflicts {
			return written, err
		}
	}
}

// Await waits for the end of a transfer.
func (c *Client) Await(ctx context.Context, r Ref) error {
	return c.Watch(ctx, r, func(*corev1.PersistentVolume) bool { return false })
}

// Watch waits until a transfer is done, or its volume has come far enough. It reports the problems that delay the transfer.
func (c *Client) Watch(ctx context.Context, r Ref, enough func(*corev1.PersistentVolume) bool) error {
	var reported string
	for {
		pv, err := c.Volume(ctx, r.Volume)
		var problem string
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case apierrors.IsNotFound(err):
			return ErrRemoved
		case apierrors.IsForbidden(err):
			return err
		case err != nil:
			problem = err.Error()
		default:
			t := claims.TransferOf(pv)
			if ended, err := r.Outcome(t); ended || enough(pv) {
				return err
			}
			problem = t.Problem
		}
		if problem != "" && problem != reported && c.Report != nil {
			c.Report.Retry(problem)
			reported = problem
		}
		wake.Sleep(ctx, FollowInterval)
	}
}

// Outcome reports whether the transfer has ended, and how. t is the volume's last transfer.
func (r Ref) Outcome(t claims.Transfer) (ended bool, err error) {
	switch {
	case t.ID != r.ID:
		return true, Refuse(Busy, "the request was cancelled, or another has replaced it")
	case t.State == claims.Failed, t.State == claims.Removing:
		return true, Refuse(Failed, "%w: %s", ErrGivenUp, t.Problem)
	default:
		return t.State == claims.Done, nil
	}
}

// Describe puts the name of the work before an error of Watch.
func Describe(work string, err error) error {
	if errors.Is(err, ErrGivenUp) {
		return fmt.Errorf("%s %w", work, err)
	}
	return fmt.Errorf("%s: %w", work, err)
}
