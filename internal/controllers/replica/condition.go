package replica

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// connectTimeout is how long two ready nodes count as Syncing although no resync runs.
const connectTimeout = time.Minute

// state is the reason and the message of the condition Replicated. The zero value means that a claim has no such condition.
type state struct{ reason, message string }

func newState(reason, format string, args ...any) state {
	return state{reason, fmt.Sprintf(format, args...)}
}

// conditions returns the condition for each claim that has or needs the condition Replicated.
func (c *cluster) conditions() map[*corev1.PersistentVolumeClaim]state {
	all := map[*corev1.PersistentVolumeClaim]state{}
	for _, v := range c.volumes {
		if v.claim != nil {
			all[v.claim] = c.state(v)
		}
	}
	for claim, expected := range c.unreplicated {
		all[claim] = state{}
		if expected {
			all[claim] = newState(claims.ReplicaOff, "The volume has only one copy. For a second copy: wherry -n %s volume replicate %s",
				claim.Namespace, claim.Name)
		}
	}
	return all
}

// state describes a volume that has a claim.
func (c *cluster) state(v *volume) state {
	outage := c.outage(v)
	switch {
	case v.Unverified != 0:
		return c.unverifiedState(v)
	case outage != "":
		return c.outageState(v, outage)
	case v.Wanted:
		return newState(claims.ReplicaSuspended, "Node %s takes over from node %s.", v.Secondary, v.Primary)
	case v.Reports[v.Primary].Suspended:
		return newState(claims.ReplicaSuspended, "Node %s has lost its link to the other copy, and holds back writes.%s",
			v.Primary, v.problems())
	case !v.InSync:
		return c.degradedState(v)
	}
	s := newState(claims.ReplicaInSync, "The copies on nodes %s (primary) and %s are in sync.%s", v.Primary, v.Secondary, v.problems())
	if why := c.pin(v); why != "" {
		s.reason = claims.ReplicaPinned
		s.message += " The volume cannot fail over: " + why + "."
	} else if why := c.obstacle(v); why != "" {
		s.message += " The volume cannot fail over now: " + why + "."
	}
	return s
}

// pin returns why the pods of a volume that is in sync would not continue on the secondary, or "". It ignores a secondary that is
// cordoned or not ready, whose taints end with that state.
func (c *cluster) pin(v *volume) string {
	if !c.ready(v.Secondary) || c.cordoned(v.Secondary) {
		return ""
	}
	for _, member := range v.group.volumes {
		if member.InSync && !member.Has(v.Secondary) {
			return fmt.Sprintf("claim %s of the same pod has no copy on node %s", member.claim.Name, v.Secondary)
		}
	}
	unreachable := corev1.Taint{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute, TimeAdded: &metav1.Time{Time: c.now}}
	for _, p := range v.group.pods {
		if why := c.podObstacle(p, v); why != "" {
			return why
		}
		_, limited := c.toleratedUntil(p, unreachable)
		if !limited && p.Spec.NodeName == v.Primary && p.DeletionTimestamp == nil {
			return fmt.Sprintf("pod %s tolerates an unreachable node for ever", p.Name)
		}
	}
	return ""
}

// outage returns why the primary does not serve the volume, or "". A primary that merely starts has no outage.
func (c *cluster) outage(v *volume) string {
	report := v.Reports[v.Primary]
	switch {
	case c.nodes[v.Primary] == nil:
		return fmt.Sprintf("Node %s has left the cluster.", v.Primary)
	case !c.ready(v.Primary):
		return fmt.Sprintf("Node %s is not ready.", v.Primary)
	case v.broken():
		return fmt.Sprintf("The disk of node %s has failed.", v.Primary)
	case v.demoted() && report.Problem != "":
		return fmt.Sprintf("Node %s cannot start the volume: %s.", v.Primary, strings.TrimSuffix(report.Problem, "."))
	case v.demoted() && v.InSync && v.Declined != v.Epoch:
		return fmt.Sprintf("Node %s has stopped the volume.", v.Primary)
	}
	return ""
}

