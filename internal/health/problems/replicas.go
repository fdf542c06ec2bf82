package problems

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// replicatedClaim is a claim whose volume is replicated. The controller's condition says what state the claim is in, and the
// record decides about the remedy.
type replicatedClaim struct {
	claims.Replication
	search      *search
	key, volume api.Key
	condition   *corev1.PersistentVolumeClaimCondition
	// former has the nodes whose replicas have been replaced, and are not in the trash yet.
	former []string
}

// replicaFinding returns why a replicated claim does not work or cannot fail over, or nil.
func replicaFinding(s *search, key api.Key, c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) *Finding {
	r, replicated := claims.ReplicationOf(v)
	condition := claims.ReplicatedConditionOf(c)
	if !replicated || condition == nil || slices.Contains(s.recovery.Volumes, v.Name) {
		return nil
	}
	claim := replicatedClaim{Replication: r, search: s, key: key, volume: volumeKey(v.Name), condition: condition}
	claim.former = claims.FormerCopies(v)
	recordSound := !r.Failed && r.Unverified == 0
	if claims.Arriving(v) != "" && claim.available(r.Primary) && recordSound {
		return nil // a transfer stops and resynchronizes the replicas on purpose
	}
	switch condition.Reason {
	case claims.ReplicaWaiting:
		return claim.waiting()
	case claims.ReplicaSuspended:
		return claim.suspended()
	case claims.ReplicaDegraded, claims.ReplicaSyncing:
		return claim.degraded()
	case claims.ReplicaPinned:
		return claim.pinned()
	}
	return nil
}

func (c replicatedClaim) finding(reason, cause string) *Finding {
	since := c.condition.LastTransitionTime.Time
	return &Finding{Key: c.key, Reason: reason, Since: since, Cause: cause, Quiet: c.search.recent(since, moment)}
}

// quote adds the condition's message, which names nodes, to the cause.
func (c replicatedClaim) quote(f *Finding) {
	f.refine(f.Cause+". "+c.condition.Message, c.volume)
}

// down returns why a node or its disk for volumes is not available, or nil.
func (c replicatedClaim) down(node string) *Finding {
	return c.search.find(nodeKey(node), aspectWorking, aspectVolumes)
}

func (c replicatedClaim) available(node string) bool {
	return c.search.exists(nodeKey(node)) && c.down(node) == nil
}

// promotable reports whether `wherry volume promote` accepts the replica on a node.
func (c replicatedClaim) promotable(node string) bool {
	return c.available(node) && c.HasCompleteCopy(node)
}

func (c replicatedClaim) promote(node string) *remedy.Remedy {
	return remedy.Wherry(c.key.Namespace, "volume promote %s %s --accept-loss", remedy.Name(c.key.Name), remedy.Machine(node))
}

// waiting reports a claim that no node may serve. It is a problem beside the lost node, because its remedy differs.
func (c replicatedClaim) waiting() *Finding {
	f := c.finding("ClaimWaiting", "no node may use its data")
	f.Critical = true
	outage, repair := c.outage()
	switch {
	case c.Unverified != 0:
		c.explainUnverified(f)
	case c.InSync && c.search.exists(nodeKey(c.Secondary)):
		c.quote(f)
		f.suggest("Remove that cause, and follow the failover", remedy.Wherry(c.key.Namespace, "volume list"))
		if c.down(c.Primary) != nil {
			f.blame(c.down(c.Secondary))
		}
	case c.promotable(c.Secondary):
		f.refine(fmt.Sprintf("%s. The copy on node %s may lack the last writes", outage, c.Secondary), c.volume)
		f.suggest(repair+". Otherwise make sure that node "+c.Primary+" no longer serves the claim, and give up the last writes",
			c.promote(c.Secondary))
	default:
		c.explainRestore(f, outage, repair)
	}
	return f
}

// explainRestore describes a claim whose secondary cannot be promoted. A restore ends the other replicas, so the advice names them.
func (c replicatedClaim) explainRestore(f *Finding, outage, repair string) {
	advice := []string{repair}
	if c.down(c.Secondary) != nil {
		advice = append(advice, "Node "+c.Secondary+" may have a copy that is newer than any backup: bring that node back")
	}
	if i := slices.IndexFunc(c.former, c.available); i >= 0 {
		f.refine(fmt.Sprintf("%s. Node %s may still have an older copy", outage, c.former[i]), c.volume)
		advice = append(advice, "The older copy may be newer than any backup: "+c.promote(c.former[i]).Inline()+" continues with that copy")
	} else {
		f.refine(outage+", and no available node has a complete copy", c.volume)
		f.blame(c.down(c.Primary))
	}
	f.suggest(strings.Join(advice, ". ")+". Otherwise restore the data", restoreBackup(c.search, c.key))
}

