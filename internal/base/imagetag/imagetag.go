// Package imagetag compares the tags of images. Tags follow no standard, so a tag is compared only with tags of
// the same pattern: the same text around the same number of numbers.
package imagetag

import (
	"bytes"
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Step is the size of a change between two images. A larger Step is a larger change.
type Step int

// The steps.
const (
	None  Step = iota
	Patch      // the third or a later number
	Minor      // the second number
	Major      // the first number
)

// Newer has the newest tag for each size of step from a tag. A field is empty if there is no such tag.
type Newer struct {
	Patch string `json:"patch,omitempty"`
	Minor string `json:"minor,omitempty"`
	Major string `json:"major,omitempty"`
}

// Find returns the newest successors of current among tags.
func Find(current string, tags []string) Newer {
	all := Successors(current, tags)
	return Newer{Patch: cmp.Or(all[Patch]...), Minor: cmp.Or(all[Minor]...), Major: cmp.Or(all[Major]...)}
}

// MaxSuccessors limits the successors for one size of step. A parsed tag takes up to a kilobyte, and a list can have 300,000.
const MaxSuccessors = 1000

// Successors returns up to MaxSuccessors successors of current among tags for each size of step, the newest first.
func Successors(current string, tags []string) map[Step][]string {
	from, ok := parse(current)
	if !ok {
		return nil
	}
	later := map[Step][]version{}
	for _, tag := range tags {
		v, ok := parse(tag)
		if !ok {
			continue
		}
		step := from.stepTo(v)
		if step == None {
			continue
		}
		later[step] = append(later[step], v)
		if len(later[step]) == 2*MaxSuccessors {
			later[step] = newest(later[step])
		}
	}
	all := map[Step][]string{}
	for step, versions := range later {
		for _, v := range newest(versions) {
			all[step] = append(all[step], v.tag)
		}
	}
	return all
}

// newest sorts versions, the newest first, and returns up to MaxSuccessors.
func newest(versions []version) []version {
	slices.SortStableFunc(versions, func(a, b version) int { return b.compare(a) })
	return versions[:min(len(versions), MaxSuccessors)]
}

// Pattern returns a tag with # for each number. A successor has the same pattern, which is a quick way to thin out a long list.
func Pattern(tag string) string {
	var pattern []byte
	for _, c := range []byte(tag) {
		switch {
		case c < '0' || c > '9':
			pattern = append(pattern, c)
		case !bytes.HasSuffix(pattern, []byte("#")):
			pattern = append(pattern, '#')
		}
	}
	return string(pattern)
}

// SameSeries reports whether two versions of one pattern differ only in their third or later numbers.
func SameSeries(a, b string) bool {
	series := func(tag string) []uint64 {
		v, _ := parse(tag)
		return v.release[:min(len(v.release), 2)]
	}
	return slices.Equal(series(a), series(b))
}

// IsVersion reports whether a tag can have successors. A tag such as latest cannot.
func IsVersion(tag string) bool {
	_, ok := parse(tag)
	return ok
}

// version is a parsed tag. For v1.24.3-alpine3.19 the pattern is v#.#.#-alpine#.#, the release is 1, 24, 3, and the
// variant is 3, 19.
type version struct {
	tag, pattern     string
	release, variant []uint64
}

// expressions are compiled at their first use, which most processes never reach.
type expressions struct{ tag, number, unstable, commit, build *regexp.Regexp }

var compiled = sync.OnceValue(func() expressions {
	return expressions{
		// A prefix, the release, and a suffix.
		tag:    regexp.MustCompile(`^(v?|[A-Za-z][A-Za-z._-]*[._-]v?)([0-9]+(?:\.[0-9]+)*)([A-Za-z_-][\w.-]*)?$`),
		number: regexp.MustCompile(`[0-9]+`),
		unstable: regexp.MustCompile(
			`(?i)(^|[^a-z])(alpha|beta|rc|pre|preview|dev|develop|nightly|snapshot|canary|unstable|test|pr)([^a-z]|$)|[0-9][ab][0-9]`),
		commit: regexp.MustCompile(`(^|[._-])g?([0-9a-f]{7,40})($|[._-])`),
		// The end of a pattern whose last number counts the builds of a release, as in -1, -r2 and -ls123.
		build: regexp.MustCompile(`(#-|[._-](r|ls|build|rev))#$`),
	}
})

// maxTag is the length of the longest valid tag.
const maxTag = 128

// parse returns false for a tag without a version, for a pre-release, and for a tag with the hash of a commit.
func parse(tag string) (version, bool) {
	if len(tag) > maxTag {
		return version{}, false
	}
	re := compiled()
	parts := re.tag.FindStringSubmatch(tag)
	if parts == nil || re.unstable.MatchString(tag) {
		return version{}, false
	}
	if hash := re.commit.FindStringSubmatch(tag); hash != nil && strings.ContainsAny(hash[2], "abcdef") {
		return version{}, false
	}
	var numbers []uint64
	for _, digits := range re.number.FindAllString(tag, -1) {
		n, err := strconv.ParseUint(digits, 10, 64)
		if err != nil {
			return version{}, false
		}
		numbers = append(numbers, n)
	}
	count := strings.Count(parts[2], ".") + 1
	return version{
		tag:     tag,
		pattern: Pattern(tag),
		release: numbers[:count],
		variant: numbers[count:],
	}, true
}

// compare orders two versions of one pattern, the older first.
func (v version) compare(other version) int {
	return cmp.Or(slices.Compare(v.release, other.release), slices.Compare(v.variant, other.variant))
}

// stepTo returns the size of the step from v to next, or None if next is no successor.
func (v version) stepTo(next version) Step {
	if v.pattern != next.pattern || next.compare(v) <= 0 || !v.sameVariant(next) {
		return None
	}
	for place, from := range v.release {
		switch to := next.release[place]; {
		case from == to:
		case !sameScheme(place, from, to):
			return None
		default:
			return max(Major-Step(place), Patch)
		}
	}
	return Patch // another build of the same release
}

// sameVariant reports whether next is the same variant as v. The numbers of a variant must stay, since they may
// name a database, as in -pg16. Only a final build number may change.
func (v version) sameVariant(next version) bool {
	fixed := len(v.variant)
	if fixed > 0 && compiled().build.MatchString(v.pattern) {
		fixed--
	}
	return slices.Equal(v.variant[:fixed], next.variant[:fixed])
}

// sameScheme reports whether a number can grow from one value to another within the same numbering. Repositories mix
// versions with dates and build numbers, and neither 20240101 nor 2021.11.10 is a successor of 3 or 4.6.0.
func sameScheme(place int, from, to uint64) bool {
	const year, maxMajorJump = 1000, 50
	if to >= year {
		return to/2 <= from
	}
	return place > 0 || to-from <= maxMajorJump
}
