package admission

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// ReplicaCalls is the user as which the control plane stores what nodes ask for by Nodes/ChangeReplica and Nodes/ReportReplica.
const ReplicaCalls = "system:replica-calls"

const (
	replicaController = "system:serviceaccount:kube-system:replica-controller"
	nodeController    = "system:serviceaccount:kube-system:node-controller"
	// member is controld itself, which labels the nodes of members, and taints the node of a former voter after a takeover.
	member = "system:apiserver"
)

// ReplicationWriters returns the users that may write the record of a replicated volume.
func ReplicationWriters() []string {
	return []string{
		ReplicaCalls,
		replicaController,
		"system:serviceaccount:kube-system:persistent-volume-binder-controller",
		"system:serviceaccount:kube-system:volume-transfer-controller",
	}
}

// FailsOver reports whether a request is a step of the replication protocol, or may declare a node lost. Webhooks and policies
// do not review these steps: a webhook may have been on the lost node, or may wait for the volume.
func FailsOver(r *Request) bool {
	switch r.Kind.KeyResource() {
	case "persistentvolumes":
		return r.User.Name == ReplicaCalls || r.User.Name == replicaController
	case "nodes":
		return r.User.Name == nodeController || r.User.Name == member
	}
	return false
}

// NodeReturns reports whether a node reports its status while its Node is lost or not ready. Such a request passes a webhook that
// cannot be called, since the webhook's pod may need the node. It skips no other review, because a node can declare itself not ready.
func NodeReturns(r *Request) bool {
	old, exists := r.Old.(*corev1.Node)
	if !exists || r.Node != old.Name || r.Subresource != "status" {
		return false
	}
	return slices.ContainsFunc(old.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status != corev1.ConditionTrue
	})
}

// ReplicationRecords returns the plug-in that keeps users from adding, changing or removing the record of a replicated volume,
// except by the change Force. It runs after all plug-ins that modify objects.
func ReplicationRecords() Plugin {
	return Plugin{Name: "ReplicationRecords", Admit: Only(protectReplication)}
}

func protectReplication(r *Request) error {
	v, ok := r.Object.(*corev1.PersistentVolume)
	if !ok || slices.Contains(ReplicationWriters(), r.User.Name) {
		return nil
	}
	old, exists := r.Old.(*corev1.PersistentVolume)
	was := exists && claims.Replicated(old)
	var remedy string
	switch is := claims.Replicated(v); {
	case !is && !was:
		return nil
	case !was:
		remedy = "remove the annotation; `wherry volume replicate CLAIM` makes a volume replicated"
	case !is:
		remedy = "keep the annotation; `wherry volume replicate CLAIM --off` ends the replication"
	case sameReplication(v, old) || isForced(v, old):
		return nil
	default:
		remedy = "read the volume again, and keep the annotation; `wherry volume promote CLAIM NODE` chooses the primary"
	}
	why := fmt.Errorf("only the cluster writes the annotation %s: %s", claims.ReplicationAnnotation, remedy)
	return apierr.Forbidden(r.Kind.KeyResource(), v.Name, why)
}

func sameReplication(a, b *corev1.PersistentVolume) bool {
	return a.Annotations[claims.ReplicationAnnotation] == b.Annotations[claims.ReplicationAnnotation]
}

// isForced reports whether the record of v is the record of old after the change Force.
func isForced(v, old *corev1.PersistentVolume) bool {
	r, _ := claims.ReplicationOf(v)
	forced, err := claims.Forced(old, r.Primary)
	return err == nil && sameReplication(v, forced)
}

// ReplicationVoters returns the plug-in that warns about new replicated claims in a cluster that cannot lose a voter.
func ReplicationVoters(voters func() int) Plugin {
	return Plugin{Name: "ReplicationVoters", Admit: Only(func(r *Request) error {
		replicated, err := createsReplicatedClaim(r)
		if err != nil || !replicated {
			return err
		}
		if warning := claims.FreezeWarning(voters()); warning != "" {
			r.Warnings = append(r.Warnings, warning)
		}
		return nil
	})}
}

// createsReplicatedClaim also looks at StatefulSets, because no person sees the warnings that their controller gets.
func createsReplicatedClaim(r *Request) (bool, error) {
	if !r.createsObject() {
		return false, nil
	}
	var created []corev1.PersistentVolumeClaim
	switch o := r.Object.(type) {
	case *corev1.PersistentVolumeClaim:
		created = append(created, *o)
	case *appsv1.StatefulSet:
		created = o.Spec.VolumeClaimTemplates
	}
	for _, claim := range created {
		if err := setDefaultClass(r.Snapshot, &claim); err != nil {
			return false, err
		}
		if class, err := StorageClassOf(r.Snapshot, &claim); err != nil || claims.Replicates(class) {
			return err == nil, err
		}
	}
	return false, nil
}
