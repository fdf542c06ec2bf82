// Package eviction keeps memory, disk space, inodes and process IDs free on a node. When one of them runs low, it collects
// garbage, sets the node's pressure condition, and then evicts pods and purges deleted volumes, one step at a time. A pure
// function, plan, chooses each step.
//
// While nothing is low, it only reads a few counters of the kernel; it measures pods only under pressure.
package eviction

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/endedlogs"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// The thresholds below which a node is under pressure. The first three are the kubelet's.
const (
	MinFreeMemory = 100 << 20 // bytes
	MinFreeDisk   = 10        // per cent
	minFreeInodes = 5         // per cent
	minFreePIDs   = 10        // per cent
	// ClaimMargin is how far claims must stay from MinFreeDisk, in per cent of the disk.
	ClaimMargin = 5
)

// checkEvery is how often the signals are read.
const checkEvery = 10 * time.Second

// Options say what to watch.
type Options struct {
	// Hold is how long a condition stays true after the pressure has ended.
	Hold time.Duration
	// ImageMaxAge is how long a pulled image may be unused; 0 means for ever.
	ImageMaxAge time.Duration
	Dirs        Dirs
	// Meter reads the cgroups. PodsCgroup contains all pods, and PodsMemory is its limit in bytes.
	Meter      *stats.Meter
	PodsCgroup string
	PodsMemory int64
}

// Dirs are the node's directories. Each may be on a file system of its own.
type Dirs struct {
	// Containers has the writable layers, and EmptyDirs has each emptyDir at POD-UID/NAME.
	Containers, EmptyDirs string
	Images, Logs, Volumes string
	// Pods has the directories of the pods' workers.
	Pods string
}

// Eviction says why a pod is evicted.
type Eviction struct {
	Message string
	// Signal is the kubelet's name of what the node lacks. It is empty if the pod has exceeded a limit of its own.
	Signal string
	// FreesDisk means that the pod loses the writable layers that its successor would inherit.
	FreesDisk bool
}

// Runtime lists the pods' sandboxes.
type Runtime interface {
	List(ctx context.Context) ([]runtime.Sandbox, error)
}

// Node is the node on which a Monitor acts.
type Node struct {
	Runtime Runtime
	Images  *images.Store
	Local   *local.Driver
	Disks   *stats.Disks
	// EndedLogs has the logs of deleted pods, in Dirs.Logs. It may be nil.
	EndedLogs *endedlogs.Store
	// Instances has the writable layers of Compose services. It may be nil.
	Instances *instances.Store
	// Pods returns the node's pods with their newest status.
	Pods func() []*corev1.Pod
	// Evict makes a pod fail. The channel is closed when the pod's containers and emptyDirs are gone.
	Evict func(pod *corev1.Pod, e Eviction) <-chan struct{}
	// Event records an Event of the Node, and Changed is called when the conditions have changed.
	Event   func(eventType, reason, message string)
	Changed func()
	Log     *slog.Logger
}

// Monitor watches the resources of a node. A nil Monitor reports no pressure.
type Monitor struct {
	o                  Options
	node               Node
	memory, disk, pids *watch
	podsMemory         atomic.Int64 // see SetAside
}

// New returns a Monitor that has read the signals once, but does not act yet.
func New(o Options, node Node) *Monitor {
	m := &Monitor{o: o, node: node}
	m.podsMemory.Store(o.PodsMemory)
	m.memory = newWatch(o.Hold, node, m.memoryGauges)
	m.disk = newWatch(o.Hold, node, m.diskGauges)
	m.pids = newWatch(o.Hold, node, m.pidGauges)
	return m
}

// Run acts until ctx ends. Each resource has its own goroutine, since measuring the pods' files can take minutes.
func (m *Monitor) Run(ctx context.Context) {
	var group sync.WaitGroup
	defer group.Wait()
	every := func(d time.Duration, do func(context.Context)) {
		group.Go(func() {
			for tick := time.Tick(d); wake.Wait(ctx, nil, tick); {
				do(ctx)
			}
		})
	}
	every(checkEvery, m.memory.check)
	every(checkEvery, m.disk.check)
	every(checkEvery, func(ctx context.Context) {
		m.enforcePIDLimits(ctx)
		m.pids.check(ctx)
	})
	every(expireEvery, m.expireImages)
}

// Conditions returns MemoryPressure, DiskPressure and PIDPressure, without their times.
func (m *Monitor) Conditions() []corev1.NodeCondition {
	var memory, disk, pids state
	if m != nil {
		memory = m.memory.current()
		disk = m.disk.current()
		pids = m.pids.current()
	}
	return []corev1.NodeCondition{
		memory.condition(corev1.NodeMemoryPressure, "KubeletHasInsufficientMemory", "KubeletHasSufficientMemory",
			"kubelet has insufficient memory available", "kubelet has sufficient memory available"),
		disk.condition(corev1.NodeDiskPressure, "KubeletHasDiskPressure", "KubeletHasNoDiskPressure",
			"kubelet has disk pressure", "kubelet has no disk pressure"),
		pids.condition(corev1.NodePIDPressure, "KubeletHasInsufficientPID", "KubeletHasSufficientPID",
			"kubelet has insufficient PID available", "kubelet has sufficient PID available"),
	}
}

// VolumeDirFull reports whether the volumes have a file system of their own that is short of space.
func (m *Monitor) VolumeDirFull() bool {
	return m != nil && m.disk.current().lowWithoutPressure
}

// state is the content of a condition.
type state struct {
	pressure bool
	// lowWithoutPressure means that a resource is low that pods do not need.
	lowWithoutPressure bool
	// obstacle says why the node cannot end the pressure by itself.
	obstacle string
	// failure says why a signal cannot be read.
	failure string
}

func (s state) condition(t corev1.NodeConditionType, bad, good, badText, goodText string) corev1.NodeCondition {
	switch {
	case s.pressure && s.obstacle != "":
		return corev1.NodeCondition{Type: t, Status: corev1.ConditionTrue, Reason: bad, Message: badText + ": " + s.obstacle}
	case s.pressure:
		return corev1.NodeCondition{Type: t, Status: corev1.ConditionTrue, Reason: bad, Message: badText}
	case s.failure != "":
		return corev1.NodeCondition{Type: t, Status: corev1.ConditionUnknown, Reason: "NodeStatusUnknown", Message: s.failure}
	}
	return corev1.NodeCondition{Type: t, Status: corev1.ConditionFalse, Reason: good, Message: goodText}
}
