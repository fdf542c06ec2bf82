package problems

import (
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// Silence is the annotation that silences the problems of an object or a namespace: "true", or reasons with
// commas. On the ConfigMap of the settings, it applies to the members and to the cluster as a whole.
const Silence = "wherry.dev/silence"

// limitQuiet makes a problem of each quiet cause that has lasting consequences outside its namespace. A tenant can make its own trouble
// look intended, or new, for any length of time. So can a node, which would hide what was blamed on it, such as the failing
// backups of a repository on its disk.
func limitQuiet(s *search) {
	for _, f := range s.Findings {
		root := f.Root()
		// Only a node's direct consequences count, because a pod that waits for its claim is dated from its start.
		blamesNode := root.Resource == nodes && f.Parent == root
		lasting := !f.Quiet && !s.recent(f.Since, 10*patience) // the time that a pod has for its start
		if lasting && (blamesNode || blamesOtherNamespace(f)) {
			root.Quiet = false
		}
	}
}

// blamesOtherNamespace reports whether any cause of a finding is in another namespace. That cause need not be the root: a pod
// of ingressd or of a webhook may in turn blame its node.
func blamesOtherNamespace(f *Finding) bool {
	for cause := f.Parent; cause != nil; cause = cause.Parent {
		if cause.Namespace != "" && cause.Namespace != f.Namespace {
			return true
		}
	}
	return false
}

// applySilence marks the problems that are silenced for everyone whom they affect.
func applySilence(s *search) {
	for _, f := range s.Findings {
		f.Silenced = f.Parent == nil && s.isSilenced(f)
	}
	for _, f := range s.Findings {
		if root := f.Root(); root.Silenced && !silencedFor(s, f) {
			root.Silenced = false
		}
	}
}

// silencedFor reports whether a finding or one of its causes was silenced by somebody who may speak for the finding's object.
func silencedFor(s *search, f *Finding) bool {
	for cause := f; cause != nil; cause = cause.Parent {
		byAdministrator := slices.Contains([]string{"", metav1.NamespaceSystem, routing.Namespace}, cause.Namespace)
		sameNamespace := f.Namespace == cause.Namespace || f.Key == namespaceKey(cause.Namespace)
		serviceOfGateway := f.Namespace == routing.Namespace && cause.Resource == gateways.Gateways
		maySpeak := byAdministrator || sameNamespace || serviceOfGateway
		if maySpeak && s.isSilenced(cause) {
			return true
		}
	}
	return false
}

// objectReason is all that decides whether a finding is silenced.
type objectReason struct {
	object api.Key
	reason string
}

func (s *search) isSilenced(f *Finding) bool {
	return s.silenced.get(objectReason{f.Key, f.Reason}, func() bool { return silenced(s.snap, f) })
}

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
