package backupscheduler

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestIgnoredAnnotationsAreReported(t *testing.T) {
	run(t, "on a pod", func(b *bed) {
		annotated := b.addClaim("data", "n1")
		plain := b.addClaim("logs", "n1")
		pod := &corev1.Pod{ObjectMeta: b.meta(shop, "db")}
		pod.Annotations = map[string]string{"k8up.io/backupcommand": "pg_dump"}
		pod.Spec.Volumes = []corev1.Volume{{Name: "data"}}
		pod.Spec.Volumes[0].PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}
		b.put("pods", pod)
		b.backUp(plain, "first", fromClone)
		b.equal("Events about another claim", b.events("BackupAnnotationIgnored"), 0)
		b.backUp(annotated, "first", fromClone)
		b.equal("Events about the pod's claim", b.events("BackupAnnotationIgnored"), 1)
	})
}
