// Package names derives the names of Kubernetes objects from the names in a Compose file, which may be any text.
package names

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// MaxLength is the length of the longest name. It leaves room for a prefix or suffix within a DNS label.
const MaxLength = 45

var invalid = regexp.MustCompile(`[^a-z0-9-]+`)

// Label returns a DNS label that resembles text. Different texts may give the same label.
func Label(text string) string {
	if label := simplify(text); label != "" && len(label) <= MaxLength {
		return label
	}
	return Hashed(text, text)
}

// hashSuffix matches the results of Hashed.
var hashSuffix = regexp.MustCompile(`-[0-9a-f]{10}$`)

// Distinct returns a label that no other text gives. That is text itself if it is a valid label, and does not end like a hash.
func Distinct(text string) string {
	if Label(text) == text && !hashSuffix.MatchString(text) {
		return text
	}
	return Hashed(text, text)
}

// Hashed returns a DNS label that resembles text, and ends with a hash of the parts.
func Hashed(text string, parts ...string) string {
	h := sha256.New()
	for _, part := range parts {
		_, _ = fmt.Fprintf(h, "%d:%s", len(part), part) // a hash accepts all writes
	}
	sum := hex.EncodeToString(h.Sum(nil)[:5])
	label := simplify(text)
	label = strings.TrimRight(label[:min(len(label), MaxLength-len(sum)-1)], "-")
	if label == "" {
		label = "x"
	}
	return label + "-" + sum
}

func simplify(text string) string {
	return strings.Trim(invalid.ReplaceAllString(strings.ToLower(text), "-"), "-")
}

// Set maps the names that are in use to their owners.
type Set map[string]string

// Reserve gives a name to owner, unless the name is in use.
func (s Set) Reserve(name, owner string) {
	if _, used := s[name]; !used {
		s[name] = owner
	}
}

// Take returns a label for owner that resembles text. It has a hash if another owner has the plain label. The same
// arguments give the same label.
func (s Set) Take(text, owner string) string {
	name := Label(text)
	for attempt := 0; ; attempt++ { // each further attempt needs another name in s
		s.Reserve(name, owner)
		if s[name] == owner {
			return name
		}
		name = Hashed(text, owner, strconv.Itoa(attempt))
	}
}
