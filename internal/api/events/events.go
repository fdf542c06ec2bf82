// Package events records what happens to objects as Kubernetes Events. Repeated
// events are merged into one Event with a count, the rate is limited per
// object, and events are written in batches, so that a crash loop puts little
// load on the disk and the Raft log.
package events

import (
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"log/slog"
	"reflect"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/wherry-project/wherry/internal/api"
)

const (
	// maxKnown bounds the events that can still be merged, and the objects whose
	// rate is tracked. When the limit is exceeded, the cache is cleared.
	maxKnown = 4096
	// keepFor is how long after its last occurrence an event can be merged. After
	// that, the stored event has expired too.
	keepFor = time.Hour
	// For each object, a recorder accepts burst events at once and then one per
	// refill, like Kubernetes' recorders.
	burst  = 25
	refill = 5 * time.Minute

	maxMessage = 1024
	maxName    = 253
)

// Recorder implements reconcile.Recorder for one component.
type Recorder struct {
	batch     *batch
	catalog   api.Catalog
	component string
	host      string

	mu     sync.Mutex
	known  map[uint64]*corev1.Event
	limits map[corev1.ObjectReference]*bucket
}

// bucket is the token bucket that limits the events of one object.
type bucket struct {
	left  float64
	since time.Time
}

// New returns a Recorder. Events are stored only while Run is running. catalog may be nil if all objects outside core/v1
// have their apiVersion set: noded thus does not link the table of kinds.
func New(sink Sink, catalog api.Catalog, component, host string, log *slog.Logger) *Recorder {
	return &Recorder{
		batch: newBatch(sink, log), catalog: catalog, component: component, host: host,
		known: map[uint64]*corev1.Event{}, limits: map[corev1.ObjectReference]*bucket{},
	}
}

// Run writes batches until ctx ends, and then writes a final batch.
func (r *Recorder) Run(ctx context.Context) error { return r.batch.run(ctx) }

// Event records an event about an object. It never blocks.
func (r *Recorder) Event(about api.Object, eventType, reason, message string) {
	ref := r.reference(about)
	now := time.Now()
	h := fnv.New64a()
	fmt.Fprintf(h, "%s\x00%s\x00%s\x00%s\x00%s\x00%s\x00%s", ref.Kind, ref.Namespace, ref.Name, ref.UID, eventType, reason, message)
	id := h.Sum64()
	stamp := metav1.Time{Time: now.Truncate(time.Second)}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.allowed(ref, now) {
		return
	}
	e := r.known[id]
	if e == nil || now.Sub(e.LastTimestamp.Time) > keepFor {
		if len(r.known) >= maxKnown {
			clear(r.known)
		}
		e = r.fresh(ref, eventType, reason, message, now, id)
		r.known[id] = e
	}
	e.Count++
	e.LastTimestamp = stamp
	r.batch.add(e.DeepCopy())
}

// allowed reports whether the rate limit admits one more event about an object.
func (r *Recorder) allowed(ref corev1.ObjectReference, now time.Time) bool {
	ref.ResourceVersion = "" // the limit applies to all versions of the object
	b := r.limits[ref]
	if b == nil {
		if len(r.limits) >= maxKnown {
			clear(r.limits)
		}
		b = &bucket{left: burst, since: now}
		r.limits[ref] = b
	}
	b.left = min(burst, b.left+float64(now.Sub(b.since))/float64(refill))
	b.since = now
	if b.left < 1 {
		return false
	}
	b.left--
	return true
}

func (r *Recorder) fresh(ref corev1.ObjectReference, eventType, reason, message string, now time.Time, id uint64) *corev1.Event {
	ns := ref.Namespace
	ns = cmp.Or(ns, metav1.NamespaceDefault)
	if len(message) > maxMessage {
		message = truncate(message, maxMessage-len("...")) + "..."
	}
	suffix := fmt.Sprintf(".%x", uint64(now.UnixNano())^id)
	stamp := metav1.Time{Time: now.Truncate(time.Second)}
	return &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: ns, Name: truncate(ref.Name, maxName-len(suffix)) + suffix, UID: uuid.NewUUID(), CreationTimestamp: stamp,
		},
		InvolvedObject: ref, Type: eventType, Reason: reason, Message: message,
		FirstTimestamp: stamp, Source: corev1.EventSource{Component: r.component, Host: r.host},
		ReportingController: r.component, ReportingInstance: r.host,
	}
}

func (r *Recorder) reference(o api.Object) corev1.ObjectReference {
	ref := corev1.ObjectReference{Namespace: o.GetNamespace(), Name: o.GetName(), UID: o.GetUID(), ResourceVersion: o.GetResourceVersion()}
	if r.catalog == nil {
		ref.APIVersion = cmp.Or(o.GetObjectKind().GroupVersionKind().GroupVersion().String(), "v1")
		ref.Kind = reflect.TypeOf(o).Elem().Name()
	} else if k, ok := r.catalog.Kinds().Of(o); ok {
		ref.APIVersion = k.APIVersion()
		ref.Kind = k.Kind
	}
	return ref
}

// truncate shortens a string without splitting a character. It removes trailing
// dots and dashes, so that a suffix can be added to a name.
func truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for n > 0 && !utf8.RuneStart(s[n]) {
		n--
	}
	return strings.TrimRight(s[:n], ".-")
}
