// Package replicationcontroller maintains the desired number of pods for each
// ReplicationController, the predecessor of ReplicaSet, and reports the numbers
// in the status.
package replicationcontroller

import (
	"context"
	"errors"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("replication-controller").
	Allow("update", "", "replicationcontrollers/status").
	Allow("create update delete", "", "pods").
	Events("replication-controller")

var kind = workload.Kind[*corev1.ReplicationController]{
	GroupVersionKind: corev1.SchemeGroupVersion.WithKind("ReplicationController"), Resource: "replicationcontrollers",
	Selector: func(rc *corev1.ReplicationController) *metav1.LabelSelector {
		return &metav1.LabelSelector{MatchLabels: rc.Spec.Selector}
	},
	Template: func(rc *corev1.ReplicationController) *corev1.PodTemplateSpec { return rc.Spec.Template },
	Claims:   func(_ *corev1.ReplicationController, p *corev1.Pod) bool { return podstate.Active(p) },
}

// New returns the controller.
func New(w reconcile.Writer, events reconcile.Recorder) reconcile.Controller {
	return kind.Controller(Identity.Name, w, events, sync)
}

func sync(ctx context.Context, s *workload.Sync[*corev1.ReplicationController]) (time.Duration, error) {
	rc := s.Object.DeepCopy()
	failure := s.Scale(ctx, int(*rc.Spec.Replicas))
	status, requeueAfter := s.ReplicaStatus(toReplicaSet(rc.Status), rc.Spec.MinReadySeconds, failure)
	rc.Status = fromReplicaSet(status)
	return requeueAfter, errors.Join(failure, s.Report(ctx, rc))
}

// toReplicaSet converts a status to a ReplicaSet status, which has a superset of the fields.
func toReplicaSet(s corev1.ReplicationControllerStatus) appsv1.ReplicaSetStatus {
	var out appsv1.ReplicaSetStatus
	for _, c := range s.Conditions {
		out.Conditions = append(out.Conditions, appsv1.ReplicaSetCondition{
			Type: appsv1.ReplicaSetConditionType(c.Type), Status: c.Status, LastTransitionTime: c.LastTransitionTime,
			Reason: c.Reason, Message: c.Message,
		})
	}
	return out // the counts are recomputed
}

func fromReplicaSet(s appsv1.ReplicaSetStatus) corev1.ReplicationControllerStatus {
	out := corev1.ReplicationControllerStatus{
		Replicas: s.Replicas, FullyLabeledReplicas: s.FullyLabeledReplicas, ReadyReplicas: s.ReadyReplicas,
		AvailableReplicas: s.AvailableReplicas, ObservedGeneration: s.ObservedGeneration,
	}
	for _, c := range s.Conditions {
		out.Conditions = append(out.Conditions, corev1.ReplicationControllerCondition{
			Type: corev1.ReplicationControllerConditionType(c.Type), Status: c.Status, LastTransitionTime: c.LastTransitionTime,
			Reason: c.Reason, Message: c.Message,
		})
	}
	return out
}
