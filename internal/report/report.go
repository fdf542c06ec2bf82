// Package report holds what the command line, the web page and the control plane share about problems: their
// wording, the text of their remedies, and the receivers of alerts.
package report

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// The words for the severities of problems.
const (
	// Critical means that something does not work.
	Critical = "critical"
	// Warning is the severity of all other problems.
	Warning = "warning"
)

// Severity returns Critical, Warning, or "" for a trouble that needs no attention yet.
func Severity(s wherryv1.Severity) string {
	switch s {
	case wherryv1.Severity_SEVERITY_CRITICAL:
		return Critical
	case wherryv1.Severity_SEVERITY_NONE, wherryv1.Severity_SEVERITY_UNSPECIFIED:
		return ""
	default:
		return Warning
	}
}

// maxAffected limits the consequences that Affected names.
const maxAffected = 3

// Name returns a subject as people write it, such as "deployment shop/web".
func Name(s *wherryv1.Subject) string {
	kind := strings.ToLower(s.GetKind())
	if s.GetKind() == "PersistentVolumeClaim" {
		kind = "claim"
	}
	name := s.GetName()
	if s.GetNamespace() != "" {
		name = s.GetNamespace() + "/" + name
	}
	if !consistsOf(name, "-_./:@") { // the name of a role can be any text, and could pass for a remedy
		name = strconv.Quote(name)
	}
	return strings.TrimSpace(kind + " " + name)
}

// Affected names the first consequences of a problem, or returns "".
func Affected(p *wherryv1.Problem) string {
	consequences := p.GetConsequences()
	var names []string
	for _, s := range consequences[:min(len(consequences), maxAffected)] {
		names = append(names, Name(s))
	}
	text := strings.Join(names, ", ")
	if more := int(p.GetConsequenceCount()) - len(names); more > 0 {
		return fmt.Sprintf("%s and %d more", text, more)
	}
	return text
}

// Count returns a number with its noun.
func Count[N int | int32](n N, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

// Age returns the time since a moment, or "" for nil.
func Age(moment *timestamppb.Timestamp) string {
	if moment == nil {
		return ""
	}
	return duration.HumanDuration(max(time.Since(moment.AsTime()), 0))
}

// Ago is like Age for an event that may never have happened.
func Ago(moment *timestamppb.Timestamp) string {
	if moment == nil {
		return "never"
	}
	return Age(moment) + " ago"
}

// LastBackup says how far back the backups of the whole cluster reach, such as "6h ago; 1 claim never".
func LastBackup(status *wherryv1.GetStatusResponse) string {
	text := Ago(status.GetLastBackupTime())
	if n := status.GetUnprotectedClaimCount(); n > 0 && status.GetLastBackupTime() != nil {
		return text + "; " + Count(n, "claim") + " never"
	}
	return text
}

// Sentence turns a cause into a sentence. A cause that begins with a host name keeps its case.
func Sentence(cause string) string {
	word, _, _ := strings.Cut(cause, " ")
	isHost := strings.Contains(word, ".")
	if word != "" && word[0] < utf8.RuneSelf && !isHost {
		cause = strings.ToUpper(cause[:1]) + cause[1:]
	}
	return strings.TrimSuffix(cause, ".") + "."
}
