package netsync

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/faults"
)

// remindEvery is how often the Event of a lasting problem is repeated. Events expire after an hour.
const remindEvery = 30 * time.Minute

// problem says why an object is not applied, or only in part.
type problem struct {
	resource string
	name     string // NAMESPACE/NAME; the namespace may be empty
	reason   string
	message  string
}

// reported maps each logged problem to the time of its last Event, which is zero while the object is not known.
type reported map[problem]time.Time

// report logs each new problem, and records an Event as soon as the problem's object is known. It returns the successor
// of before.
func (s *Syncer) report(before reported, problems []problem) reported {
	now := reported{}
	for _, p := range problems {
		at, logged := before[p]
		if !logged {
			// The Event shows it. As a fault, it would let any tenant raise an alert about every node.
			faults.Unlisted(s.cfg.Log).Warn("object not fully applied",
				"resource", p.resource, "name", p.name, "reason", p.reason, "what", p.message)
		}
		now[p] = at
		if time.Since(at) < remindEvery {
			continue
		}
		namespace, name, _ := strings.Cut(p.name, "/")
		obj := s.cfg.Object(api.Key{Resource: p.resource, Namespace: namespace, Name: name})
		if policy, ok := obj.(*networkingv1.NetworkPolicy); ok { // the recorder knows only the core group
			obj = &networkingv1.NetworkPolicy{
				TypeMeta: metav1.TypeMeta{APIVersion: networkingv1.SchemeGroupVersion.String()}, ObjectMeta: policy.ObjectMeta,
			}
		}
		if obj != nil {
			s.cfg.Events.Event(obj, corev1.EventTypeWarning, p.reason, p.message)
			now[p] = time.Now()
		}
	}
	return now
}
