package deployment

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// TestRecordWithoutData checks what a Deployment does for its record. The good ReplicaSet a has all pods, and b has none.
func TestRecordWithoutData(t *testing.T) {
	const found = "FoundNewReplicaSet"
	tests := []struct {
		name, image string
		// newest is the ReplicaSet with the higher revision. record is "rejected", "retried", "update", "idle" or "".
		newest, record     string
		reason, wantReason string
		wantSizes          string
	}{
		{"a rejected template gets no pods", "b", "a", "rejected", reasonTooLate, reasonTooLate, ""},
		{"another attempt has a new deadline", "b", "a", "retried", reasonTooLate, found, "b 1"},
		{"a correction does not wait for the record", "c", "a", "rejected", reasonTooLate, "NewReplicaSetCreated", "create c 1"},
		{"a failed rollout stays failed", "b", "b", "update", reasonTooLate, reasonTooLate, "b 1"},
		{"a return to an earlier template has a deadline", "b", "a", "idle", reasonDone, found, "b 1"},
		{"also if the status has missed the return", "b", "b", "update", reasonDone, found, "b 1"},
		{"but not without the annotation, as in Kubernetes", "b", "a", "", reasonDone, reasonDone, "b 1"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			d := deploy(2, "1", "0", tt.image)
			a, b := made(t, d, "a", 2, 2, 2), made(t, d, "b", 1, 0, 0)
			if tt.newest == "b" {
				b.Annotations[revisionKey] = "3"
			}
			d.Status = appsv1.DeploymentStatus{Replicas: 2, ReadyReplicas: 2, AvailableReplicas: 2}
			set(&d.Status, newCondition(epoch, appsv1.DeploymentProgressing, "", tt.reason, ""))
			failure := &rollback.Failure{Revision: b.Name, Final: true, Applied: true}
			d.Annotations = map[string]string{}
			switch tt.record {
			case "rejected", "retried":
				d.Annotations[rollback.RecordAnnotation] = rollback.Record{Current: a.Name, Pinned: true, Failure: failure}.String()
			case "update":
				d.Annotations[rollback.RecordAnnotation] = rollback.Record{Current: a.Name, Update: &rollback.Update{To: b.Name}}.String()
			case "idle":
				d.Annotations[rollback.RecordAnnotation] = rollback.Record{Current: a.Name}.String()
			}
			if tt.record == "rejected" {
				d.Annotations[podspec.RolledBack] = b.Name + " " + a.Name
			}
			do, err := plan(state{deployment: d, sets: []*appsv1.ReplicaSet{a, b}, now: epoch})
			if err != nil {
				t.Fatal(err)
			}
			if reason := progressing(&do.status).Reason; reason != tt.wantReason || say(do) != tt.wantSizes {
				t.Errorf("the reason is %s and the plan %q, want %s and %q", reason, say(do), tt.wantReason, tt.wantSizes)
			}
		})
	}
}
