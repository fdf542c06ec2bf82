package node

import (
	"context"
	"log/slog"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/disk"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

// The condition's reason and message while the node can write.
const writableReason, writableMessage = "DiskWritable", "the node's disks accept writes"

// diskMonitor knows whether the node can write.
type diskMonitor struct {
	watch         *disk.Watch                        // nil if the node always counts as writable
	event         func(kind, reason, message string) // records an Event of the Node
	statusChanged wake.Signal
	checkNow      wake.Signal
	log           *slog.Logger

	mu      sync.Mutex
	problem disk.Problem // why the node cannot write
}

// run checks whether the node can write, regularly and after a write has failed. It has its own goroutine,
// so that a disk that hangs does not hold up the reports of the status.
func (m *diskMonitor) run(ctx context.Context) {
	for tick := time.Tick(statusEvery); wake.Wait(ctx, m.checkNow, tick); {
		m.check()
	}
}

func (m *diskMonitor) check() {
	now := m.watch.Check()
	m.mu.Lock()
	was := m.problem
	m.problem = now
	m.mu.Unlock()
	if now == was {
		return
	}
	m.statusChanged.Send()
	if now == (disk.Problem{}) {
		m.log.Info(writableMessage)
		m.event(corev1.EventTypeNormal, writableReason, writableMessage)
		return
	}
	m.log.Error("the node cannot write", "reason", now.Reason, "problem", now.Message)
	m.event(corev1.EventTypeWarning, now.Reason, now.Message)
}

// wrote passes on the result of saving the checkpoint. Every change of the node's pods causes such a write,
// so it serves as the test of the disk.
func (m *diskMonitor) wrote(err error) {
	if m.watch != nil && !m.watch.Wrote(err) {
		return // a lasting error is logged once
	}
	m.checkNow.Send()
	if err != nil {
		m.log.Error("save checkpoint failed", "err", err)
	}
}

// condition returns the condition for which the control plane taints the node.
func (m *diskMonitor) condition() corev1.NodeCondition {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := corev1.NodeCondition{
		Type:    assignment.DiskUnwritable,
		Status:  corev1.ConditionFalse,
		Reason:  writableReason,
		Message: writableMessage,
	}
	if p := m.problem; p != (disk.Problem{}) {
		c.Status = corev1.ConditionTrue
		c.Reason = p.Reason
		c.Message = p.Message
	}
	return c
}
