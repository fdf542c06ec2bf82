package cluster

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/nodeapi/registration"
	"github.com/wherry-project/wherry/internal/pki"
	clustersettings "github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// CheckJoin implements internalv1.MembershipServer. It is stricter than Join, which lets any control token
// replace a member that is down: such a token gives full access anyway, so this check only prevents mistakes.
func (s *Server) CheckJoin(ctx context.Context, r *internalv1.CheckJoinRequest) (*internalv1.CheckJoinResponse, error) {
	role, err := roleOf(r.GetRole())
	if err != nil {
		return nil, err
	}
	token, err := pki.ParsePresented(r.GetToken())
	if err != nil {
		return nil, apierr.BadRequest("%w", err)
	}
	name := r.GetName()
	if err := checkName(name); err != nil {
		return nil, err
	}
	snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	switch grant, _, err := s.signer.admit(snap, token, role, name); {
	case err != nil:
		return nil, err
	case r.GetReplace() && grant.Replace == "":
		return nil, apierr.New(apierr.ErrUnauthorized, "--replace needs a token that was created for this name: run `%s` on a member",
			replaceCommand(role, name))
	case !r.GetReplace() && grant.Replace != "":
		return nil, apierr.BadRequest("token %q replaces the machine %q: pass --replace, or use another token", token.ID, name)
	}
	if err := checkLevel(snap, r.GetLevel()); err != nil {
		return nil, err
	}
	set, err := ReadSettings(snap)
	if err != nil {
		return nil, err
	}
	if r.GetStandby() {
		if err := checkStandby(s.cfg.Members, role, name); err != nil {
			return nil, err
		}
	}
	resp := &internalv1.CheckJoinResponse{PodCidr: set.PodCIDR.String(), ServiceCidr: set.ServiceCIDR.String(), Standby: r.GetStandby()}
	if resp.OtherMembers, err = s.names.checkMembers(ctx, role, r); err != nil {
		return nil, err
	}
	if err := s.names.checkNodes(snap, role, r); err != nil {
		return nil, err
	}
	if r.GetReplace() && !s.names.awaited(snap, name) {
		if resp.Volumes, err = volumesOn(snap, name); err != nil {
			return nil, err
		}
	}
	resp.UnixMillis = s.cfg.Now().UnixMilli()
	return resp, nil
}

// nameChecker decides whether a machine may take a name and an address.
type nameChecker struct {
	members       Members
	roster        *roster
	lastHeartbeat func(node string) (time.Time, bool)
	now           func() time.Time
}

// checkMembers returns an error if a member has the machine's name or address, and otherwise the number of members with
// other names. A node may have both, because it may run on the member's machine.
func (n *nameChecker) checkMembers(ctx context.Context, role pki.Role, r *internalv1.CheckJoinRequest) (others int32, err error) {
	for _, m := range n.members.Members() {
		host, _, _ := net.SplitHostPort(m.Address)
		switch name := MemberName(m.ID); {
		case name != r.GetName():
			others++
			if role == pki.Member && slices.Contains(r.GetAddresses(), host) {
				return 0, apierr.New(apierr.ErrConflict, "the address %s belongs to member %s: give this machine another address, "+
					"or run `wherry cluster members remove %[2]s` if that member is gone", host, name)
			}
		case role != pki.Member:
		case !r.GetReplace():
			return 0, nameTaken(role, name)
		default:
			if err := n.memberGone(ctx, name, m.ID); err != nil {
				return 0, err
			}
		}
	}
	return others, nil
}

// checkNodes returns an error if a Node has the machine's name or address, or lacks its labels and taints.
func (n *nameChecker) checkNodes(snap *store.Snapshot, role pki.Role, r *internalv1.CheckJoinRequest) error {
	initial, err := registration.Parse(r.GetLabels(), r.GetTaints())
	if err != nil {
		return apierr.BadRequest("%w", err)
	}
	for stored := range snap.Scan("nodes", "", api.Key{}) {
		node, err := store.Decode[*corev1.Node](snap, stored)
		if err != nil {
			return err
		}
		switch {
		case !r.GetNode():
		case node.Name != r.GetName():
			for _, a := range node.Status.Addresses {
				if a.Type == corev1.NodeInternalIP && slices.Contains(r.GetAddresses(), a.Address) && n.running(snap, node.Name, node) {
					return apierr.New(apierr.ErrConflict, "the address %s belongs to node %s: give this machine another address, "+
						"or name the right network interface with --advertise-interface", a.Address, node.Name)
				}
			}
		default:
			_, joined := snap.Get(identityKey(pki.Node, node.Name))
			if joined && !r.GetReplace() && !n.awaited(snap, node.Name) {
				return nameTaken(role, node.Name)
			} else if joined && n.running(snap, node.Name, node) {
				return stillRunning(snap, node.Name)
			}
			if commands := initial.Missing(node); commands != "" {
				return apierr.New(apierr.ErrConflict, "the Node %s exists and keeps its labels and taints: "+
					"leave out --label and --taint, or first run `%s` on a member", node.Name, commands)
			}
		}
	}
	return nil
}

