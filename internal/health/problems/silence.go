package problems

import (
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// Silence is the annotation that silences the problems of an object or a namespace: "true", or reasons with
// commas. On the ConfigMap of the settings, it applies to the members and to the cluster as a whole.
const Silence = "wherry.dev/silence"

// silenced reports whether an annotation silences a problem.
func silenced(snap *store.Snapshot, f *Finding) bool {
	if f.Resource == Members {
		return silences(metadataOf(snap, settings.Key), f.Reason)
	}
	return silences(metadataOf(snap, f.Key), f.Reason) || silences(metadataOf(snap, namespaceKey(f.Namespace)), f.Reason)
}

// silences reports whether an object silences a reason.
func silences(obj *metav1.ObjectMeta, reason string) bool {
	for word := range strings.SplitSeq(obj.GetAnnotations()[Silence], ",") {
		if strings.EqualFold(word, "true") || strings.EqualFold(strings.TrimSpace(word), reason) {
			return true
		}
	}
	return false
}
