package podworker

import (
	"context"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/runtime"
)

// mailbox collects what the node tells a worker. Posting never blocks, because a change replaces the earlier
// change of its kind.
type mailbox struct {
	posted wake.Signal
	ending wake.Signal // sent while the unread changes end the pod

	mu     sync.Mutex
	unread changes
	// interrupt ends the worker's present wait, or is nil.
	interrupt context.CancelFunc
}

// changes is what a worker has been told and has not handled yet.
type changes struct {
	desired     *desired
	refresh     bool
	imagesCame  bool
	exits       map[string]runtime.Event // by the ID of the run
	sandboxLost bool                     // the event may refer to an older sandbox
	halt        *time.Duration
	eviction    *problem
}

// desired is a version of the pod; nil means that the pod was deleted from the API.
type desired struct {
	pod     *corev1.Pod
	pending Pending
}

func newMailbox() *mailbox { return &mailbox{posted: wake.New(), ending: wake.New()} }

// post records a change and wakes the worker.
func (m *mailbox) post(change func(*changes)) {
	m.mu.Lock()
	change(&m.unread)
	m.mu.Unlock()
	m.posted.Send()
	m.announceEnd()
}

// announceEnd makes a busy worker notice an unread end of its pod.
func (m *mailbox) announceEnd() {
	if !m.hasUnreadEnd() {
		return
	}
	m.ending.Send()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.interrupt != nil {
		m.interrupt()
	}
}

// untilEnd returns a context that is canceled when the pod is evicted or deleted from the API. Only the worker's goroutine may call
// untilEnd, for one wait at a time.
func (m *mailbox) untilEnd(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	m.mu.Lock()
	m.interrupt = cancel
	m.mu.Unlock()
	m.announceEnd()
	return ctx, cancel
}

// hasUnreadEnd reports whether the worker has yet to learn that its pod was evicted, or deleted from the API.
func (m *mailbox) hasUnreadEnd() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	isOrphan := m.unread.desired != nil && m.unread.desired.pod == nil
	return isOrphan || m.unread.eviction != nil
}

func (m *mailbox) imagesCame() {
	m.post(func(c *changes) { c.imagesCame = true })
}

// take returns the changes and empties the mailbox.
func (m *mailbox) take() changes {
	m.mu.Lock()
	defer m.mu.Unlock()
	unread := m.unread
	m.unread = changes{}
	return unread
}

func (c *changes) addEvent(e runtime.Event) {
	if e.Kind == runtime.SandboxLost {
		c.sandboxLost = true
		return
	}
	if c.exits == nil {
		c.exits = map[string]runtime.Event{}
	}
	c.exits[e.Container.ID] = e
}
