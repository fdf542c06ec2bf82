package cluster

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// controlPlaneLabel marks a node that is also a member. Admission keeps nodes from setting it.
	controlPlaneLabel = "node-role.kubernetes.io/control-plane"
	// labeledByMember is the annotation that tells the label of a member from an administrator's.
	labeledByMember = "internal.wherry/labeled-by-member"
	// labelEvery is how often a member checks that its node still has the label.
	labelEvery = 30 * time.Second
)

// LabelNode gives the node on this member's machine the label of the control plane, until ctx ends.
//
// The name alone proves nothing, since a node's token is enough to take the name of a member that runs no node. So
// awaitLocal has to wait until the node is connected from this machine. It returns false if ctx has ended.
func (s *Server) LabelNode(ctx context.Context, awaitLocal func(ctx context.Context, node string) bool) error {
	name := MemberName(s.cfg.Self)
	pause := followRetry
	for awaitLocal(ctx, name) {
		if err := s.marker.labelNode(ctx, name); err == nil {
			pause = labelEvery
		} else if !errors.Is(err, apierr.ErrNotFound) && !errors.Is(err, apierr.ErrConflict) && ctx.Err() == nil {
			s.cfg.Log.Warn("label this member's node failed; retrying", "node", name, "err", err)
		}
		if !wake.Sleep(ctx, pause) {
			break
		}
		pause = min(2*pause, labelEvery)
	}
	return nil
}

// nodeMarker keeps the labels and taints of Nodes in line with the members' identities.
type nodeMarker struct {
	store store.Store
	as    func(api.User) APIWriter
}

func (m *nodeMarker) labelNode(ctx context.Context, name string) error {
	snap, err := m.store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil || !isMember(snap, name) {
		return err
	}
	node, err := store.Get[*corev1.Node](snap, api.Key{Resource: "nodes", Name: name})
	if err != nil || metav1.HasLabel(node.ObjectMeta, controlPlaneLabel) {
		return err
	}
	node = node.DeepCopy()
	metav1.SetMetaDataLabel(&node.ObjectMeta, controlPlaneLabel, "")
	metav1.SetMetaDataAnnotation(&node.ObjectMeta, labeledByMember, "true")
	return m.updateNode(ctx, node)
}

// unlabelFormerMembers removes the label that a member has set from the nodes that are no longer members.
func (m *nodeMarker) unlabelFormerMembers(ctx context.Context) error {
	snap, err := m.store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return err
	}
	for r := range snap.Scan("nodes", "", api.Key{}) {
		if _, labeled := r.Index.Labels[controlPlaneLabel]; !labeled || isMember(snap, r.Name) {
			continue
		}
		node, err := store.Decode[*corev1.Node](snap, r)
		if err != nil {
			return err
		}
		if !metav1.HasAnnotation(node.ObjectMeta, labeledByMember) {
			continue
		}
		node = node.DeepCopy()
		delete(node.Labels, controlPlaneLabel)
		delete(node.Annotations, labeledByMember)
		if err := m.updateNode(ctx, node); err != nil {
			return err
		}
	}
	return nil
}

func isMember(snap *store.Snapshot, name string) bool {
	_, pinned := snap.Get(identityKey(pki.Member, name))
	return pinned
}

func (m *nodeMarker) updateNode(ctx context.Context, node *corev1.Node) error {
	ctx, cancel := context.WithTimeout(ctx, labelEvery)
	defer cancel()
	_, err := m.as(api.User{Name: "system:apiserver", Groups: []string{pki.MastersGroup}}).Update(ctx, node)
	return err
}
