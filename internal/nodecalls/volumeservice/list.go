package volumeservice

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// ListVolumes implements wherryv1.VolumesServer.
func (s *Service) ListVolumes(r *wherryv1.ListVolumesRequest, stream wherryv1.Volumes_ListVolumesServer) error {
	return s.serve(stream.Context(), r.GetNamespace(), "", func(ctx context.Context, c *call) error {
		volumes, err := c.listVolumes(ctx)
		if err != nil {
			return err
		}
		var entries []*wherryv1.ListVolumesResponse
		for _, v := range volumes {
			entries = append(entries, &wherryv1.ListVolumesResponse{Entry: &wherryv1.ListVolumesResponse_Volume{Volume: v}})
		}
		taken, err := c.listSnapshots(ctx)
		if err != nil {
			warning := &wherryv1.ListVolumesResponse_Warning{Warning: "the snapshots are missing here: " + err.Error()}
			entries = append(entries, &wherryv1.ListVolumesResponse{Entry: warning})
		}
		for _, snap := range taken {
			entries = append(entries, &wherryv1.ListVolumesResponse{Entry: &wherryv1.ListVolumesResponse_Snapshot{Snapshot: snap}})
		}
		for _, entry := range entries {
			if err := stream.Send(entry); err != nil {
				return err
			}
		}
		return nil
	})
}

// listVolumes returns the present claims, and then those that transfers have yet to create.
func (c *call) listVolumes(ctx context.Context) ([]*wherryv1.ClaimVolume, error) {
	present, err := c.Claims(ctx)
	if err != nil {
		return nil, err
	}
	pvs, err := c.Volumes(ctx)
	if err != nil {
		return nil, err
	}
	pods, err := c.Pods(ctx)
	if err != nil {
		return nil, err
	}
	var all []*wherryv1.ClaimVolume
	for _, claim := range present {
		all = append(all, claimVolume(claim, pvs, pods))
	}
	for _, pv := range pvs {
		ref := pv.Spec.ClaimRef
		awaitsClaim := ref != nil && ref.UID == "" && claims.Arriving(pv) != ""
		if awaitsClaim && (c.Namespace == "" || ref.Namespace == c.Namespace) {
			all = append(all, &wherryv1.ClaimVolume{
				Namespace: ref.Namespace,
				Claim:     ref.Name,
				Volume:    pv.Name,
				Nodes:     []string{claims.LocalNode(pv)},
				Capacity:  capacityOf(pv.Spec.Capacity),
				Summary:   claims.Arriving(pv) + ", as a new claim",
			})
		}
	}
	return all, nil
}

func capacityOf(resources corev1.ResourceList) string { return resources.Storage().String() }

func claimVolume(claim *corev1.PersistentVolumeClaim, pvs []*corev1.PersistentVolume, pods []*corev1.Pod) *wherryv1.ClaimVolume {
	out := &wherryv1.ClaimVolume{
		Namespace: claim.Namespace,
		Claim:     claim.Name,
		Capacity:  capacityOf(claim.Spec.Resources.Requests),
		Summary:   "no volume yet",
	}
	use := "unused"
	for _, p := range pods {
		if p.Namespace == claim.Namespace && transfers.Uses(p, claim.Name) {
			out.Pods = append(out.Pods, p.Name)
		}
	}
	if len(out.GetPods()) > 0 {
		use = "used by " + strings.Join(out.GetPods(), ", ")
	}
	pv, err := claims.VolumeOf(claim, func(name string) (*corev1.PersistentVolume, error) {
		i := slices.IndexFunc(pvs, func(pv *corev1.PersistentVolume) bool { return pv.Name == name })
		if i < 0 {
			return nil, claims.ErrNoVolume
		}
		return pvs[i], nil
	})
	if err != nil {
		if claims.Bound(claim) {
			out.Summary = "its volume is lost"
		}
		return out
	}
	out.Volume = pv.Name
	if node := claims.LocalNode(pv); node != "" {
		out.Nodes = []string{node}
	}
	out.Capacity = capacityOf(pv.Spec.Capacity)
	out.Summary = cmp.Or(claims.Arriving(pv), use)
	if from := claims.MovingFrom(pv); from != "" {
		out.Summary = "moving from " + from
	}
	if t := claims.TransferOf(pv); t.PartOf != "" && t.State == claims.Failed {
		out.Summary += "; its last restore was not completed"
	}
	if r, replicated := claims.ReplicationOf(pv); replicated {
		out.Nodes = r.Nodes()
		out.Summary += "; " + replicaStatus(claim, pv, r)
	}
	return out
}