// outage says why the primary does not serve the claim, and how that can end without loss.
func (c replicatedClaim) outage() (cause, repair string) {
	report := c.Reports[c.Primary]
	// If the node reports a problem too, the primary starts by itself after the repair.
	onlyDiskFailed := report.DiskFailed && report.Problem == ""
	switch {
	case !c.search.exists(nodeKey(c.Primary)):
		return "node " + c.Primary + " has left the cluster", "Join that machine again"
	case c.Failed || onlyDiskFailed:
		return "the disk of node " + c.Primary + " has failed",
			"If that disk works again and was not restored from a backup, its copy may be the newer: " +
				c.promote(c.Primary).Inline() + " continues with that copy"
	case c.down(c.Primary) != nil:
		return "node " + c.Primary + " is not available", "Bring node " + c.Primary + " back"
	}
	return "node " + c.Primary + " cannot start it: " + strings.TrimSuffix(report.Problem, "."), "Repair node " + c.Primary
}

// explainUnverified describes a claim whose record waits for its nodes after a restore, recovery or takeover.
func (c replicatedClaim) explainUnverified(f *Finding) {
	nodes := c.Nodes()
	awaited := slices.DeleteFunc(c.Nodes(), func(node string) bool { return !c.Awaits(node) })
	cause := "the control plane may have lost its last changes, and cannot tell which copy is the newer without node " +
		strings.Join(awaited, " and node ")
	for _, node := range awaited {
		if problem := c.Reports[node].Problem; problem != "" && c.available(node) {
			cause += ". Node " + node + " reports: " + strings.TrimSuffix(problem, ".")
		}
	}
	f.refine(cause, c.volume)
	f.suggest("Bring the missing nodes back, and follow the claim", remedy.Wherry(c.key.Namespace, "volume list"))
	if i := slices.IndexFunc(nodes, c.promotable); i >= 0 {
		f.suggest("If a node is lost for good, make sure that it is off, and give up the writes that only that node may have",
			c.promote(nodes[i]))
		return
	}
	f.blame(c.down(c.Primary))
}

func (c replicatedClaim) suspended() *Finding {
	f := c.finding("ClaimSuspended", "its writes wait")
	f.Critical = true
	c.quote(f)
	f.suggest("That should end within a minute. Read the primary's log", remedy.On(c.Primary, readNodedLog))
	f.blame(cmp.Or(c.down(c.Primary), c.down(c.Secondary)))
	return f
}

func (c replicatedClaim) degraded() *Finding {
	f := c.finding("ClaimDegraded", "it has only one usable copy, and cannot fail over")
	f.Aspect = aspectReplica
	if c.Unverified != 0 {
		c.explainUnverified(f)
		return f
	}
	c.quote(f)
	switch {
	case c.condition.Reason == claims.ReplicaSyncing:
		f.suggest("Wait for the end", remedy.Wherry(c.key.Namespace, "volume list"))
		f.Quiet = c.search.recent(f.Since, patience)
		f.Routine = true
	case !c.search.exists(nodeKey(c.Secondary)):
		f.suggest(secondNodeRemedy(c.search, c.key))
	default:
		f.suggest("Remove that cause, or read the secondary's log", remedy.On(c.Secondary, readNodedLog))
		f.blame(c.down(c.Secondary))
	}
	return f
}

// pinned reports a claim that is in sync, but whose pods could not continue on the secondary. A short-lived pod is no problem.
func (c replicatedClaim) pinned() *Finding {
	f := c.finding("ClaimPinned", "its pods would not continue on another node")
	f.Aspect = aspectReplica
	f.Quiet = c.search.recent(f.Since, patience)
	f.Routine = true
	c.quote(f)
	f.suggest("Its pods need a controller, no local claim (`wherry volume replicate` converts a claim), and rules that allow both nodes. "+
		"Change the pods, which are listed under Used By", describeObject(c.key))
	return f
}

// secondNodeRemedy says how a claim can get two nodes for its replicas.
func secondNodeRemedy(s *search, claim api.Key) (advice string, command *remedy.Remedy) {
	if len(s.allNodes) < 2 {
		return "Join a second node", joinNode()
	}
	return "Two nodes that its pods may use need room for it, and `wherry doctor` there must find DRBD. The claim says what is missing",
		describeObject(claim)
}

// checkFailover reports replicated claims in a cluster whose control plane cannot lose a member.
func checkFailover(s *search) {
	voters := 0
	standby := false
	for _, m := range s.Members {
		if m.Voter {
			voters++
		}
		standby = standby || m.Standby
	}
	if voters == 0 || voters >= 3 || !hasReplicatedClaim(s) {
		return
	}
	f := s.add(&Finding{
		Key:     clusterKey,
		Aspect:  aspectFailover,
		Reason:  "NoFailover",
		Cause:   "it has replicated claims, but fewer than three voting members, so they freeze while a voter with a copy is lost",
		Advice:  "Join members until there are three; a small device with `--control-only --lead last` suffices",
		Remedy:  joinMember(),
		Parent:  s.find(clusterKey, aspectMembers),
		Routine: true,
	})
	if standby {
		f.Advice = "With only two machines, `wherry cluster takeover` continues by hand, and you can silence this problem. " + f.Advice
	}
}

func hasReplicatedClaim(s *search) bool {
	for _, c := range each[*corev1.PersistentVolumeClaim](s, volumeClaims, "") {
		if v := localVolume(s, c); v != nil && claims.Replicated(v) {
			return true
		}
	}
	return false
}
