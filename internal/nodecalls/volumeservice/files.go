package volumeservice

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/base/quantities"
	"github.com/wherry-project/wherry/internal/base/safejson"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

const (
	// evictionTimeout limits the wait for the pods that an import evicts.
	evictionTimeout = 15 * time.Minute
	// defaultPause is for how long an export may block writes, unless the request says otherwise.
	defaultPause = time.Minute
)

// ImportVolume implements wherryv1.VolumesServer.
func (s *Service) ImportVolume(stream wherryv1.Volumes_ImportVolumeServer) error {
	var r *wherryv1.ImportVolumeRequest
	head, err := volumedata.UnlessStalled(func() (_ []byte, err error) {
		r, err = stream.Recv()
		return r.GetData(), err
	})
	if errors.Is(err, io.EOF) {
		return apierr.Required("claim")
	}
	if err != nil {
		return err
	}
	return s.serveClaim(stream.Context(), r, func(ctx context.Context, c *call) error {
		if err := cmp.Or(checkOptionalName("node", r.GetNode()), c.mayWriteVolumes()); err != nil {
			return err
		}
		want, err := wantedClaim(r)
		if err != nil {
			return err
		}
		c.ValidateOnly = r.GetValidateOnly()
		next := bytestream.Payloads(stream.Recv)
		tail := bytestream.NewReader(func() ([]byte, error) { return volumedata.UnlessStalled(next) })
		t, err := importer{c}.importFiles(ctx, want, r.GetNode(), r.GetEvict(), io.MultiReader(bytes.NewReader(head), tail))
		if err != nil {
			return err
		}
		return stream.SendAndClose(&wherryv1.ImportVolumeResponse{Node: t.Node, Replaced: t.Replaces, Warnings: c.progress.pending})
	})
}

// wantedClaim returns the claim that an import creates if it is missing. That has no size unless the request gives one.
func wantedClaim(r *wherryv1.ImportVolumeRequest) (*corev1.PersistentVolumeClaim, error) {
	want := &corev1.PersistentVolumeClaim{}
	if text := r.GetClaimJson(); text != "" {
		err := safejson.Unmarshal([]byte(text), want)
		switch {
		case r.GetCapacity() != "":
			return nil, apierr.BadField("claim_json", "must not be set together with capacity")
		case err != nil:
			return nil, apierr.BadField("claim_json", "must be a PersistentVolumeClaim: %v", err)
		case want.Name != r.GetClaim():
			return nil, apierr.BadField("claim_json", "must have the name %s", r.GetClaim())
		}
		return want, nil
	}
	capacity, err := quantities.Parse(cmp.Or(r.GetCapacity(), "0"))
	if err != nil || capacity.Sign() < 0 {
		return nil, apierr.BadField("capacity", "must be a size such as 10Gi")
	}
	want.Name = r.GetClaim()
	want.Spec = corev1.PersistentVolumeClaimSpec{
		AccessModes:      []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
		StorageClassName: new(claims.LocalClass),
		Resources:        corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: capacity}},
	}
	return want, nil
}

// importer is a call of ImportVolume.
type importer struct{ *call }

// importFiles gives a claim the files of an archive.
func (c importer) importFiles(
	ctx context.Context, want *corev1.PersistentVolumeClaim, node string, evict bool, archive io.Reader,
) (transfers.Target, error) {
	t, err := c.importTarget(ctx, want, node, evict)
	refusal, refused := errors.AsType[*transfers.Refusal](err)
	// An earlier import that would create the claim may hold the room, or may be about to take the name.
	lacksRoom := refused && refusal.Reason == transfers.NoRoom
	createsClaim := err == nil && t.Claim.UID == ""
	if lacksRoom || createsClaim {
		if t, err = c.checkWithoutEarlier(ctx, want, node, evict); err != nil || c.ValidateOnly {
			return t, err
		}
		if err := c.settleImports(ctx, want.Name); err != nil {
			return t, err
		}
		t, err = c.importTarget(ctx, want, node, evict)
	}
	if err != nil {
		return t, err
	}
	if err := c.admit(ctx, t); err != nil || c.ValidateOnly {
		return t, err
	}
	return t, c.upload(ctx, t, &completeArchive{Reader: archive})
}

// admit checks the right to the target's node. In a mere check, it also tries the request.
func (c importer) admit(ctx context.Context, t transfers.Target) error {
	_, err := c.nodes.open(t.Node, "update")
	if err == nil && c.ValidateOnly {
		_, err = c.Submit(ctx, t, claims.Transfer{Kind: claims.Import, Evict: t.InUse})
	}
	return err
}

