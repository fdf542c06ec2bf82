// Package alerts tells people when problems begin and end.
//
// Invariants: a change is stored before it is sent, and a receiver's position is stored right
// afterwards. So a new leader loses no message, and repeats only a message that was being sent when
// the former leader died. Without changes, nothing is written.
package alerts

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// SendTimeout limits the delivery of a message.
	SendTimeout = 10 * time.Second
	// StopTimeout is how long a former leader may take to finish its deliveries. A new leader waits as long.
	StopTimeout = SendTimeout + 5*time.Second
)

// Sender sends the alerts.
type Sender struct {
	Store store.Store
	// Find returns the current problems, and how long the search took.
	Find func(context.Context) (*problems.Report, time.Duration, error)
	// Plan checks the restores that remedies begin.
	Plan problems.Planner
	// Weekly returns a note, or nil if there is nothing to say. It is not called for a week after a note.
	Weekly func(*store.Snapshot) (*Change, error)
	// Dial connects to a receiver.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	Log  *slog.Logger
}

// Run sends alerts until ctx ends. Call it only on the leader. Without receivers it does nothing.
func (s Sender) Run(ctx context.Context) error {
	t := &term{Sender: s, paces: map[string]*pace{}}
	wait := StopTimeout
	for wake.Sleep(ctx, wait) {
		var err error
		wait, err = t.step(ctx)
		if err != nil && ctx.Err() == nil {
			s.Log.Warn("check for alerts failed", "err", err)
		}
	}
	return nil
}

// Test sends a message to each receiver. It returns the error of each receiver, or "" for a success.
func (s Sender) Test(ctx context.Context, snap *store.Snapshot) map[string]string {
	m := &message{Title: "Wherry: test", Text: "Alerts reach this receiver.", Changes: []Change{}}
	results := map[string]string{}
	for name, secret := range receiverSecrets(snap) {
		results[name] = ""
		if err := s.send(ctx, secret, m); err != nil {
			results[name] = err.Error()
		}
	}
	return results
}

// receiverSecrets returns the Secrets of the receivers, by name.
func receiverSecrets(snap *store.Snapshot) map[string]*corev1.Secret {
	secrets := map[string]*corev1.Secret{}
	for r := range snap.Raw().Scan("secrets", metav1.NamespaceSystem, api.Key{}) {
		if r.Index.Labels[report.ReceiverLabel] != "" {
			secret, _ := snap.Lookup(r.Key).(*corev1.Secret)
			secrets[r.Name] = cmp.Or(secret, &corev1.Secret{}) // an unreadable receiver fails
		}
	}
	return secrets
}
