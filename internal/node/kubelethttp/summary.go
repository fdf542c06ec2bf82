package kubelethttp

import (
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime"
)

// Summary is the resource usage of the node and its pods, in the format of the kubelet's
// /stats/summary but limited to CPU, memory and persistent volumes.
type Summary struct {
	Node NodeStats  `json:"node"`
	Pods []PodStats `json:"pods"`
}

// NodeStats is the resource usage of the machine.
type NodeStats struct {
	NodeName string `json:"nodeName"`
	CPU      CPU    `json:"cpu"`
	Memory   Memory `json:"memory"`
}

// PodStats is the resource usage of one pod.
type PodStats struct {
	PodRef     PodRef           `json:"podRef"`
	StartTime  metav1.Time      `json:"startTime"`
	CPU        CPU              `json:"cpu"`
	Memory     Memory           `json:"memory"`
	Containers []ContainerStats `json:"containers"`
	// Volumes has the claims that the pod uses.
	Volumes []VolumeStats `json:"volume,omitempty"`
}

// VolumeStats is the usage of a persistent volume. Block devices have only a capacity.
type VolumeStats struct {
	Time           metav1.Time `json:"time"`
	AvailableBytes *int64      `json:"availableBytes,omitempty"`
	CapacityBytes  int64       `json:"capacityBytes"`
	UsedBytes      *int64      `json:"usedBytes,omitempty"`
	InodesFree     *int64      `json:"inodesFree,omitempty"`
	Inodes         *int64      `json:"inodes,omitempty"`
	InodesUsed     *int64      `json:"inodesUsed,omitempty"`
	// Name is the volume's name in the pod.
	Name   string `json:"name"`
	PVCRef PVCRef `json:"pvcRef"`
}

// PVCRef identifies a claim.
type PVCRef struct {
	Name      string `json:"name"`
	Namespace string `json:"namespace"`
}

// PodRef identifies a pod.
type PodRef struct {
	Name      string `json:"name"`
	Namespace string `json:"namespace"`
	UID       string `json:"uid"`
}

// ContainerStats is the resource usage of one running container.
type ContainerStats struct {
	Name      string      `json:"name"`
	StartTime metav1.Time `json:"startTime"`
	CPU       CPU         `json:"cpu"`
	Memory    Memory      `json:"memory"`
}

// CPU is the CPU time used since the start.
type CPU struct {
	Time                 metav1.Time `json:"time"`
	UsageCoreNanoSeconds uint64      `json:"usageCoreNanoSeconds"`
}

// Memory is the memory usage in bytes.
type Memory struct {
	Time            metav1.Time `json:"time"`
	AvailableBytes  *uint64     `json:"availableBytes,omitempty"`
	UsageBytes      uint64      `json:"usageBytes"`
	WorkingSetBytes uint64      `json:"workingSetBytes"`
}

// Sandboxes lists the running pod sandboxes.
type Sandboxes interface {
	List(ctx context.Context) ([]runtime.Sandbox, error)
}

// Cgroups measures the resource usage of a cgroup.
type Cgroups interface {
	Cgroup(path string) (stats.Usage, error)
}

// Measure returns the resource usage of a node and of the pods that run on it.
func Measure(
	ctx context.Context, node string, machine func() (stats.Usage, error), cgroups Cgroups, rt Sandboxes, pods []*corev1.Pod,
) (*Summary, error) {
	all, err := machine()
	if err != nil {
		return nil, err
	}
	s := &Summary{Node: NodeStats{NodeName: node}, Pods: []PodStats{}}
	s.Node.CPU, s.Node.Memory = of(all)
	s.Node.Memory.AvailableBytes = &all.Available
	list, err := rt.List(ctx)
	if err != nil {
		return nil, err
	}
	byUID := map[string]*corev1.Pod{}
	for _, p := range pods {
		byUID[string(p.UID)] = p
	}
	for _, sb := range list {
		p := byUID[sb.ID]
		if p == nil || sb.State != runtime.SandboxReady {
			continue
		}
		one, err := measurePod(cgroups, sb, p)
		if stats.Gone(err) {
			continue // ended in the meantime
		}
		if err != nil {
			return nil, err
		}
		s.Pods = append(s.Pods, *one)
	}
	return s, nil
}

func measurePod(cgroups Cgroups, sb runtime.Sandbox, p *corev1.Pod) (*PodStats, error) {
	u, err := cgroups.Cgroup(sb.Cgroup)
	if err != nil {
		return nil, err
	}
	out := &PodStats{
		PodRef: PodRef{Name: p.Name, Namespace: p.Namespace, UID: sb.ID}, StartTime: metav1.Time{Time: sb.StartedAt},
		Containers: []ContainerStats{},
	}
	out.CPU, out.Memory = of(u)
	for _, c := range sb.Containers {
		if c.State != runtime.Running {
			continue
		}
		u, err := cgroups.Cgroup(c.Cgroup)
		if stats.Gone(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		one := ContainerStats{Name: c.Name, StartTime: metav1.Time{Time: c.StartedAt}}
		one.CPU, one.Memory = of(u)
		out.Containers = append(out.Containers, one)
	}
	slices.SortFunc(out.Containers, func(a, b ContainerStats) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

func of(u stats.Usage) (CPU, Memory) {
	at := metav1.Time{Time: u.Time}
	return CPU{Time: at, UsageCoreNanoSeconds: u.CPU}, Memory{Time: at, UsageBytes: u.Memory, WorkingSetBytes: u.WorkingSet}
}
