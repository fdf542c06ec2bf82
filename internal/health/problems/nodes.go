package problems

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/cluster/outofservice"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

const (
	listLargeDirectories = "sudo du -xh -t 1G /var"
	readNodedLog         = "journalctl -u noded -e"
)

// checkNodes counts the nodes, and reports those that are down or short of something.
func checkNodes(s *search) {
	for _, n := range s.allNodes {
		_, connected := s.Nodes[n.Name]
		awaited := !connected && slices.Contains(s.recovery.Awaited, n.Name)
		ready := placement.NodeReady(n)
		s.count(nodes, "", ready && !awaited)
		switch {
		case awaited:
			s.add(awaitedNode(n))
		case outofservice.Has(n.Spec.Taints):
			s.add(revokedNode(n))
		case !ready:
			s.add(downNode(s, n))
		default:
			checkNodeConditions(s, n)
		}
	}
}

// removeNode returns the command that removes a node, as a part of an advice.
func removeNode(n *corev1.Node) string {
	return remedy.Local("wherry cluster nodes remove %s", remedy.Machine(n.Name)).Inline()
}

// switchOn returns the advice for a machine that does not answer. The harmless step comes first, because a removal is final.
func switchOn(removal string) string {
	return "Switch the machine on, or run " + removal + " if it is lost for good. If it is on, start its daemon"
}

func awaitedNode(n *corev1.Node) *Finding {
	return &Finding{
		Key:    nodeKey(n.Name),
		Reason: reasonNodeLost,
		Cause:  "it has not returned since the cluster was restored",
		Advice: "To do without it, run " + removeNode(n) + ". " +
			"Otherwise join a machine in its place",
		Remedy:   joinNode(),
		Critical: true,
	}
}

// revokedNode reports the node of a former voter.
func revokedNode(n *corev1.Node) *Finding {
	return &Finding{
		Key:    nodeKey(n.Name),
		Reason: reasonNodeLost,
		Since:  readyChanged(n),
		Cause:  "it is out of service since the standby took over from its machine",
		Advice: "If it is lost for good, run " + removeNode(n) + ". Otherwise run " +
			"`systemctl stop controld noded; controld leave; noded leave` there, and join it as the new standby",
		Remedy: remedy.Local("wherry cluster token create --role control --standby --replace %s --print-join-command",
			remedy.Machine(n.Name)),
		Critical: true,
	}
}

func downNode(s *search, n *corev1.Node) *Finding {
	ready := placement.ReadyCondition(n)
	since := readyChanged(n)
	if ready.Status == corev1.ConditionFalse {
		return &Finding{
			Key:      nodeKey(n.Name),
			Reason:   "NodeNotReady",
			Since:    since,
			Cause:    "it is not ready: " + nodeWords(ready),
			Advice:   "Read its log",
			Remedy:   remedy.On(n.Name, readNodedLog),
			Critical: true,
			Quiet:    s.recent(since, moment),
		}
	}
	return &Finding{
		Key:      nodeKey(n.Name),
		Reason:   reasonNodeLost,
		Since:    since,
		Cause:    "it does not answer: the machine is off or cut off, or noded has stopped",
		Advice:   switchOn(removeNode(n)),
		Remedy:   remedy.On(n.Name, "sudo systemctl restart noded"),
		Critical: true,
	}
}

// readyChanged returns when the condition Ready of a node last changed, or when the node was created if it has never reported.
func readyChanged(n *corev1.Node) time.Time {
	if ready := placement.ReadyCondition(n); ready.Type != "" {
		return ready.LastTransitionTime.Time
	}
	return n.CreationTimestamp.Time
}

func checkNodeConditions(s *search, n *corev1.Node) {
	for _, c := range n.Status.Conditions {
		if f := conditionFinding(n.Name, c); f != nil {
			f.blame(s.find(f.Key, f.Aspect)) // two conditions about one disk are one problem
			s.add(f)
		}
	}
	if f := s.find(nodeKey(n.Name), aspectFault); f != nil { // noded also logs the consequences of these two
		f.blame(unwritableDisk(s, f.Key))
		f.blame(s.find(f.Key, aspectNetwork))
	}
}