// checkWithoutEarlier checks an import as if settleImports had run, so that a request that is refused anyway ends no other import.
func (c importer) checkWithoutEarlier(
	ctx context.Context, want *corev1.PersistentVolumeClaim, node string, evict bool,
) (transfers.Target, error) {
	trial := importer{c.trial()}
	trial.Objects = withoutImports{Objects: c.Objects, namespace: c.Namespace, claim: want.Name}
	t, err := trial.importTarget(ctx, want, node, evict)
	if err != nil {
		return t, err
	}
	return t, trial.admit(ctx, t)
}

// withoutImports leaves the volumes of the imports that would create a claim out of its lists.
type withoutImports struct {
	transfers.Objects
	namespace, claim string
}

// List implements transfers.Objects.
func (w withoutImports) List(ctx context.Context, t api.Target, s api.Selection) ([]api.Object, error) {
	all, err := w.Objects.List(ctx, t, s)
	return slices.DeleteFunc(slices.Clone(all), func(obj api.Object) bool {
		pv, isVolume := obj.(*corev1.PersistentVolume)
		return isVolume && importsNewClaim(pv, w.namespace, w.claim)
	}), err
}

// importsNewClaim reports whether a volume has an unfinished import that would create a claim.
func importsNewClaim(pv *corev1.PersistentVolume, namespace, claim string) bool {
	t := claims.TransferOf(pv)
	ref := pv.Spec.ClaimRef
	importing := t.Kind == claims.Import && t.Active() && t.Claim != nil
	forClaim := ref != nil && ref.Namespace == namespace && ref.Name == claim
	return importing && forClaim
}

// importTarget checks an import, and changes nothing. want describes a claim that does not exist.
func (c importer) importTarget(
	ctx context.Context, want *corev1.PersistentVolumeClaim, node string, evict bool,
) (transfers.Target, error) {
	name := want.Name
	t, err := c.Target(ctx, want, node, "")
	if err != nil {
		return t, err
	}
	if err := t.Accepts(claims.Import); err != nil && t.Node == claims.Home(t.Volume) {
		return t, err
	}
	switch r, _ := claims.ReplicationOf(t.Volume); {
	case r.Failed:
		return t, transfers.Refuse(transfers.Replicas,
			"the disk of node %s has failed: `wherry status` says how claim %s can continue", r.Primary, name)
	case t.Replicate:
		return t, c.checkNewReplicas(ctx, t)
	case t.Claim.UID == "" && want.Spec.Resources.Requests.Storage().IsZero():
		return t, transfers.Refuse(transfers.Missing, "claim %s does not exist: create it, or pass --size", name)
	case t.Node != claims.Home(t.Volume):
		return t, transfers.Refuse(transfers.NoData, "the node of claim %s is gone: delete the claim, and pass --size", name)
	case t.InUse && !evict:
		return t, transfers.Refuse(transfers.InUse, "claim %s is in use: stop its pods first, or use --evict if their controllers may "+
			"start them again", name)
	case t.InUse:
		users, err := c.Users(ctx, name)
		return t, cmp.Or(err, transfers.Movable(name, users, evict))
	default:
		return t, nil
	}
}

// checkNewReplicas returns an error unless a new replicated volume can get its second replica.
func (c importer) checkNewReplicas(ctx context.Context, t transfers.Target) error {
	request, err := c.SecondaryRequest(ctx, t, nil)
	if err != nil {
		return err
	}
	if err := c.CheckSecondary(ctx, request, ""); err != nil {
		return fmt.Errorf("claim %s needs a second node: %w", t.Claim.Name, err)
	}
	return nil
}

// settleImports ends the earlier imports that would create a claim, and waits until they have done so or
// failed. They could otherwise take the claim's name from the next import.
func (c importer) settleImports(ctx context.Context, claim string) error {
	ctx, cancel := context.WithTimeout(ctx, evictionTimeout)
	defer cancel()
	list, err := c.Volumes(ctx)
	if err != nil {
		return err
	}
	for _, pv := range list {
		if !importsNewClaim(pv, c.Namespace, claim) {
			continue
		}
		t := claims.TransferOf(pv)
		r := transfers.Ref{Volume: pv.Name, ID: t.ID}
		if t.Receives(t.ID) {
			if _, err := c.nodes.open(claims.Home(pv), "update"); err != nil {
				return err
			}
			if err := c.reportUpload(ctx, r, errors.New("another import has taken its place")); err != nil && !apierrors.IsNotFound(err) {
				return err
			}
		}
		if err := c.Await(ctx, r); err != nil && ctx.Err() != nil { // its failure is as good as its success
			return fmt.Errorf("wait for an earlier import into claim %s: %w", claim, err)
		}
	}
	return nil
}

