package nodelife

import (
	"cmp"
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A node that sends heartbeats but does not keep up with its assignment gets this condition and assignment.TaintStale.
// It stays Ready, so its pods keep their traffic and are not evicted.
const conditionStale corev1.NodeConditionType = "AssignmentStale"

const (
	// staleAfter is how long a change may wait for a node.
	staleAfter = time.Minute
	// recheckStale is how often a stale node is checked.
	recheckStale = 5 * time.Second
	// maxCause limits the text that a node adds to the condition, in characters.
	maxCause = 500
)

// Lag returns how far a node is behind its assignment, see dispatch.Server.Lag.
type Lag func(node string) (d time.Duration, cause string, known bool)

// updateStale maintains a node's condition AssignmentStale. It reports whether it has written the node, and returns when
// to check next.
func (c *controller) updateStale(ctx context.Context, node *corev1.Node, now time.Time) (written bool, next time.Duration, err error) {
	lag, cause, known := c.lag(node.Name)
	have := condition(node, conditionStale)
	stamp := metav1.Time{Time: now.Truncate(time.Second)}
	want := corev1.NodeCondition{Type: conditionStale, LastHeartbeatTime: stamp, LastTransitionTime: stamp}
	eventType := corev1.EventTypeNormal
	switch stale := have != nil && have.Status == corev1.ConditionTrue; {
	case !stale && lag < staleAfter:
		return false, staleAfter - lag, nil
	case !stale:
		want.Status = corev1.ConditionTrue
		want.Reason = "AssignmentStale"
		eventType = corev1.EventTypeWarning
		want.Message = fmt.Sprintf("Node %s has not applied its assignment for %v, and gets no new pods: %.*s", node.Name, staleAfter,
			maxCause, cmp.Or(cause, "see the logs of noded and controld"))
	case known && lag < staleAfter:
		want.Status = corev1.ConditionFalse
		want.Reason = "AssignmentApplied"
		want.Message = fmt.Sprintf("Node %s keeps up with its assignment", node.Name)
	default:
		return false, recheckStale, nil
	}
	if have != nil {
		*have = want
	} else {
		node.Status.Conditions = append(node.Status.Conditions, want)
	}
	if _, err := c.write.UpdateStatus(ctx, node); err != nil {
		return false, 0, err
	}
	c.events.Event(node, eventType, want.Reason, want.Message)
	return true, 0, nil
}
