package problems

import (
	"strings"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// Silence is the annotation that silences the problems of an object or a namespace: "true", or reasons with
// commas. On the ConfigMap of the settings, it applies to the members and to the cluster as a whole.
const Silence = "wherry.dev/silence"

// silenced reports whether an annotation silences a problem.
func silenced(snap *store.Snapshot, f *Finding) bool {
	if f.Resource == Members {
		return silences(snap.Lookup(settings.Key), f.Reason)
	}
	return silences(snap.Lookup(f.Key), f.Reason) || silences(snap.Lookup(namespaceKey(f.Namespace)), f.Reason)
}

// silences reports whether an object, which may be nil, silences a reason.
func silences(obj api.Object, reason string) bool {
	if obj == nil {
		return false
	}
	for word := range strings.SplitSeq(obj.GetAnnotations()[Silence], ",") {
		if strings.EqualFold(word, "true") || strings.EqualFold(strings.TrimSpace(word), reason) {
			return true
		}
	}
	return false
}
