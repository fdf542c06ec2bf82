package node

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/disk"
)

// The condition's reason and message while the node can write.
const writableReason, writableMessage = "DiskWritable", "the node's disks accept writes"

// watchDisk checks whether the node can write, regularly and after a write has failed. It has its own goroutine, so that
// a disk that hangs does not hold up the reports of the status.
func (n *Node) watchDisk(ctx context.Context) {
	for tick := time.Tick(statusEvery); wake.Wait(ctx, n.diskChanged, tick); {
		n.checkDisk()
	}
}

func (n *Node) checkDisk() {
	now := n.parts.Disk.Check()
	n.mu.Lock()
	was := n.diskProblem
	n.diskProblem = now
	n.mu.Unlock()
	if now == was {
		return
	}
	n.nodeChanged.Send()
	self := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: n.cfg.Name, UID: types.UID(n.cfg.Name)}}
	if now == (disk.Problem{}) {
		n.log.Info(writableMessage)
		n.events.Event(self, corev1.EventTypeNormal, writableReason, writableMessage)
		return
	}
	n.log.Error("the node cannot write", "reason", now.Reason, "problem", now.Message)
	n.events.Event(self, corev1.EventTypeWarning, now.Reason, now.Message)
}

// wrote passes on the result of saving the checkpoint. Every change of the node's pods causes such a write, so it serves
// as the test of the disk.
func (n *Node) wrote(err error) {
	if n.parts.Disk != nil && !n.parts.Disk.Wrote(err) {
		return // a lasting error is logged once
	}
	n.diskChanged.Send()
	if err != nil {
		n.log.Error("save checkpoint failed", "err", err)
	}
}

// diskCondition returns the condition for which the control plane taints the node.
func (n *Node) diskCondition() corev1.NodeCondition {
	n.mu.Lock()
	defer n.mu.Unlock()
	c := corev1.NodeCondition{Type: assignment.DiskUnwritable, Status: corev1.ConditionFalse, Reason: writableReason,
		Message: writableMessage}
	if p := n.diskProblem; p != (disk.Problem{}) {
		c.Status, c.Reason, c.Message = corev1.ConditionTrue, p.Reason, p.Message
	}
	return c
}
