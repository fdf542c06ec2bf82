package podspec

import (
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	optOut     = "to leave a claim out, annotate it or its namespace with wherry.dev/backup-schedule=never"
	useHook    = "the command is not run; let pre.hook.backup.wherry.dev/command write its dump to a claim"
	useInitial = "the command is not run after a restore; use an init container"
)

// foreignBackupKeys has the labels and annotations of Velero and K8up that Wherry's backups do not follow.
// value, if set, is the only value that asks for something.
var foreignBackupKeys = []struct{ key, value, advice string }{
	{"backup.velero.io/backup-volumes-excludes", "", optOut},
	{"velero.io/exclude-from-backup", "true", optOut},
	{"k8up.io/backup", "false", optOut},
	{"k8up.syn.tools/backup", "false", optOut},
	{"k8up.io/backup-restic-args", "", "a backup has all files of a claim"},
	{"k8up.io/backupcommand", "", useHook},
	{"k8up.syn.tools/backupcommand", "", useHook},
	{"init.hook.restore.velero.io/container-image", "", useInitial},
	{"post.hook.restore.velero.io/command", "", useInitial},
}

// BackupWarnings warns about the labels and annotations of a pod, a claim or a namespace that are meant for
// other backup tools.
func BackupWarnings(meta *metav1.ObjectMeta) []string {
	var out []string
	for _, k := range foreignBackupKeys {
		asks := func(value string) bool {
			if k.value == "" { // any value counts
				return value != ""
			}
			return value == k.value
		}
		if asks(meta.Annotations[k.key]) || asks(meta.Labels[k.key]) {
			out = append(out, fmt.Sprintf("`wherry backup` ignores %s: %s", k.key, k.advice))
		}
	}
	return out
}
