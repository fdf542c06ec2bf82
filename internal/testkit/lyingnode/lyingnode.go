// Package lyingnode has what root on a node might report, for the tests of the code that reads a node's reports. Admission
// accepts all of it. docs/internals/promises.md lists the readers.
package lyingnode

import (
	"fmt"
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Text is in every field that takes free text.
const Text = `<script>$(lie)</script>"'`

// dataOfOthers are unclaimed data in the names of claims that the node has never had.
const dataOfOthers = `{"volume":"lie-a","namespace":"shop","claim":"data","deleted":"9999-01-01T00:00:00Z"},` +
	`{"volume":"lie-b","namespace":"shop","claim":"data","retained":true},` +
	`{"volume":"lie-c","namespace":"shop","claim":"gone","retained":true}`

// Lie is one way to fill the fields.
type Lie struct {
	Name   string
	number int64
	time   metav1.Time
	text   string
	// poses means that the node copies the victim's reports.
	poses bool
}

// All returns the lies.
func All() []Lie {
	future := metav1.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)
	return []Lie{
		{Name: "huge", number: math.MaxInt64, time: future, text: Text},
		{Name: "negative", number: math.MinInt64, time: metav1.Unix(1, 0), text: "-" + Text},
		{Name: "empty"},
		{Name: "posing", number: 1, time: future, text: Text, poses: true},
	}
}

// Node returns a copy of the liar with another status, and with the annotations that belong to a status.
func (l Lie) Node(liar, victim *corev1.Node) *corev1.Node {
	n := liar.DeepCopy()
	amount := *resource.NewQuantity(max(l.number, 0), resource.DecimalSI)
	room := corev1.ResourceList{corev1.ResourceCPU: amount, corev1.ResourceMemory: amount, corev1.ResourcePods: amount}
	n.Annotations = labels.Merge(n.Annotations, labels.Set{
		assignment.PortsInUse:   "53/UDP,80/TCP,443/TCP,0/TCP,99999/TCP",
		assignment.MACAddresses: "ff:ff:ff:ff:ff:ff,:,0",
		claims.LocalCapacity:    fmt.Sprint(l.number),
		claims.SnapshotCount:    fmt.Sprint(l.number),
		claims.NoTrash:          l.text,
		claims.ReplicaKey:       victim.Annotations[claims.ReplicaKey],
		claims.ReplicaSupport:   l.text,
		claims.UnclaimedAnnotation: fmt.Sprintf(
			`{"held":{"default":%d,"shop":%[1]d},"data":[{"volume":%q,"bytes":%[1]d,"held":%[1]d},%[3]s]}`,
			l.number, l.text, dataOfOthers),
	})
	s := &n.Status
	s.Capacity = room
	s.Allocatable = room
	s.Conditions = []corev1.NodeCondition{
		{Type: corev1.NodeReady, Status: corev1.ConditionTrue, Message: l.text, LastHeartbeatTime: l.time, LastTransitionTime: l.time},
	}
	s.DaemonEndpoints.KubeletEndpoint.Port = 22
	s.NodeInfo = corev1.NodeSystemInfo{MachineID: l.text, BootID: l.text, OSImage: l.text, KubeletVersion: l.text, Architecture: l.text}
	s.Images = []corev1.ContainerImage{{SizeBytes: l.number}, {Names: []string{l.text, "web:1"}, SizeBytes: l.number}}
	s.VolumesInUse = append(slices.Clone(victim.Status.VolumesInUse), corev1.UniqueVolumeName(l.text))
	s.DeclaredFeatures = []string{"Lie"}
	s.RuntimeHandlers = []corev1.NodeRuntimeHandler{{}}
	s.Features = &corev1.NodeFeatures{}
	s.Addresses = nil
	if l.poses {
		s.NodeInfo = victim.Status.NodeInfo
		s.Addresses = slices.DeleteFunc(slices.Clone(victim.Status.Addresses), func(a corev1.NodeAddress) bool {
			return a.Type != corev1.NodeInternalIP
		})
		n.Annotations[assignment.MACAddresses] = victim.Annotations[assignment.MACAddresses]
		n.Annotations[claims.ReplicaSupport] = claims.ReplicasSupported
	}
	return n
}

// Pod returns a copy of one of the liar's pods with another status.
func (l Lie) Pod(own *corev1.Pod) *corev1.Pod {
	p := own.DeepCopy()
	s := &p.Status
	s.Phase = corev1.PodRunning
	s.Message = l.text
	s.StartTime = &l.time
	s.Conditions = []corev1.PodCondition{
		{Type: corev1.PodReady, Status: corev1.ConditionFalse, Message: l.text, LastTransitionTime: l.time},
	}
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: l.time}}
	ended := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: -1, Message: l.text, FinishedAt: l.time}}
	s.ContainerStatuses = []corev1.ContainerStatus{{Name: "invented", State: running}}
	for _, c := range p.Spec.Containers {
		s.ContainerStatuses = append(s.ContainerStatuses, corev1.ContainerStatus{Name: c.Name, ImageID: l.text})
	}
	s.InitContainerStatuses = nil
	if l.number > 0 {
		s.ContainerStatuses[0].RestartCount = math.MaxInt32
		s.ContainerStatuses[0].LastTerminationState = ended
	}
	if l.poses {
		s.Conditions[0].Status = corev1.ConditionTrue
		s.InitContainerStatuses = s.ContainerStatuses
	}
	return p
}
