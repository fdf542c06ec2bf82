package volumeservice

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// purgeTimeout is how long a node has to remove one volume.
const purgeTimeout = 10 * time.Minute

// ListDeletedVolumes implements wherryv1.VolumesServer.
func (s *Service) ListDeletedVolumes(r *wherryv1.ListDeletedVolumesRequest, stream wherryv1.Volumes_ListDeletedVolumesServer) error {
	return s.serve(stream.Context(), r.GetNamespace(), "", func(ctx context.Context, c *call) error {
		if err := checkOptionalName("node", r.GetNode()); err != nil {
			return err
		}
		if r.GetNode() != "" {
			if _, err := c.Node(ctx, r.GetNode()); err != nil {
				return err
			}
		}
		all, unlisted, err := c.Deleted(ctx, c.Namespace, r.GetNode())
		if err != nil {
			return err
		}
		for _, n := range unlisted {
			entry := &wherryv1.ListDeletedVolumesResponse_Unlisted{Unlisted: unlistedNode(n)}
			if err := stream.Send(&wherryv1.ListDeletedVolumesResponse{Entry: entry}); err != nil {
				return err
			}
		}
		for i := range all {
			entry := &wherryv1.ListDeletedVolumesResponse_Volume{Volume: deletedVolume(&all[i])}
			if err := stream.Send(&wherryv1.ListDeletedVolumesResponse{Entry: entry}); err != nil {
				return err
			}
		}
		return nil
	})
}

func unlistedNode(n transfers.Unlisted) *wherryv1.UnlistedNode {
	return &wherryv1.UnlistedNode{Node: n.Node, Error: n.Err.Error()}
}

func deletedVolume(d *transfers.Deleted) *wherryv1.DeletedVolume {
	namespace, claim := d.Claim()
	out := &wherryv1.DeletedVolume{
		Namespace: namespace,
		Claim:     claim,
		Volume:    d.Name,
		Node:      d.Node,
		Capacity:  d.Spec.Capacity.Storage().String(),
		Released:  d.Released,
	}
	if !d.Retained() {
		out.ExpireTime = timestamppb.New(d.DeletionTimestamp.Add(claims.KeepDeleted))
	}
	return out
}

// PurgeVolumes implements wherryv1.VolumesServer.
func (s *Service) PurgeVolumes(r *wherryv1.PurgeVolumesRequest, stream wherryv1.Volumes_PurgeVolumesServer) error {
	return s.serve(stream.Context(), r.GetNamespace(), "", func(ctx context.Context, c *call) error {
		selects := r.GetNamespace() != "" || len(r.GetNames()) > 0
		switch {
		case r.GetAllNamespaces() && selects:
			return apierr.BadField("all_namespaces", "must not be set together with namespace or names")
		case !r.GetAllNamespaces() && r.GetNamespace() == "":
			return apierr.Required("namespace")
		case slices.Contains(r.GetNames(), ""):
			return apierr.BadField("names", "must not have an empty name")
		}
		c.ValidateOnly = r.GetValidateOnly()
		return c.purge(ctx, r.GetNames(), stream.Send)
	})
}

// purge removes the data of the named deleted claims, or of all deleted claims if names is empty.
func (c *call) purge(ctx context.Context, names []string, send func(*wherryv1.PurgeVolumesResponse) error) error {
	all, unlisted, err := c.Deleted(ctx, c.Namespace, "")
	if err != nil {
		return err
	}
	var silent []string
	for _, n := range unlisted {
		silent = append(silent, n.Node)
		entry := &wherryv1.PurgeVolumesResponse_Unlisted{Unlisted: unlistedNode(n)}
		if err := send(&wherryv1.PurgeVolumesResponse{Entry: entry}); err != nil {
			return err
		}
	}
	selected, err := c.planPurge(all, names, silent)
	if err != nil {
		return err
	}
	var failed error
	for _, d := range selected {
		done, err := c.remove(ctx, d)
		if err == nil {
			err = send(done)
		}
		failed = errors.Join(failed, err)
		if ctx.Err() != nil {
			break
		}
	}
	return failed
}

