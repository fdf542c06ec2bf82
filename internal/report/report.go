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
	if s.GetProject() != "" {
		return nameInProject(s)
	}
	kind := strings.ToLower(s.GetKind())
	if s.GetKind() == "PersistentVolumeClaim" {
		kind = "claim"
	}
	name := s.GetName()
	if s.GetNamespace() != "" {
		name = s.GetNamespace() + "/" + name
	}
	return strings.TrimSpace(kind + " " + quoteOdd(name))
}

// quoteOdd quotes a name with unusual characters. A path or the name of a role can be any text, and could pass for a remedy.
func quoteOdd(name string) string {
	if consistsOf(name, "-_./:@") {
		return name
	}
	return strconv.Quote(name)
}

// Affected names the first consequences of a problem, or returns "".
func Affected(p *wherryv1.Problem) string {
	consequences := p.GetConsequences()
	var names []string
	if !IsIgnored(p) { // that note is there to name its objects
		consequences = consequences[:min(len(consequences), maxAffected)]
	}
	for _, s := range consequences {
		names = append(names, Name(s))
	}
	return andMore(names, int(p.GetConsequenceCount()))
}

// andMore joins the first names of a longer list.
func andMore(names []string, total int) string {
	text := strings.Join(names, ", ")
	if more := total - len(names); more > 0 {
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
	var never []string
	if n := status.GetUnprotectedClaimCount(); n > 0 {
		never = append(never, Count(n, "claim"))
	}
	if n := status.GetUnprotectedDirectoryCount(); n == 1 {
		never = append(never, "1 directory")
	} else if n > 1 {
		never = append(never, fmt.Sprint(n, " directories"))
	}
	if len(never) == 0 || status.GetLastBackupTime() == nil {
		return text
	}
	return text + "; " + strings.Join(never, " and ") + " never"
}

// BackupLine is LastBackup with the paths that the backups leave out.
func BackupLine(status *wherryv1.GetStatusResponse) string {
	if len(status.GetOmittedPaths()) == 0 || status.GetLastBackupTime() == nil {
		return LastBackup(status)
	}
	return LastBackup(status) + "; without " + omittedPaths(status.GetOmittedPaths())
}

// omittedPaths names the first paths of a list.
func omittedPaths(list []*wherryv1.OmittedPath) string {
	const maxPaths = 3
	var names []string
	for _, p := range list[:min(len(list), maxPaths)] {
		names = append(names, fmt.Sprintf("%s (%s)", quoteOdd(p.GetPath()), p.GetNamespace()))
	}
	return andMore(names, len(list))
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

// ReasonIgnored is the reason of a Warning that `wherry why` repeats, and of the note that counts the objects with such Warnings.
const ReasonIgnored = "Ignored"

// IsIgnored reports whether a note or a step has ReasonIgnored.
func IsIgnored(p *wherryv1.Problem) bool { return p.GetReason() == ReasonIgnored }