// memberGone returns an error while the member with an ID is running.
func (n *nameChecker) memberGone(ctx context.Context, name, id string) error {
	if at, answers := n.roster.answers(ctx, id); answers {
		return apierr.New(apierr.ErrConflict, "the name %q is in use by member %s, which is running at %s: "+
			"choose another --name, or stop that member first if this machine is to replace it", name, id, at)
	}
	return nil
}

// nodeGone returns an error unless a new key may take over a node's name: the Node was deleted, or it is not
// running and is to be replaced. The change makes the command fail if the Node has changed since.
func (n *nameChecker) nodeGone(snap *store.Snapshot, name string, replace bool) (store.Change, error) {
	unchanged := store.Change{Op: store.Check, If: store.Cond{Absent: true}, Key: api.Key{Resource: "nodes", Name: name}}
	node := &corev1.Node{}
	if stored, there := snap.Get(unchanged.Key); there {
		if !replace && !n.awaited(snap, name) {
			return unchanged, nameTaken(pki.Node, name)
		}
		var err error
		if node, err = store.Decode[*corev1.Node](snap, stored); err != nil {
			return unchanged, err
		}
		unchanged.If = store.Cond{Revision: stored.Revision}
	}
	if replace && n.running(snap, name, node) {
		return unchanged, stillRunning(snap, name)
	}
	return unchanged, nil
}

// running reports whether a node may have a session. This member's heartbeats alone do not show that, because the
// node may reach only other members. So the leader must also have declared the node lost.
func (n *nameChecker) running(snap *store.Snapshot, name string, node *corev1.Node) bool {
	if at, ok := n.lastHeartbeat(name); ok && n.now().Sub(at) < clustersettings.Read(snap).NodeMonitorGracePeriod {
		return true
	}
	return !n.awaited(snap, name) && slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status != corev1.ConditionUnknown
	})
}

// awaited reports whether a node is known only from the backup that the cluster was restored from, so that its name is free.
func (n *nameChecker) awaited(snap *store.Snapshot, name string) bool {
	_, connected := n.lastHeartbeat(name)
	return !connected && backupcatalog.Awaited(snap, name)
}

func stillRunning(snap *store.Snapshot, name string) error {
	return apierr.New(apierr.ErrConflict, "node %s still has a session: switch the old machine off, wait %v, and try again",
		name, clustersettings.Read(snap).NodeMonitorGracePeriod)
}

func nameTaken(role pki.Role, name string) error {
	return apierr.New(apierr.ErrConflict, "the name %q is in use by another machine: choose another --name; "+
		"or, if this machine replaces that machine, run `%s` on a member", name, replaceCommand(role, name))
}

// replaceCommand returns the command that prints how to replace a machine.
func replaceCommand(role pki.Role, name string) string {
	flag := "node"
	if role == pki.Member {
		flag = "control"
	}
	return fmt.Sprintf("wherry cluster token create --role %s --replace %s --print-join-command", flag, name)
}

// replaceableKey returns the key that a token for a role and name may replace. It is empty for a node that returns as a member.
func replaceableKey(snap *store.Snapshot, role pki.Role, name string) (string, error) {
	id, revision, err := record.Read[identity](snap, identityKey(role, name))
	if _, node := snap.Get(identityKey(pki.Node, name)); err == nil && revision == 0 && !node {
		err = apierr.New(apierr.ErrNotFound, "replace: no %s is named %q; a machine with a new name needs no --replace", role, name)
	}
	return id.Key, err
}

// volumesOn returns the claims with data on a node, by the handles of their volumes.
func volumesOn(snap *store.Snapshot, node string) (map[string]string, error) {
	out := map[string]string{}
	for stored := range snap.Scan("persistentvolumes", "", api.Key{}) {
		v, err := store.Decode[*corev1.PersistentVolume](snap, stored)
		if err != nil {
			return nil, err
		}
		if handle := claims.Handle(v); handle != "" && claims.Home(v) == node && v.Annotations[claims.HasData] != "" {
			out[handle] = v.Name
			if c := v.Spec.ClaimRef; c != nil {
				out[handle] = c.Namespace + "/" + c.Name
			}
		}
	}
	return out, nil
}
