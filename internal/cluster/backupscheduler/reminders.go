package backupscheduler

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/settings"
)

// remindEvery is how often the Event about a lasting problem is repeated.
const remindEvery = 50 * time.Minute

// reminders has the time of the last Event about each problem, by its message.
type reminders map[string]time.Time

// send records an Event for each problem that is new, or has lasted since its last Event. It returns the
// reminders of the present problems.
func (r reminders) send(v view) reminders {
	present := reminders{}
	for _, e := range v.Entries {
		for _, p := range v.Problems(e, v.now) {
			last := r[p.Message]
			if time.Since(last) >= remindEvery {
				last = time.Now()
				v.Event(eventObject(e), corev1.EventTypeWarning, p.Reason, p.Message)
				v.Log.Warn("backups need attention", "problem", p.Message)
			}
			present[p.Message] = last
		}
	}
	return present
}

// eventObject returns the object that gets the Events of a series: its claim, a pod of its directory, or the cluster's settings.
func eventObject(e *backupcatalog.Entry) api.Object {
	if e.Claim != nil {
		return e.Claim
	}
	if pods := e.LocalPods(); len(pods) > 0 {
		return pods[0]
	}
	meta := metav1.ObjectMeta{Namespace: settings.Key.Namespace, Name: settings.Key.Name}
	return &corev1.ConfigMap{ObjectMeta: meta}
}
