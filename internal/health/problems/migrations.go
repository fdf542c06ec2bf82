package problems

import (
	migrationv1 "k8s.io/api/storagemigration/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// checkMigrations reports the StorageVersionMigrations that have failed, or keep failing.
func checkMigrations(s *search) {
	for key, m := range each[*migrationv1.StorageVersionMigration](s, migrations, "") {
		failed := meta.FindStatusCondition(m.Status.Conditions, string(migrationv1.MigrationFailed))
		running := meta.FindStatusCondition(m.Status.Conditions, string(migrationv1.MigrationRunning))
		switch {
		case failed != nil && failed.Status == metav1.ConditionTrue:
			s.add(&Finding{
				Key:    key,
				Reason: "MigrationFailed",
				Since:  failed.LastTransitionTime.Time,
				Cause:  "it has failed: " + failed.Message,
				Advice: "Remove the cause. Before you create the migration again, delete it",
				Remedy: s.changingOr(key, "Remove the cause", deleteObject(key)),
			})
		case running != nil && running.Status == metav1.ConditionTrue && running.Reason == "Retrying":
			s.add(&Finding{
				Key:    key,
				Reason: "MigrationBlocked",
				Cause:  "it cannot write an object: " + running.Message,
				Advice: "The cluster keeps trying. Remove the cause, and follow the migration",
				Remedy: describeObject(key),
				Quiet:  s.recent(running.LastTransitionTime.Time, moment),
			})
		}
	}
}