// upload imports an archive. Sending it is the one step of a transfer that the call has to take itself.
// If the member is killed before it has reported the end of that step, the controller asks the node.
func (c importer) upload(ctx context.Context, t transfers.Target, archive io.Reader) error {
	r, err := c.Submit(ctx, t, claims.Transfer{Kind: claims.Import, Evict: t.InUse})
	if err != nil {
		return err
	}
	var failure error
	if t.InUse || t.Replicate {
		t.Node, failure = c.awaitReceiver(ctx, t, r)
	}
	if failure == nil {
		failure = c.send(ctx, t, r, archive)
	}
	if err := errors.Join(failure, c.reportUpload(ctx, r, failure)); err != nil {
		return err
	}
	if err := c.Await(ctx, r); err != nil {
		return transfers.Describe("the import into claim "+t.Claim.Name, err)
	}
	return nil
}

// awaitReceiver waits until an import is ready for its upload, and the pods that it evicts have stopped. It returns the node
// for the upload: a replicated volume may have failed over.
func (c importer) awaitReceiver(ctx context.Context, t transfers.Target, r transfers.Ref) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, evictionTimeout)
	defer cancel()
	node := t.Node
	err := c.Watch(ctx, r, func(pv *corev1.PersistentVolume) bool {
		node = claims.Home(pv)
		if !claims.TransferOf(pv).Receives(r.ID) {
			return false
		}
		stillInUse := t.InUse && apierrors.IsConflict(c.Look(ctx, node, r.Volume))
		return !stillInUse
	})
	if err := cmp.Or(err, ctx.Err()); err != nil { // the end of ctx also ends a look
		return node, fmt.Errorf("stop the pods of claim %s: %w", t.Claim.Name, err)
	}
	return node, nil
}

// reportUpload records the end of an upload, also after the end of the call.
func (c importer) reportUpload(ctx context.Context, r transfers.Ref, failure error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), writeTimeout)
	defer cancel()
	_, err := c.Update(ctx, r.Volume, func(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
		switch {
		case !claims.TransferOf(pv).Receives(r.ID):
			return pv, nil
		case failure != nil:
			return claims.GiveUp(pv, failure.Error()), nil //nolint:nilerr // the transfer records it
		default:
			return claims.Advance(pv), nil
		}
	})
	if err != nil {
		return fmt.Errorf("report the end of the upload, which the cluster will find out by itself: %w", err)
	}
	return nil
}

// send passes an archive to the target's node.
func (c importer) send(ctx context.Context, t transfers.Target, r transfers.Ref, archive io.Reader) error {
	node, err := c.nodes.open(t.Node, "update")
	if err != nil {
		return err
	}
	return node.Import(ctx, t.Volume.Name, t.Claim.UID, r.ID, archive)
}

// completeArchive fails unless a tar archive ends with its two blocks of zeros. tar accepts an archive that
// was cut between two files.
type completeArchive struct {
	io.Reader
	zeros int
}

// Read implements io.Reader.
func (a *completeArchive) Read(p []byte) (int, error) {
	n, err := a.Reader.Read(p)
	data := len(bytes.TrimRight(p[:n], "\x00"))
	if data > 0 {
		a.zeros = 0
	}
	a.zeros += n - data
	if errors.Is(err, io.EOF) && a.zeros < 1024 {
		err = apierr.BadField("data", "the archive is incomplete")
	}
	return n, err
}

// ExportVolume implements wherryv1.VolumesServer.
func (s *Service) ExportVolume(r *wherryv1.ExportVolumeRequest, stream wherryv1.Volumes_ExportVolumeServer) error {
	return s.serveClaim(stream.Context(), r, func(ctx context.Context, c *call) error {
		pause := defaultPause
		if given := r.GetMaxPause(); given != nil {
			pause = given.AsDuration()
			if !given.IsValid() || pause <= 0 {
				return apierr.BadField("max_pause", "must be a positive duration such as 1m")
			}
		}
		claim, pv, err := c.Local(ctx, r.GetClaim())
		if err != nil {
			return err
		}
		node, err := c.nodes.open(claims.Home(pv), "get")
		if err != nil {
			return err
		}
		archive, err := node.Export(ctx, pv.Name, claim.UID, pause)
		if err != nil {
			return err
		}
		defer archive.Close()
		_, err = io.Copy(bytestream.Writer(func(b []byte) error {
			_, err := volumedata.UnlessStalled(func() ([]byte, error) { return nil, stream.Send(&wherryv1.ExportVolumeResponse{Data: b}) })
			return err
		}), archive)
		return err
	})
}
