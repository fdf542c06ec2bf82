package bugreport

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/report"
)

// harmlessProblem lists the problems whose cause quotes no probe, driver, webhook, registry or other server.
var harmlessProblem = listed(`MemberLost, MemberDiskFull, MemberDiskSlow, MemberConfigInvalid, TwoMembers, NoMajority, NoLeader
	UpgradeUnfinished, NodeLost, NodeNotReady, NoNodes, NodeCordoned, DiskPressure, MemoryPressure, PIDPressure, DiskUnwritable
	VolumeDirMissing, VolumeDirFull, ClockSkew, CrashLoop, OutOfMemory, MissingConfig, Unschedulable
	WaitingForService, RolledBack, ScaledToZero, NoEndpoints, ClaimArriving, NoBackups, StuckTerminating
	NoFailover, DiskNotMounted, MissingData, MachineUnlisted`)

// formatStatus returns the status without remedies, and without the lines of logs that `wherry status` fetches.
func formatStatus(status *wherryv1.GetStatusResponse) string {
	var out strings.Builder
	fmt.Fprintf(&out, "%s\n", report.Count(status.GetProblemCount(), "problem"))
	for _, p := range status.GetProblems() {
		severity := strings.ToUpper(report.Severity(p.GetSeverity()))
		if p.GetSilenced() {
			severity = "SILENCED"
		}
		since := cmp.Or(prototime.Text(p.GetStartTime()), "unknown")
		fmt.Fprintf(&out, "\n%s %s: %s, since %s\n", severity, report.Name(p.GetObject()), p.GetReason(), since)
		fmt.Fprintf(&out, "  %s\n", singleLine(filter(p.GetCause(), harmlessProblem(p.GetReason()))))
		if affected := report.Affected(p); affected != "" {
			fmt.Fprintf(&out, "  Affects %s.\n", affected)
		}
	}
	fmt.Fprintln(&out)
	for _, m := range status.GetMembers() {
		fmt.Fprintf(&out, "Member %s at %s: answers=%t leader=%t\n", m.GetName(), m.GetAddress(), m.GetReachable(), m.GetLeader())
	}
	if status.GetHasLeader() {
		fmt.Fprintf(&out, "Nodes  %d of %d ready\n", status.GetNodes().GetReady(), status.GetNodes().GetTotal())
		fmt.Fprintf(&out, "Pods   %d of %d ready\n", status.GetPods().GetReady(), status.GetPods().GetTotal())
		fmt.Fprintf(&out, "Claims %d of %d bound\n", status.GetClaims().GetReady(), status.GetClaims().GetTotal())
		fmt.Fprintf(&out, "Backup %s\n", report.LastBackup(status))
	}
	return out.String()
}

// nodeRow is what the report shows of a Node.
type nodeRow struct {
	name  string
	ready bool
	cells []string
}

func newNodeRow(n *corev1.Node) nodeRow {
	row := nodeRow{name: n.Name}
	var conditions []string
	for _, c := range n.Status.Conditions {
		if c.Type == corev1.NodeReady {
			row.ready = c.Status == corev1.ConditionTrue
		}
		if c.Type == corev1.NodeReady || c.Status == corev1.ConditionTrue {
			conditions = append(conditions, string(c.Type)+"="+string(c.Status))
		}
	}
	info := n.Status.NodeInfo
	row.cells = []string{n.Name, info.KubeletVersion, info.Architecture, info.KernelVersion, info.OSImage, strings.Join(conditions, ",")}
	return row
}

// ownSource lists the components of Wherry that record Events. Other programs may use the same reasons.
var ownSource = listed(`kubelet, controld, default-scheduler, node-controller, deployment-controller, replicaset-controller
	replication-controller, statefulset-controller, daemonset-controller, job-controller, cronjob-controller, service-controller
	persistentvolume-controller, attachdetach-controller, config-rollout-controller`)

// harmlessEvent lists the reasons whose messages consist of fixed text, names and numbers. Pulled is not among them:
// if a former image is used, it quotes the registry's answer.
var harmlessEvent = listed(`Scheduled, Preempted, Created, Started, Killing, BackOff, SandboxChanged, OOMKilled, Evicted
	ErrImageNeverPull, DeadlineExceeded, EvictionThresholdMet, ReclaimFailed, NodeNotReady, TaintManagerEviction, DiskFull
	DiskSlow, DiskWell, MemberRebuilt, APIAddressFailed, ScalingReplicaSet, SuccessfulCreate, SuccessfulDelete, SuccessfulUpdate
	Completed, SawCompletedJob, BackoffLimitExceeded, MissSchedule, JobAlreadyActive, ConfigChanged, EnsuredLoadBalancer
	UpdatedLoadBalancer, ProvisioningSucceeded, WaitForFirstConsumer, SuccessfulAttachVolume, VolumeDataRemoved
	VolumeDataRetained, VolumeDataTrashed`)

// eventRow is what the report shows of an Event.
type eventRow struct {
	last  time.Time
	cells []string
}

func newEventRow(e *corev1.Event) eventRow {
	last := cmp.Or(e.LastTimestamp.Time, e.EventTime.Time, e.CreationTimestamp.Time)
	count := max(e.Count, 1)
	if e.Series != nil {
		last = e.Series.LastObservedTime.Time
		count = e.Series.Count
	}
	source := cmp.Or(e.Source.Component, e.ReportingController)
	about := e.InvolvedObject
	return eventRow{last: last, cells: []string{
		last.UTC().Format(time.RFC3339), strconv.Itoa(int(count)), filterName(e.Type), filterName(e.Reason), filterName(source),
		filterName(about.Kind) + " " + filterName(strings.TrimPrefix(about.Namespace+"/"+about.Name, "/")),
		filter(e.Message, ownSource(source) && harmlessEvent(e.Reason)),
	}}
}

// table aligns rows below a header.
func table(header string, rows [][]string) (string, error) {
	var out strings.Builder
	w := tabwriter.NewWriter(&out, 0, 8, 2, ' ', 0)
	fmt.Fprintln(w, strings.ReplaceAll(header, " ", "\t"))
	for _, row := range rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = printable(singleLine(cell))
		}
		fmt.Fprintln(w, strings.Join(cells, "\t"))
	}
	err := w.Flush()
	return out.String(), err
}
