package rules

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// intended returns the patterns of testdata/on-purpose.txt.
var intended = sync.OnceValue(func() (out []*regexp.Regexp) {
	b, err := os.ReadFile("testdata/on-purpose.txt")
	if err != nil {
		panic(err)
	}
	for line := range strings.Lines(string(b)) {
		line = strings.TrimSpace(line)
		if line != "" && !strings.HasPrefix(line, "#") {
			out = append(out, regexp.MustCompile("(?s)"+line))
		}
	}
	return out
})

// onPurpose reports whether a difference is listed with a reason.
func onPurpose(line string) bool {
	return slices.ContainsFunc(intended(), func(r *regexp.Regexp) bool { return r.MatchString(line) })
}
