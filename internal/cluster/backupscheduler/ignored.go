package backupscheduler

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// reportIgnored records an Event for each annotation of another backup tool on a claim, its namespace or its
// pods. The API warns of them too, but a GitOps tool does not show that.
func (v view) reportIgnored(e *backupcatalog.Entry) {
	if e.Claim == nil {
		return
	}
	warnings := podspec.BackupWarnings(&e.Claim.ObjectMeta)
	if namespace, ok := v.snap.Lookup(api.Key{Resource: "namespaces", Name: e.Claim.Namespace}).(*corev1.Namespace); ok {
		warnings = append(warnings, podspec.BackupWarnings(&namespace.ObjectMeta)...)
	}
	for r := range v.snap.Scan("pods", e.Claim.Namespace, api.Key{}) {
		if pod, err := store.Decode[*corev1.Pod](v.snap, r); err == nil && claims.Uses(pod, e.Volume) {
			warnings = append(warnings, podspec.BackupWarnings(&pod.ObjectMeta)...)
		}
	}
	slices.Sort(warnings)
	for _, warning := range slices.Compact(warnings) {
		v.Event(e.Claim, corev1.EventTypeWarning, "BackupAnnotationIgnored", warning)
	}
}
