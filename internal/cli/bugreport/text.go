package bugreport

import (
	"errors"
	"slices"
	"strings"
	"unicode"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

// removed replaces what the report must not contain.
const removed = "[removed]"

// knownCauses has the fixed phrases of the kernel, of Go's libraries and of Wherry that survive in a text that is removed.
var knownCauses = []string{
	"address already in use", "broken pipe", "cannot allocate memory", "connection refused", "connection reset",
	"device or resource busy", "directory not empty", "disk quota exceeded", "exec format error", "file exists",
	"input/output error", "invalid argument", "is a directory", "network is unreachable", "no route to host",
	"no space left on device", "no such device", "no such file or directory", "no such process", "not a directory",
	"operation not permitted", "operation not supported", "permission denied", "read-only file system", "too many open files",

	"context canceled", "deadline exceeded", "timed out", "i/o timeout", "no such host", "unexpected eof",
	"certificate has expired", "unknown authority", "bad certificate", "executable file not found",
	"nil pointer dereference", "index out of range", "slice bounds out of range", "nil map", "closed channel",

	"already exists", "not found", "forbidden", "unauthorized", "too many requests", "is invalid", "exceeded quota",
	"the object has been modified", "failed calling webhook", "denied the request", "violates podsecurity", "no leader",
	"liveness probe", "readiness probe", "startup probe", "errimagepull", "imagepullbackoff", "cannot be pulled", "keeps ending",
	"already present", "successfully pulled", "imported on this machine", "as it ran on this machine before",

	"no kubeconfig found", "error loading config file", "invalid configuration", "does not use TLS", "getting credentials",
	"is lost", "has no session", "busy with another report",
}

// summarize replaces a text that may quote anything. No byte of the result comes from the text.
func summarize(text string) string {
	lower := strings.ToLower(text)
	var found []string
	for _, cause := range knownCauses {
		if strings.Contains(lower, strings.ToLower(cause)) {
			found = append(found, cause)
		}
	}
	switch {
	case text == "":
		return ""
	case len(found) == 0:
		return removed
	default:
		return "[removed; mentions: " + strings.Join(found, ", ") + "]"
	}
}

// summarizeError is for the errors of clients, which may quote the kubeconfig or the answer of a proxy.
func summarizeError(err error) error {
	if err == nil {
		return nil
	}
	return errors.New(summarize(err.Error()))
}

var namePattern = lazyregexp.New(`^[\w./:-]*$`)

// filterName is for the fields of an Event that should be names. The API accepts any text in them.
func filterName(text string) string {
	return filter(text, namePattern().MatchString(text))
}

// filter returns a text that is known to be harmless, and the summary of any other text.
func filter(text string, harmless bool) string {
	if harmless {
		return withoutCredentials(text)
	}
	return summarize(text)
}

var (
	urlPattern  = lazyregexp.New(`://\S+`)
	hostPattern = lazyregexp.New(`^://([\w.-]*|\[[\w.:]*\])(:\d+)?([/?#]|$)`)
	wordWithAt  = lazyregexp.New(`[^\s"]*@[^\s"]*`)
	digest      = lazyregexp.New(`@sha\d+:`)
	// An unterminated quotation extends to the end of its line.
	quotation = lazyregexp.New(`"(\\.|[^"\\\n])*"?`)
	yamlError = lazyregexp.New(`(yaml:( line \d+:)?) .*`)
)

// withoutCredentials shortens URLs, and removes words such as USER:PASSWORD@HOST/IMAGE.
func withoutCredentials(text string) string {
	return wordWithAt().ReplaceAllStringFunc(shortenURLs(text), func(word string) string {
		if strings.Contains(digest().ReplaceAllString(word, ""), "@") {
			return removed
		}
		return word
	})
}

// shortenURLs removes everything but the scheme and the host from the URLs of a text. The end of a password cannot be
// recognized, so a URL with credentials loses its host too.
func shortenURLs(text string) string {
	return urlPattern().ReplaceAllStringFunc(text, func(match string) string {
		url := strings.TrimRight(match, `"',.:;)`)
		host := strings.TrimRight(hostPattern().FindString(url), "?#")
		switch {
		case host == "", strings.Contains(url, "@"):
			return "://" + removed + match[len(url):]
		case host == url:
			return match
		default:
			return strings.TrimSuffix(host, "/") + "/" + removed + match[len(url):]
		}
	})
}

// withoutQuotations is for Wherry's errors about a machine, which may quote a file with settings.
func withoutQuotations(text string) string {
	text = yamlError().ReplaceAllString(text, "$1 "+removed)
	return withoutCredentials(quotation().ReplaceAllString(text, removed))
}

// printable replaces invalid UTF-8 and the characters that control a terminal, except line breaks and tabs.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsGraphic(r) || r == '\n' || r == '\t' {
			return r
		}
		return unicode.ReplacementChar
	}, text)
}

// maxLine limits a text that is shown as a line or in a table.
const maxLine = 1000

// singleLine returns a text of limited length that cannot add rows or columns to a table.
func singleLine(text string) string {
	text = strings.Join(strings.Fields(text), " ")
	if len(text) > maxLine {
		return text[:maxLine] + "…"
	}
	return text
}

// listed reports whether an allow list has an entry. Entries are separated by commas or line breaks.
func listed(list string) func(entry string) bool {
	entries := strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == '\n' })
	for i, entry := range entries {
		entries[i] = strings.TrimSpace(entry)
	}
	return func(entry string) bool { return entry != "" && slices.Contains(entries, entry) }
}
