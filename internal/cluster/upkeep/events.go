package upkeep

import (
	"context"
	"log/slog"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/events"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/pki"
)

// Events records Events in a member's name.
type Events struct {
	// Recorder takes Events about API objects.
	Recorder *events.Recorder

	member      string
	log         *slog.Logger
	newRecorder func() *events.Recorder
}

// NewEvents returns the Events of the member with the given name. as returns the API acting as a user.
func NewEvents(name string, as func(api.User) events.Sink, catalog api.Catalog, log *slog.Logger) *Events {
	r := pki.MemberRequest(name, nil, nil)
	self := api.User{Name: r.User, Groups: r.Groups}
	newRecorder := func() *events.Recorder { return events.New(as(self), catalog, "controld", name, log) }
	return &Events{Recorder: newRecorder(), member: name, log: log, newRecorder: newRecorder}
}

// Run stores the recorded Events, and records the disk's reports, until ctx ends.
func (e *Events) Run(ctx context.Context, disk *Disk) error {
	reports := daemon.Ready("disk reports", func(ctx context.Context) error { return disk.Run(ctx, e.Record) })
	return daemon.Run(ctx, e.log, func() {}, daemon.Ready("events", e.Recorder.Run), reports)
}

// Record records an Event about this member.
func (e *Events) Record(kind, reason, message string) {
	e.Recorder.Event(memberEventSubject(), kind, reason, "member "+e.member+": "+message)
}

// StoreWarning records a warning Event about a member, and returns when it is stored.
func (e *Events) StoreWarning(ctx context.Context, reason, message string) error {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	r := e.newRecorder()
	go func() { done <- r.Run(ctx) }()
	r.Event(memberEventSubject(), corev1.EventTypeWarning, reason, message)
	cancel() // Run stores the recorded event before it returns
	return <-done
}

// memberEventSubject returns the object of the Events about members, which are not API objects.
func memberEventSubject() *corev1.Namespace {
	// Without a namespace, the Event would go to default. An error in a manifest may quote a Secret.
	meta := metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: metav1.NamespaceSystem}
	return &corev1.Namespace{ObjectMeta: meta}
}
