package podspec

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestBackupWarnings(t *testing.T) {
	type keys = map[string]string
	for _, tt := range []struct {
		name                string
		annotations, labels keys
		want                string
	}{
		{name: "Velero's excluded volumes", annotations: keys{"backup.velero.io/backup-volumes-excludes": "cache"},
			want: "backup-schedule=never"},
		{name: "Velero's label", labels: keys{"velero.io/exclude-from-backup": "true"}, want: "backup-schedule=never"},
		{name: "K8up's exclusion", annotations: keys{"k8up.io/backup": "false"}, want: "backup-schedule=never"},
		{name: "K8up's command", annotations: keys{"k8up.io/backupcommand": "pg_dump"}, want: "pre.hook.backup.wherry.dev"},
		{name: "K8up's inclusion", annotations: keys{"k8up.io/backup": "true"}},
		{name: "Velero's hook", annotations: keys{"pre.hook.backup.velero.io/command": "sync"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			meta := &metav1.ObjectMeta{Annotations: tt.annotations, Labels: tt.labels}
			got := strings.Join(Warnings(nil, meta, &corev1.PodSpec{}), "\n")
			if !strings.Contains(got, tt.want) || tt.want == "" && got != "" {
				t.Errorf("warnings %q, want %q", got, tt.want)
			}
		})
	}
}
