package main

import (
	"regexp"
	"strings"
)

// part is a part of Kubernetes that Wherry does not have yet.
type part struct {
	name  string
	tests *regexp.Regexp // the tests that need the part
}

type parts []part

// unbuilt is the list of missing parts. When you build a part, delete its line.
var unbuilt = parts{}

// needed returns the name of the missing part that a test needs, or "".
func (p parts) needed(test string) string {
	for _, part := range p {
		if part.tests.MatchString(test) {
			return part.name
		}
	}
	return ""
}

// skip returns a pattern that matches the tests of all missing parts, and the tests that match
// the pattern also.
func (p parts) skip(also string) string {
	var all []string
	if also != "" {
		all = append(all, also)
	}
	for _, part := range p {
		all = append(all, part.tests.String())
	}
	return strings.Join(all, "|")
}
