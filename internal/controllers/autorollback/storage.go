package autorollback

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// storage answers the questions about a workload's claims: which of them need a snapshot, and whether they can get one or return
// to it. It changes nothing.
type storage struct {
	workload  rollback.Workload
	state     *store.Snapshot
	revisions map[string]revision
	// pods are the unfinished pods of the namespace.
	pods []*corev1.Pod
	// id is random. It names new snapshots.
	id string
	// checkSnapshot returns why the API would refuse a snapshot of a claim.
	checkSnapshot func(claim string) error
}

// volumesOf returns the volumes that need a snapshot before an ordinal is updated, or why they cannot get one now.
func (s *storage) volumesOf(u *rollback.Update, ordinal int) ([]rollback.Volume, error) {
	old := s.revisions[u.From].template
	template := s.revisions[u.To].template
	if template == nil {
		return nil, fmt.Errorf("revision %s was deleted", u.To)
	}
	names, err := s.workload.Writes(template, ordinal)
	if err != nil {
		return nil, err
	}
	var volumes []rollback.Volume
	for _, claim := range names {
		v := s.workload.VolumeOf(claim, s.state.Lookup)
		switch {
		case v == nil && old != nil && s.workload.UsesClaim(old, ordinal, claim):
			return nil, fmt.Errorf("claim %s has no volume yet", claim)
		case v == nil:
			volumes = append(volumes, rollback.Volume{Ordinal: ordinal, Claim: claim})
			continue
		case claims.TransferOf(v).Active():
			return nil, fmt.Errorf("claim %s is getting other data", claim)
		}
		volumes = append(volumes, rollback.Volume{
			Ordinal:  ordinal,
			Claim:    claim,
			Name:     v.Name,
			Snapshot: fmt.Sprintf("%s-update-%s%d", strings.TrimRight(claim[:min(len(claim), 200)], "-."), s.id, len(volumes)),
			Transfer: claims.TransferOf(v).ID,
		})
	}
	return volumes, nil
}

// checkSnapshots returns why the snapshots of an ordinal would fail, as far as that shows while its pods run.
func (s *storage) checkSnapshots(u *rollback.Update, ordinal int) error {
	volumes, err := s.volumesOf(u, ordinal)
	if err != nil {
		return err
	}
	for _, v := range volumes {
		switch {
		case v.Snapshot == "":
			continue
		case !s.nodeReady(claims.Home(s.workload.VolumeOf(v.Claim, s.state.Lookup))):
			return fmt.Errorf("the node of claim %s is not ready", v.Claim)
		case !snapshots.Defined(s.state):
			return errors.New("the cluster has no VolumeSnapshots: " + snapshots.InstallAdvice)
		}
		if err := s.checkSnapshot(v.Claim); err != nil {
			return fmt.Errorf("a snapshot of claim %s is refused: %w", v.Claim, err)
		}
	}
	return nil
}

// checkCovered returns an error if the pods with a template and some ordinals can write to a claim that an update lacks.
func (s *storage) checkCovered(u *rollback.Update, t *corev1.PodTemplateSpec, ordinals []int) error {
	if t == nil {
		return errors.New("the running revision was deleted")
	}
	for _, ordinal := range ordinals {
		names, err := s.workload.Writes(t, ordinal)
		if err != nil {
			return err
		}
		for _, name := range names {
			if !slices.ContainsFunc(u.Volumes, func(v rollback.Volume) bool { return v.Claim == name }) {
				return fmt.Errorf("claim %s has no snapshot from before the update to revision %s", name, u.To)
			}
		}
	}
	return nil
}

// checkRevert returns why the claims of an update could not all return to their snapshots now.
func (s *storage) checkRevert(u *rollback.Update, cause rollback.Cause) error {
	if s.revisions[u.From].template == nil {
		return fmt.Errorf("revision %s was deleted", u.From)
	}
	for _, v := range u.Snapshots() {
		pv, _, err := s.beginRevert(v)
		if err != nil {
			return err
		}
		if cause != rollback.Requested && claims.TransferOf(pv).ID != v.Transfer {
			return fmt.Errorf("claim %s was moved, or has got other data, since the snapshot", v.Claim)
		}
	}
	return nil
}

// checkUnused returns an error if a pod that the rollback would not stop uses the claims of an update.
func (s *storage) checkUnused(u *rollback.Update) error {
	for _, pod := range s.pods {
		if _, own := s.workload.PlaceOf(pod, s.state.Lookup); !own && pod.Spec.NodeName != "" && u.ClaimOf(pod) != "" {
			return fmt.Errorf("pod %s uses claim %s: stop that pod first", pod.Name, u.ClaimOf(pod))
		}
	}
	return nil
}

// beginRevert returns a volume as it is, and with the transfer that reverts it.
func (s *storage) beginRevert(v rollback.Volume) (now, next *corev1.PersistentVolume, err error) {
	now = s.workload.VolumeOf(v.Claim, s.state.Lookup)
	if now == nil || now.Name != v.Name {
		return nil, nil, fmt.Errorf("claim %s has lost the volume of which the snapshot was taken", v.Claim)
	}
	data, err := snapshots.Find(s.state, s.workload.GetNamespace(), v.Snapshot)
	if err != nil {
		return nil, nil, fmt.Errorf("claim %s: %w", v.Claim, err)
	}
	if data.Content != v.Content {
		return nil, nil, fmt.Errorf("snapshot %s was replaced by another", v.Snapshot)
	}
	if node := s.node(data.Node); node != nil && node.Annotations[claims.NoTrash] != "" {
		return nil, nil, fmt.Errorf("the node of claim %s would not keep the replaced data: %s", v.Claim, node.Annotations[claims.NoTrash])
	}
	next, err = snapshots.BeginRevert(now, data)
	return now, next, err
}

// checkSnapshotNode returns an error while the revert of a replicated volume has to wait for the node of its snapshot. The revert
// has not begun then, so a person can still let the new revision proceed.
func (s *storage) checkSnapshotNode(v rollback.Volume, reverting *corev1.PersistentVolume) error {
	node := claims.TransferOf(reverting).To
	if node == "" || s.nodeReady(node) {
		return nil
	}
	return fmt.Errorf("the snapshot of claim %s is on node %s, which is not ready: the rollback waits for that node", v.Claim, node)
}

func (s *storage) node(name string) *corev1.Node {
	node, _ := s.state.Lookup(api.Key{Resource: "nodes", Name: name}).(*corev1.Node)
	return node
}

func (s *storage) nodeReady(name string) bool {
	node := s.node(name)
	return node != nil && placement.NodeReady(node)
}
