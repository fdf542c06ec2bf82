package health_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/events"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// machines simulates the members and the nodes.
type machines struct {
	t      *testing.T
	store  *store.Local
	api    *apiserver.Server
	events *events.Recorder

	mu      sync.Mutex
	members map[string]*member
	nodes   map[string]*node
	// leaderless means that the members fail to elect a leader although they answer.
	leaderless bool
}

type member struct {
	down   bool
	answer *internalv1.VersionResponse
}

type node struct {
	address string
	// down is since when noded does not run, or zero.
	down   time.Time
	vitals assignment.Vitals
	// trouble replaces the condition of its type.
	trouble corev1.NodeCondition
	// offline means that it reaches neither registries nor file servers.
	offline bool
	// unmounted is the mount point for which all its pods wait, or empty.
	unmounted string

	// reported is its last status, and pods has the last state of each pod, by UID.
	reported string
	pods     map[string]string
	started  int
}

func newMachines(t *testing.T, st *store.Local) *machines {
	return &machines{
		t:       t,
		store:   st,
		members: map[string]*member{"c1": newMember(), "c2": newMember(), "c3": newMember()},
		nodes:   map[string]*node{"n1": {address: "192.0.2.11"}, "n2": {address: "192.0.2.12"}},
	}
}

func newMember() *member {
	return &member{answer: &internalv1.VersionResponse{Version: "v1"}}
}

// change changes the machines.
func (m *machines) change(edit func(*machines)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	edit(m)
}

// ssh carries out a command on a machine. Commands that only read have no effect.
func (m *machines) ssh(host, command string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.nodes[host]
	switch {
	case n == nil && m.members[host] == nil:
		return fmt.Errorf("ssh: there is no machine %q", host)
	case command == "sudo systemctl restart controld" && n == nil:
		m.members[host].down = false
	case command == "sudo systemctl restart noded" && n != nil:
		n.down = time.Time{}
	case command == "sudo timedatectl set-ntp true" && n != nil:
		n.vitals = assignment.Vitals{}
	case n != nil && command == "sudo mount "+n.unmounted:
		n.unmounted = ""
	case command == "sudo mount -a" && n != nil && n.trouble.Reason == assignment.VolumeDirMissing:
		n.trouble = corev1.NodeCondition{}
	}
	return nil
}

func (m *machines) memberList() []problems.Member {
	m.mu.Lock()
	defer m.mu.Unlock()
	var list []problems.Member
	for _, name := range slices.Sorted(maps.Keys(m.members)) {
		list = append(list, problems.Member{Name: name, Address: name, Voter: true, Leader: name == "c1"})
	}
	return list
}

func (m *machines) ask(_ context.Context, address string) (*internalv1.VersionResponse, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if asked := m.members[address]; asked != nil && !asked.down {
		return asked.answer, nil
	}
	return nil, errors.New("connection refused")
}

func (m *machines) answeringLocked() (count int) {
	for _, each := range m.members {
		if !each.down {
			count++
		}
	}
	return count
}

func (m *machines) anyMemberAnswers() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.answeringLocked() > 0
}

func (m *machines) hasLeader() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return !m.leaderless && 2*m.answeringLocked() > len(m.members)
}

func (m *machines) lastSeen(name string) time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	if n := m.nodes[name]; n != nil && !n.down.IsZero() {
		return n.down
	}
	return time.Now()
}

// Vitals implements health.Nodes.
func (m *machines) Vitals() map[string]assignment.Vitals {
	m.mu.Lock()
	defer m.mu.Unlock()
	vitals := map[string]assignment.Vitals{}
	for name, n := range m.nodes {
		if n.down.IsZero() {
			vitals[name] = n.vitals
		}
	}
	return vitals
}

// Nodes implements health.Nodes.
func (m *machines) Nodes() []string { return slices.Collect(maps.Keys(m.Vitals())) }

// History implements health.Nodes.
func (m *machines) History(
	context.Context, []string, *wherryv1.GetUsageRequest, func(string, *wherryv1.GetUsageResponse),
) {
}

// run lets the nodes work after every change of a pod, and every five seconds.
func (m *machines) run(ctx context.Context) error {
	for ctx.Err() == nil {
		snap := m.store.Mem().Snapshot()
		watch, err := m.store.Watch(ctx, store.Filter{Resource: "pods"}, snap.Revision())
		if err != nil {
			continue // the store has moved on, or ctx has ended
		}
		m.work(ctx, snap)
		wait, cancel := context.WithTimeout(ctx, 5*time.Second)
		_, _, _ = watch.Next(wait) // the next round reads the current state, whatever the result
		cancel()
		watch.Stop()
	}
	return nil
}

func (m *machines) work(ctx context.Context, snap *store.Snapshot) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, n := range m.nodes {
		if !n.down.IsZero() { // the control plane changes what it has reported
			n.reported = ""
			n.pods = nil
			continue
		}
		k := kubelet{
			node:   n,
			name:   name,
			api:    m.api.As(api.User{Name: authz.NodePrefix + name, Groups: []string{authz.Nodes}}),
			snap:   snap,
			events: m.events,
		}
		if err := errors.Join(k.reportNode(ctx), k.runPods(ctx)); err != nil && ctx.Err() == nil {
			m.t.Errorf("node %s: %v", name, err)
		}
	}
}

// reportNode registers the node, and reports its status if that has changed.
func (k kubelet) reportNode(ctx context.Context) error {
	summary := k.trouble.String()
	if summary == k.reported {
		return nil
	}
	k.reported = summary
	labels := map[string]string{corev1.LabelHostname: k.name, corev1.LabelOSStable: "linux"}
	if _, err := k.api.RegisterNode(ctx, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: k.name, Labels: labels}}); err != nil {
		return err
	}
	capacity := corev1.ResourceList{
		corev1.ResourceCPU:    resource.MustParse("4"),
		corev1.ResourceMemory: resource.MustParse("8Gi"),
		corev1.ResourcePods:   resource.MustParse("110"),
	}
	annotations := map[string]string{claims.LocalCapacity: "9000000000", claims.ReplicaSupport: claims.ReplicasSupported}
	return k.api.ReportNode(ctx, &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: k.name, Annotations: annotations},
		Status: corev1.NodeStatus{
			Capacity:    capacity,
			Allocatable: capacity,
			Addresses:   []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: k.address}},
			Conditions:  k.conditions(),
		},
	})
}

func (n *node) conditions() []corev1.NodeCondition {
	list := []corev1.NodeCondition{
		{Type: assignment.DiskUnwritable, Status: corev1.ConditionFalse},
		{Type: assignment.VolumeDirProblem, Status: corev1.ConditionFalse},
		{Type: assignment.NodeFault, Status: corev1.ConditionFalse},
		{Type: corev1.NodeMemoryPressure, Status: corev1.ConditionFalse},
		{Type: corev1.NodeDiskPressure, Status: corev1.ConditionFalse},
		{Type: corev1.NodePIDPressure, Status: corev1.ConditionFalse},
		{Type: corev1.NodeReady, Status: corev1.ConditionTrue},
	}
	for i := range list {
		if list[i].Type == n.trouble.Type {
			list[i] = n.trouble
		}
		list[i].LastHeartbeatTime = metav1.Now()
		list[i].LastTransitionTime = metav1.Now()
	}
	return list
}
