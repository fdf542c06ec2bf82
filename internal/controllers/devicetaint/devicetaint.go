// Package devicetaint evicts the pods whose devices have a NoExecute taint that their claims do not tolerate. The taints come from
// ResourceSlices and DeviceTaintRules. The status of each rule says how many pods the rule evicts, or would evict.
package devicetaint

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user and rights.
var Identity = reconcile.NewIdentity("device-taint-eviction").
	Allow("delete", "", "pods").
	Allow("update", "", "pods/status").
	Allow("update", "resource.k8s.io", "devicetaintrules/status").
	Events("device-taint-eviction-controller")

type controller struct {
	write  workload.Disrupter
	events reconcile.Recorder
}

// New returns the controller. It has one key for the whole cluster.
func New(w workload.Disrupter, events reconcile.Recorder) reconcile.Controller {
	cluster := func(store.Event, *store.Snapshot) []reconcile.Key { return []reconcile.Key{{}} }
	return reconcile.Controller{
		Name: Identity.Name, Reconcile: controller{w, events}.reconcile,
		Inputs: []reconcile.Input{
			{Resource: deviceclaims.Claims, Keys: cluster},
			{Resource: deviceclaims.Slices, Keys: cluster},
			{Resource: deviceclaims.TaintRules, Keys: cluster},
		},
	}
}

func (c controller) reconcile(ctx context.Context, s *store.Snapshot, _ reconcile.Key) (time.Duration, error) {
	rules, err := store.List[*resourcev1.DeviceTaintRule](s, deviceclaims.TaintRules, "")
	if err != nil {
		return 0, err
	}
	now := time.Now()
	victims, err := findVictims(s, rules, now)
	if err != nil {
		return 0, err
	}
	var next time.Duration
	var failed error
	evicted := map[*corev1.Pod]bool{}
	for _, v := range victims {
		switch wait := v.due.Sub(now); {
		case v.dryRun, v.pod.DeletionTimestamp != nil, evicted[v.pod]:
		case wait <= 0:
			evicted[v.pod] = true
			failed = errors.Join(failed, c.evict(ctx, v.pod))
		case next == 0 || wait < next:
			next = wait
		}
	}
	for _, rule := range rules {
		failed = errors.Join(failed, c.report(ctx, rule, victims, now))
	}
	return next, failed
}

func (c controller) evict(ctx context.Context, pod *corev1.Pod) error {
	err := c.write.Disrupt(ctx, pod, "DeletionByDeviceTaintManager", "Device Taint manager: deleting due to NoExecute taint")
	if err != nil {
		return apierr.IgnoreNotFound(err)
	}
	c.events.Event(pod, corev1.EventTypeNormal, "DeviceTaintManagerEviction", "Marking for deletion")
	return nil
}

// report sets a rule's condition EvictionInProgress. A pod counts until it has ended.
func (c controller) report(ctx context.Context, rule *resourcev1.DeviceTaintRule, victims []victim, now time.Time) error {
	pods := map[*corev1.Pod]bool{}
	namespaces := map[string]bool{}
	for _, v := range victims {
		if v.rule == rule {
			pods[v.pod] = true
			namespaces[v.pod.Namespace] = true
		}
	}
	condition := metav1.Condition{
		Type:               resourcev1.DeviceTaintConditionEvictionInProgress,
		Status:             metav1.ConditionFalse,
		ObservedGeneration: rule.Generation,
		LastTransitionTime: metav1.NewTime(now.Truncate(time.Second)),
	}
	count := fmt.Sprintf("%d pod(s) in %d namespace(s)", len(pods), len(namespaces))
	switch {
	case rule.Spec.Taint.Effect != resourcev1.DeviceTaintEffectNoExecute:
		condition.Reason = "NoEffect"
		condition.Message = count + " would be evicted if the effect was NoExecute."
	case len(pods) > 0:
		condition.Status = metav1.ConditionTrue
		condition.Reason = "PodsPendingEviction"
		condition.Message = count + " need to be evicted."
	default:
		condition.Reason = "Completed"
		condition.Message = "No pod needs to be evicted."
	}
	next := rule.DeepCopy()
	if !meta.SetStatusCondition(&next.Status.Conditions, condition) {
		return nil
	}
	_, err := c.write.UpdateStatus(ctx, next)
	return apierr.IgnoreNotFound(err)
}
