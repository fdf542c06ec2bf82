package node

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/node/stats"
)

// The limits below which a node is under pressure. They match the kubelet's defaults.
const (
	minFreeMemory = 100 << 20
	minFreeInodes = 5  // per cent
	minFreePIDs   = 10 // per cent
	// pressureHold is how long a condition stays true after the pressure has ended.
	pressureHold = 5 * time.Minute
)

// MinFreeDisk is the percentage of free disk space below which a node is under disk pressure.
const MinFreeDisk = 10

// measured holds the free resources of the node.
type measured struct {
	memory             uint64 // bytes
	disk, inodes, pids int    // per cent
	memoryErr, diskErr error
	pidsErr            error
}

// measure reads the free resources of the machine and of the file system of dir.
func measure(dir string) measured {
	var m measured
	var usage stats.Usage
	if usage, m.memoryErr = stats.Machine(); m.memoryErr == nil {
		m.memory = usage.Available
	}
	var st unix.Statfs_t
	if m.diskErr = unix.Statfs(dir, &st); m.diskErr == nil {
		m.disk, m.inodes = percent(st.Bavail, st.Blocks), percent(st.Ffree, st.Files)
	}
	m.pids, m.pidsErr = freePIDs()
	return m
}

// percent returns part as a percentage of total, or 100 for a file system that reports no total.
func percent(part, total uint64) int {
	if total == 0 {
		return 100
	}
	return int(part * 100 / total) //nolint:gosec // at most 100
}

// freePIDs returns the percentage of free process IDs. /proc/loadavg counts threads, see proc(5).
func freePIDs() (int, error) {
	load, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return 0, err
	}
	limit, err := strconv.ParseUint(line("/proc/sys/kernel/pid_max"), 10, 64)
	if err != nil || limit == 0 {
		return 0, fmt.Errorf("read pid_max: %w", err)
	}
	fields := strings.Fields(string(load))
	if len(fields) < 4 {
		return 0, fmt.Errorf("/proc/loadavg is %q", load)
	}
	_, all, _ := strings.Cut(fields[3], "/")
	threads, err := strconv.ParseUint(all, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("/proc/loadavg: %w", err)
	}
	return 100 - percent(min(threads, limit), limit), nil
}

// pressures derives the node's conditions. It records in lastSeen when each pressure was last seen.
func pressures(m measured, lastSeen map[corev1.NodeConditionType]time.Time, now time.Time) []corev1.NodeCondition {
	condition := func(t corev1.NodeConditionType, low bool, err error, bad, good, badText, goodText string) corev1.NodeCondition {
		switch {
		case err != nil:
			return corev1.NodeCondition{Type: t, Status: corev1.ConditionUnknown, Reason: "NodeStatusUnknown", Message: err.Error()}
		case low:
			lastSeen[t] = now
		}
		if last, ok := lastSeen[t]; ok && now.Sub(last) < pressureHold {
			return corev1.NodeCondition{Type: t, Status: corev1.ConditionTrue, Reason: bad, Message: badText}
		}
		return corev1.NodeCondition{Type: t, Status: corev1.ConditionFalse, Reason: good, Message: goodText}
	}
	return []corev1.NodeCondition{
		condition(corev1.NodeMemoryPressure, m.memory < minFreeMemory, m.memoryErr,
			"KubeletHasInsufficientMemory", "KubeletHasSufficientMemory",
			"kubelet has insufficient memory available", "kubelet has sufficient memory available"),
		condition(corev1.NodeDiskPressure, m.disk < MinFreeDisk || m.inodes < minFreeInodes, m.diskErr,
			"KubeletHasDiskPressure", "KubeletHasNoDiskPressure", "kubelet has disk pressure", "kubelet has no disk pressure"),
		condition(corev1.NodePIDPressure, m.pids < minFreePIDs, m.pidsErr, "KubeletHasInsufficientPID", "KubeletHasSufficientPID",
			"kubelet has insufficient PID available", "kubelet has sufficient PID available"),
	}
}