// planPurge returns the data that a purge concerns, and changes nothing. silent are the nodes whose data are unknown.
func (c *call) planPurge(all []transfers.Deleted, names, silent []string) (selected []*transfers.Deleted, err error) {
	var found []string
	for i := range all {
		d := &all[i]
		switch {
		case d.Released && namesVolume(names, d):
			return nil, transfers.Refuse(transfers.Retained, "volume %s still exists: run `wherry delete pv %[1]s` first", d.Name).
				About("persistentvolumes/" + d.Name)
		case d.Retained() && namesVolume(names, d):
			found = append(found, d.Name, onNode(d))
		case purgedBy(d, c.Namespace, names):
			found = append(found, d.Name, onNode(d), deletedClaim(d))
		default:
			continue
		}
		if _, err := c.nodes.open(d.Node, "delete"); err != nil {
			return nil, err
		}
		selected = append(selected, d)
	}
	for _, name := range names {
		if !slices.Contains(found, name) {
			return nil, c.errNotInTrash(all, name, silent)
		}
	}
	return selected, nil
}

// errNotInTrash returns the error for a name that selects no data.
func (c *call) errNotInTrash(all []transfers.Deleted, name string, silent []string) error {
	err := transfers.NotListed("data of a deleted claim "+c.Namespace+"/"+name+" in the trash", silent)
	for i := range all {
		if claim, _ := points.ClaimOf(&all[i].PersistentVolume); claim == name {
			return fmt.Errorf("%w; the claim's other data are purged only by the name of their volume", err)
		}
	}
	return err
}

// deletedClaim returns the name of the claim that selects the data, or "". Data from before a restore or a move have no such name: they
// are the way back of a claim that may still exist, and must not go with the data of a deleted namesake.
func deletedClaim(d *transfers.Deleted) string {
	claim, suffix := points.ClaimOf(&d.PersistentVolume)
	if suffix != "" {
		return ""
	}
	return claim
}

// onNode returns the name that selects only the data on their own node.
func onNode(d *transfers.Deleted) string { return d.Name + "@" + d.Node }

// namesVolume reports whether names has the volume of the data, as VOLUME or VOLUME@NODE.
func namesVolume(names []string, d *transfers.Deleted) bool {
	return slices.Contains(names, d.Name) || slices.Contains(names, onNode(d))
}

// purgedBy reports whether a purge removes the data for good. An empty namespace stands for all namespaces,
// and no names for all claims.
func purgedBy(d *transfers.Deleted, namespace string, names []string) bool {
	claimNamespace, _ := d.Claim()
	switch {
	case d.Retained():
		return false
	case len(names) > 0:
		return slices.Contains(names, deletedClaim(d)) || namesVolume(names, d)
	default:
		return namespace == "" || namespace == claimNamespace
	}
}

// remove moves retained data to the trash, and removes data in the trash for good.
func (c *call) remove(ctx context.Context, d *transfers.Deleted) (*wherryv1.PurgeVolumesResponse, error) {
	reported := deletedVolume(d)
	reported.Claim, _ = points.ClaimOf(&d.PersistentVolume)
	done := &wherryv1.PurgeVolumesResponse{Entry: &wherryv1.PurgeVolumesResponse_Removed{Removed: reported}}
	if d.Retained() {
		done.Entry = &wherryv1.PurgeVolumesResponse_Discarded{Discarded: reported}
	}
	node, err := c.nodes.open(d.Node, "delete")
	if err != nil || c.ValidateOnly {
		return done, err
	}
	ctx, cancel := context.WithTimeout(ctx, purgeTimeout)
	defer cancel()
	if !d.Retained() {
		return done, node.Purge(ctx, d.Name)
	}
	described := d.DeepCopy() // the node gets only the spec
	if described.Spec.ClaimRef != nil {
		_, described.Spec.ClaimRef.Name = d.Claim()
	}
	return done, node.Discard(ctx, described)
}