// pressureHold begins the advice for the conditions that outlast their cause.
const pressureHold = "The node reports this until five minutes (pressure-hold) after the shortage. "

// nodeWords returns a condition's message without backticks, because a node's words must not look like Wherry's remedy.
func nodeWords(c corev1.NodeCondition) string { return strings.ReplaceAll(c.Message, "`", `"`) }

// conditionFinding returns nil unless a condition of a node means trouble.
func conditionFinding(node string, c corev1.NodeCondition) *Finding {
	f := &Finding{Key: nodeKey(node), Reason: string(c.Type), Since: c.LastTransitionTime.Time}
	switch {
	case c.Status != corev1.ConditionTrue:
		return nil
	case c.Type == assignment.DiskUnwritable:
		f.Aspect = aspectDisk
		f.Cause = "it cannot write to its disk: " + nodeWords(c)
		f.Advice = "Free some space if the disk is full, or reboot if it has errors"
		f.Remedy = remedy.On(node, "sudo dmesg --level=err").Then(remedy.On(node, "df -h")) // df fails if a disk does
		f.Critical = true
	case c.Type == corev1.NodeDiskPressure:
		f.Aspect = aspectDisk
		f.Cause = "its disk is nearly full, so it gets no new pods: " + nodeWords(c)
		f.Advice = pressureHold + "Find out what fills it"
		f.Remedy = remedy.On(node, listLargeDirectories)
	case c.Type == assignment.VolumeDirProblem && c.Reason == assignment.VolumeDirMissing:
		f.Aspect = aspectVolumes
		f.Reason = c.Reason
		f.Cause = "the disk with the data of its claims is not mounted"
		f.Advice = "Mount it"
		f.Remedy = remedy.On(node, "sudo mount -a")
		f.Critical = true
	case c.Type == assignment.VolumeDirProblem && c.Reason == assignment.VolumeDirFull:
		f.Aspect = aspectSpace
		f.Reason = c.Reason
		f.Cause = "its claims cannot grow, and it gets no new claims: " + nodeWords(c)
		f.Advice = "Remove other files from that disk, or move or delete one of these claims"
		f.Remedy = remedy.Local("wherry volume list -A")
	case c.Type == corev1.NodeMemoryPressure:
		f.Aspect = aspectMemory
		f.Cause = "it is short of memory, and may evict pods: " + nodeWords(c)
		f.Advice = pressureHold + "Limit or move the largest pods"
		f.Remedy = remedy.Local("wherry top pods -A --sort-by=memory")
	case c.Type == corev1.NodePIDPressure:
		f.Aspect = aspectProcesses
		f.Cause = "it is short of process IDs: " + nodeWords(c)
		f.Advice = pressureHold + "Find the pod with the most processes"
		f.Remedy = remedy.On(node, "systemd-cgtop -t -n 1")
	case c.Type == assignment.NodeFault:
		f.Aspect = aspectFault
		f.Cause = "its noded reports: " + nodeWords(c)
		f.Advice = "See all faults of that machine, and their remedies"
		f.Remedy = remedy.On(node, "sudo wherry doctor")
	case c.Type == corev1.NodeNetworkUnavailable, c.Reason == "AssignmentStale":
		f.Aspect = aspectNetwork
		f.Reason = "NodeNotReady"
		f.Cause = "it cannot apply changes: " + nodeWords(c)
		f.Advice = "Read its log"
		f.Remedy = remedy.On(node, readNodedLog)
		f.Critical = true
	default:
		return nil
	}
	return f
}

// unwritableDisk returns the finding of a node that cannot write to its disk, or nil.
func unwritableDisk(s *search, node api.Key) *Finding {
	if f := s.find(node, aspectDisk); f != nil && f.Critical {
		return f
	}
	return nil
}