// replicaStatus is the part of the summary about the replicas of a replicated volume.
func replicaStatus(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, r claims.Replication) string {
	c := claims.ReplicatedConditionOf(claim)
	if c != nil && c.Reason == claims.ReplicaWaiting {
		return "waiting, and `wherry status` says why"
	}
	if t := claims.TransferOf(pv); t.State == claims.Syncing {
		return "moving to " + t.To + "; " + replicaState(r)
	}
	pinned := c != nil && c.Reason == claims.ReplicaPinned
	if pinned && r.InSync && !r.Wanted { // the condition can lag behind the record
		return replicaState(r) + "; pinned, so it cannot fail over"
	}
	return replicaState(r)
}

// listSnapshots returns the snapshots of all drivers. A list of all namespaces also has the contents of the built-in driver that
// belong to no snapshot.
func (c *call) listSnapshots(ctx context.Context) ([]*wherryv1.ClaimSnapshot, error) {
	list, err := listTyped[snapshots.Snapshot](ctx, c, snapshotTarget(snapshots.Resource, c.Namespace, ""))
	if err != nil {
		return nil, apierr.IgnoreNotFound(err) // the definitions are not installed
	}
	contents, err := listTyped[snapshots.Content](ctx, c, snapshotTarget(snapshots.ContentResource, "", ""))
	if err != nil {
		return nil, err
	}
	unbound := map[string]*snapshots.Content{}
	for _, content := range contents {
		unbound[content.Name] = content
	}
	var all []*wherryv1.ClaimSnapshot
	for _, snap := range list {
		var at snapshots.Place
		if content := unbound[snapshots.ContentName(snap)]; content != nil && snapshots.Bound(content, snap) {
			at, _ = snapshots.PlaceOf(content)
			delete(unbound, content.Name)
		}
		all = append(all, claimSnapshot(snap, at.Node))
	}
	for _, content := range contents {
		if data, err := snapshots.ContentData(content); err == nil && c.Namespace == "" && unbound[content.Name] != nil {
			all = append(all, &wherryv1.ClaimSnapshot{
				Claim:      content.Annotations[snapshots.Orphan],
				Node:       data.Node,
				Capacity:   data.Quantity().String(),
				CreateTime: timestamppb.New(data.Time),
				Summary:    "retained, volumesnapshotcontent " + content.Name,
			})
		}
	}
	return all, nil
}

func claimSnapshot(snap *snapshots.Snapshot, node string) *wherryv1.ClaimSnapshot {
	out := &wherryv1.ClaimSnapshot{Namespace: snap.Namespace, Name: snap.Name, Claim: snapshots.ClaimOf(snap), Node: node}
	if snap.Status != nil && snap.Status.RestoreSize != nil {
		out.Capacity = snap.Status.RestoreSize.String()
	}
	if at := snapshots.Time(snap); !at.IsZero() {
		out.CreateTime = timestamppb.New(at)
	}
	switch {
	case snap.DeletionTimestamp != nil:
		out.Summary = "being deleted"
	case snapshots.Ready(snap):
		out.Ready = true
		out.Summary = "ready"
	case snapshots.Problem(snap) == "":
		out.Summary = "being taken"
	case out.GetCreateTime() == nil:
		out.Summary = "failed: " + snapshots.Problem(snap)
	default:
		out.Summary = "lost: " + snapshots.Problem(snap)
	}
	return out
}