func (c *cluster) outageState(v *volume, outage string) state {
	repair := "Bring node " + v.Primary + " back"
	if c.ready(v.Primary) {
		repair = "Repair node " + v.Primary
	}
	if v.Failed { // the record bars the primary also after the repair
		repair += " and run `" + v.promoteCommand(v.Primary) + "`"
	}
	if !v.InSync || c.nodes[v.Secondary] == nil {
		report, reported := v.Reports[v.Secondary]
		incomplete := reported && !report.Complete
		if c.nodes[v.Secondary] == nil || incomplete { // promoting the secondary is no remedy
			others := "No other node has a complete copy."
			if former := slices.DeleteFunc(claims.CopiesOf(v.object), v.Has); len(former) > 0 {
				others = fmt.Sprintf("Node %s may still have an older copy, with which `%s` continues.",
					former[0], v.promoteCommand(former[0]))
			}
			return newState(claims.ReplicaWaiting, "%s %s %s, or: wherry -n %s restore pvc/%s --to last-backup",
				outage, others, repair, v.claim.Namespace, v.claim.Name)
		}
		return newState(claims.ReplicaWaiting, "%s The copy on node %s may lack the last writes. %s, or: %s",
			outage, v.Secondary, repair, v.promoteCommand(v.Secondary))
	}
	why := c.obstacle(v)
	switch {
	case v.Wanted && v.Declined == v.Epoch:
		cause := cmp.Or(v.Reports[v.Secondary].Problem, "see the log of its noded")
		why = fmt.Sprintf("node %s does not take over (%s)", v.Secondary, cause)
	case v.Wanted && c.ready(v.Secondary):
		why = ""
	case why == "" && placement.ReadyCondition(c.nodes[v.Primary]).Status == corev1.ConditionUnknown:
		if _, limited := c.lostAt(v); !limited {
			why = "a pod tolerates the unreachable node for ever"
		}
	}
	if why != "" {
		return newState(claims.ReplicaWaiting, "%s The volume cannot fail over: %s. %s, or remove that cause.", outage, why, repair)
	}
	return newState(claims.ReplicaSuspended, "%s Node %s takes over.", outage, v.Secondary)
}

func (c *cluster) unverifiedState(v *volume) state {
	awaited := slices.DeleteFunc(v.Nodes(), func(node string) bool { return !v.Awaits(node) })
	s := newState(claims.ReplicaWaiting, "The control plane was restored, and waits for an answer from %s.", strings.Join(awaited, " and "))
	report := v.Reports[v.Primary]
	acceptsWrites := c.ready(v.Primary) && report.Promoted && !report.Suspended
	if !v.Awaits(v.Primary) && acceptsWrites {
		s.reason = claims.ReplicaDegraded
	}
	if i := slices.IndexFunc(v.Nodes(), c.ready); i >= 0 {
		s.message += " If a node is gone for good: " + v.promoteCommand(v.Nodes()[i])
	}
	return s
}

// degradedState describes a volume whose primary works, and whose secondary is not in sync.
func (c *cluster) degradedState(v *volume) state {
	alone := fmt.Sprintf("Only node %s has all data", v.Primary)
	percent, running := v.resync()
	switch {
	case v.Secondary == "":
		return newState(claims.ReplicaDegraded, "%s.%s", alone, c.outlook(v))
	case c.nodes[v.Secondary] == nil:
		return newState(claims.ReplicaDegraded, "%s: node %s has left the cluster.%s", alone, v.Secondary, c.outlook(v))
	case !c.ready(v.Secondary):
		return newState(claims.ReplicaDegraded, "%s: node %s is not ready.%s", alone, v.Secondary, c.outlook(v))
	case v.Reports[v.Secondary].DiskFailed:
		return newState(claims.ReplicaDegraded, "%s: the disk of node %s has failed.%s", alone, v.Secondary, c.outlook(v))
	case running: // coarse steps, because each message is a write
		return newState(claims.ReplicaSyncing, "Node %s copies the data from node %s: %d %% are done.",
			v.Secondary, v.Primary, percent/10*10)
	case c.stalled(v) < connectTimeout:
		return newState(claims.ReplicaSyncing, "Node %s connects to node %s.%s", v.Secondary, v.Primary, v.problems())
	}
	return newState(claims.ReplicaDegraded, "%s: node %s does not synchronize.%s%s", alone, v.Secondary, v.problems(), c.outlook(v))
}

// outlook says whether a degraded volume gets another secondary. The result is empty, or begins with a space.
func (c *cluster) outlook(v *volume) string {
	if claims.Steered(v.object) {
		return ""
	}
	spare, why := c.spare(v)
	switch {
	case spare == "":
		return " No other node can take a copy: " + why + "."
	case c.secondaryGone(v):
		return " Another node gets a copy as soon as no other volume is being synchronized."
	}
	return fmt.Sprintf(" After %.0f minutes, another node gets a copy.", replaceAfter.Minutes())
}

// problems returns the problems that the two nodes report. The result is empty, or begins with a space.
func (v *volume) problems() string {
	var text strings.Builder
	for _, node := range v.Nodes() {
		if problem := v.Reports[node].Problem; problem != "" {
			fmt.Fprintf(&text, " Node %s reports: %s.", node, strings.TrimSuffix(problem, "."))
		}
	}
	return text.String()
}

func (v *volume) promoteCommand(node string) string {
	return fmt.Sprintf("wherry -n %s volume promote %s %s --accept-loss", v.claim.Namespace, v.claim.Name, node)
}
