// Package report holds what the command line, the web page and the control plane share about problems: their
// wording, and the receivers of alerts.
package report

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"k8s.io/apimachinery/pkg/util/duration"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
)

// The severities of problems.
const (
	// Critical means that something does not work.
	Critical = "critical"
	// Warning is the severity of all other problems.
	Warning = "warning"
)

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

// Age returns the time since a time in RFC 3339, or "" for any other text.
func Age(text string) string {
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return ""
	}
	return duration.HumanDuration(max(time.Since(t), 0))
}

// Ago is like Age for an event that may never have happened.
func Ago(text string) string {
	if text == "" {
		return "never"
	}
	return Age(text) + " ago"
}

// LastBackup says how far back the backups of the whole cluster reach, such as "6h ago; 1 claim never".
func LastBackup(status *wherryv1.GetStatusResponse) string {
	text := Ago(status.GetLastBackup())
	if n := status.GetClaimsWithoutBackup(); n > 0 && status.GetLastBackup() != "" {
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
