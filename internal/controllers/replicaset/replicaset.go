// Package replicaset maintains the desired number of pods for each ReplicaSet,
// and reports the numbers in the status.
package replicaset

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
var Identity = reconcile.NewIdentity("replicaset").
	Allow("update", "apps", "replicasets/status").
	Allow("create update delete", "", "pods").
	Events("replicaset-controller")

var kind = workload.Kind[*appsv1.ReplicaSet]{
	GroupVersionKind: appsv1.SchemeGroupVersion.WithKind("ReplicaSet"), Resource: "replicasets.apps",
	Selector: func(rs *appsv1.ReplicaSet) *metav1.LabelSelector { return rs.Spec.Selector },
	Template: func(rs *appsv1.ReplicaSet) *corev1.PodTemplateSpec { return &rs.Spec.Template },
	Claims:   func(_ *appsv1.ReplicaSet, p *corev1.Pod) bool { return podstate.Active(p) },
}

// New returns the controller.
func New(w reconcile.Writer, events reconcile.Recorder) reconcile.Controller {
	return kind.Controller(Identity.Name, w, events, sync)
}

func sync(ctx context.Context, s *workload.Sync[*appsv1.ReplicaSet]) (requeueAfter time.Duration, err error) {
	rs := s.Object.DeepCopy()
	failure := s.Scale(ctx, int(*rs.Spec.Replicas))
	rs.Status, requeueAfter = s.ReplicaStatus(rs.Status, rs.Spec.MinReadySeconds, failure)
	return requeueAfter, errors.Join(failure, s.Report(ctx, rs))
}
