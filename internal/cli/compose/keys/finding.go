package keys

import (
	"strconv"
	"strings"
	"unicode"
)

// Finding is a refusal or a warning.
type Finding struct {
	// Service is empty if the finding concerns the project.
	Service string
	// Key is a key of the service, such as "deploy.mode". Without a service, it is a key of the file or a flag.
	Key             string
	Problem, Remedy string
}

// String returns the finding as one line. Control characters from the file do not reach the terminal.
func (f Finding) String() string {
	text := f.Key + ": " + f.Problem
	if f.Service != "" {
		text = "services." + f.Service + "." + text
	}
	if f.Remedy != "" {
		text += "; " + f.Remedy
	}
	var b strings.Builder
	for _, r := range text {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return b.String()
}
