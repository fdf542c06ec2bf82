package main

import (
	"bytes"
	"context"
	"net/netip"
	"strings"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

// simNode is a node without a machine: it keeps a session with a member as noded does,
// and reports its pods as running, but starts no containers.
type simNode struct {
	name    string
	address netip.Addr
	conn    *grpc.ClientConn // with the node's certificate
	podCIDR netip.Prefix     // a /24
	started int              // pods
	stream  grpc.BidiStreamingClient[internalv1.SessionRequest, internalv1.SessionResponse]
	running map[string]uint64 // sequence of the last status, by the pod's UID
}

// run keeps a session until ctx or the session ends. It calls welcomed when the session is
// established.
func (n *simNode) run(ctx context.Context, welcomed func()) error {
	var err error
	if n.stream, err = internalv1.NewNodesClient(n.conn).Session(ctx); err != nil {
		return err
	}
	node := n.describe()
	registration, err := api.ToAny(node)
	if err != nil {
		return err
	}
	status, err := api.ToAny(&node.Status)
	if err != nil {
		return err
	}
	n.running = map[string]uint64{}
	err = n.stream.Send(&internalv1.SessionRequest{Message: &internalv1.SessionRequest_Hello{Hello: &internalv1.Hello{
		Format: nodelink.Format, Node: n.name, BootId: "boot-of-" + n.name, Registration: registration, Level: uint32(level.Newest),
	}}})
	if err != nil {
		return err
	}
	received := make(chan *internalv1.SessionResponse)
	failed := make(chan error, 1)
	go func() {
		for {
			m, err := n.stream.Recv()
			if err != nil {
				failed <- err
				return
			}
			select {
			case received <- m:
			case <-ctx.Done():
				return
			}
		}
	}()
	heartbeat := time.NewTicker(4 * time.Second)
	defer heartbeat.Stop()
	for sequence, applied := uint64(1), uint64(0); ; {
		select {
		case <-ctx.Done():
			return nil
		case err := <-failed:
			return err
		case m := <-received:
			if every := m.GetWelcome().GetHeartbeatMillis(); every > 0 {
				heartbeat.Reset(time.Duration(every) * time.Millisecond)
			}
			if m.GetWelcome() != nil {
				welcomed()
				m := &internalv1.SessionRequest{
					Message: &internalv1.SessionRequest_NodeStatus{NodeStatus: &internalv1.NodeStatus{Status: status}},
				}
				if err := n.stream.Send(m); err != nil {
					return err
				}
			}
			if err := n.apply(m.GetDelta()); err != nil {
				return err
			}
			applied = max(applied, m.GetDelta().GetRevision())
		case <-heartbeat.C:
			heartbeat := &internalv1.Heartbeat{Sequence: sequence, Applied: applied}
			m := &internalv1.SessionRequest{Message: &internalv1.SessionRequest_Heartbeat{Heartbeat: heartbeat}}
			if err := n.stream.Send(m); err != nil {
				return err
			}
			sequence++
		}
	}
}

// findRange takes the pod range from the node's own Node, if the delta has it.
func (n *simNode) findRange(d *internalv1.Delta) error {
	for _, put := range d.GetPut() {
		object := put.GetObject()
		if n.podCIDR.IsValid() || !strings.HasSuffix(object.GetTypeUrl(), "core.v1.Node") {
			continue
		}
		if !bytes.Contains(object.GetValue(), []byte(n.name)) {
			continue // saves decoding most other nodes
		}
		obj, err := assignment.Decode(object)
		if err != nil {
			return err
		}
		if obj.GetName() != n.name {
			continue
		}
		if n.podCIDR, err = netip.ParsePrefix(obj.(*corev1.Node).Spec.PodCIDR); err != nil {
			return err
		}
	}
	return nil
}

// apply reports new pods as running, and deleted pods as terminated.
func (n *simNode) apply(d *internalv1.Delta) error {
	if err := n.findRange(d); err != nil {
		return err
	}
	for _, put := range d.GetPut() {
		if !strings.HasSuffix(put.GetObject().GetTypeUrl(), "core.v1.Pod") {
			continue // do not spend time on what a real node decodes on its own processor
		}
		obj, err := assignment.Decode(put.GetObject())
		if err != nil {
			return err
		}
		p := obj.(*corev1.Pod)
		uid := string(p.UID)
		deleted := p.DeletionTimestamp != nil
		if n.running[uid] != 0 && !deleted {
			continue
		}
		n.running[uid]++
		status, err := api.ToAny(n.status(p, deleted))
		if err != nil {
			return err
		}
		m := &internalv1.PodStatus{Namespace: p.Namespace, Name: p.Name, Uid: uid, Sequence: n.running[uid],
			Status: status, Terminated: deleted}
		if err := n.stream.Send(&internalv1.SessionRequest{Message: &internalv1.SessionRequest_PodStatus{PodStatus: m}}); err != nil {
			return err
		}
	}
	for _, gone := range d.GetRemove() {
		delete(n.running, gone.GetUid())
	}
	return nil
}

func (n *simNode) status(p *corev1.Pod, ended bool) *corev1.PodStatus {
	now := metav1.Now()
	s := &corev1.PodStatus{Phase: corev1.PodRunning, HostIP: n.address.String(), StartTime: &now}
	ready := corev1.ConditionTrue
	state := corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: now}}
	if ended {
		s.Phase = corev1.PodSucceeded
		ready = corev1.ConditionFalse
		state = corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Reason: "Completed", FinishedAt: now}}
	} else {
		n.started++
		address := n.podCIDR.Addr().As4()
		address[3] = byte(n.started%254 + 1)
		s.PodIP = netip.AddrFrom4(address).String()
		s.PodIPs = []corev1.PodIP{{IP: s.PodIP}}
	}
	for _, c := range []corev1.PodConditionType{corev1.PodInitialized, corev1.ContainersReady, corev1.PodReady} {
		s.Conditions = append(s.Conditions, corev1.PodCondition{Type: c, Status: ready, LastTransitionTime: now})
	}
	for _, c := range p.Spec.Containers {
		s.ContainerStatuses = append(s.ContainerStatuses, corev1.ContainerStatus{
			Name: c.Name, Image: c.Image, ImageID: c.Image, Ready: !ended, State: state, ContainerID: "wherry://" + string(p.UID),
		})
	}
	return s
}

// describe returns the Node object with which the node registers.
func (n *simNode) describe() *corev1.Node {
	resources := corev1.ResourceList{
		corev1.ResourceCPU: resource.MustParse("32"), corev1.ResourceMemory: resource.MustParse("128Gi"),
		corev1.ResourcePods: resource.MustParse("250"),
	}
	labels := map[string]string{corev1.LabelHostname: n.name, corev1.LabelOSStable: "linux", corev1.LabelArchStable: "amd64"}
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: n.name, Labels: labels}}
	node.Status = corev1.NodeStatus{
		Capacity: resources, Allocatable: resources,
		Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: n.address.String()},
			{Type: corev1.NodeHostName, Address: n.name}},
		NodeInfo: corev1.NodeSystemInfo{KubeletVersion: "v1.37.0", OperatingSystem: "linux", Architecture: "amd64",
			ContainerRuntimeVersion: "simulated://1"},
		Conditions: []corev1.NodeCondition{{
			Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "KubeletReady", LastHeartbeatTime: metav1.Now(),
			LastTransitionTime: metav1.Now(),
		}},
	}
	return node
}
