package urlpath

import (
	"errors"
	"slices"
	"strings"
)

// These limit the readings of a path, and their bytes.
const (
	maxReadings     = 64
	maxReadingBytes = 256 << 10
)

var errAmbiguous = errors.New("path has too many readings")

// readers has what servers, frameworks and the proxies between them do to a decoded path, in any order.
var readers = [...]func(string) string{
	mergeSlashes,
	dropParameters,
	func(path string) string { return strings.ReplaceAll(path, "%2F", "/") },
	func(path string) string { return strings.ReplaceAll(path, `\`, "/") },
	dropHost,
	dropLineEnds,
	firstLine,
}

// newPath takes a result of normaliseEscapes.
func newPath(escaped string) (Path, error) {
	decoded := decode(escaped)
	all := []string{decoded}
	size := 0
	add := func(reading string) {
		if !slices.Contains(all, reading) {
			all = append(all, reading)
			size += len(reading)
		}
	}
	hiddenDots := false
	for i := 0; i < len(all); i++ {
		for _, read := range readers {
			add(read(all[i]))
		}
		if hasDotSegment(all[i]) {
			resolved, ok := resolveDots(all[i])
			if !ok {
				return Path{}, errClimbs
			}
			hiddenDots = true
			add(resolved)
		}
		if len(all) > maxReadings || size > maxReadingBytes {
			return Path{}, errAmbiguous
		}
	}
	// Servlet containers drop parameters before they decode. No reading tells %3B from a semicolon, so .%3B/..; would lead elsewhere.
	if hiddenDots && hasBothSemicolons(escaped) {
		return Path{}, errAmbiguous
	}
	return Path{Escaped: escaped, Decoded: decoded, Readings: all[1:], hiddenDots: hiddenDots}, nil
}

// hasBothSemicolons reports whether a path has a literal semicolon and an escaped one.
func hasBothSemicolons(escaped string) bool {
	return strings.Contains(escaped, ";") && strings.Contains(strings.ToUpper(escaped), "%3B")
}

// resolveDots removes dot segments as RFC 3986 does. It reports false if the path climbs above the root.
func resolveDots(path string) (string, bool) {
	var segments []string
	var endsInDots bool
	for segment := range strings.SplitSeq(path[1:], "/") {
		endsInDots = segment == "." || segment == ".."
		switch {
		case !endsInDots:
			segments = append(segments, segment)
		case segment == ".." && len(segments) == 0:
			return "", false
		case segment == "..":
			segments = segments[:len(segments)-1]
		}
	}
	if endsInDots {
		segments = append(segments, "")
	}
	return "/" + strings.Join(segments, "/"), true
}

func hasDotSegment(path string) bool {
	return strings.Contains(path, "/./") || strings.Contains(path, "/../") ||
		strings.HasSuffix(path, "/.") || strings.HasSuffix(path, "/..")
}

func mergeSlashes(path string) string {
	for strings.Contains(path, "//") {
		path = strings.ReplaceAll(path, "//", "/")
	}
	return path
}

func dropParameters(path string) string {
	if !strings.Contains(path, ";") {
		return path
	}
	segments := strings.Split(path, "/")
	for i, segment := range segments {
		segments[i], _, _ = strings.Cut(segment, ";")
	}
	return strings.Join(segments, "/")
}

// dropHost reads //a/b as a parser of URLs does: as the path /b on the host a.
func dropHost(path string) string {
	if !strings.HasPrefix(path, "//") {
		return path
	}
	_, rest, _ := strings.Cut(strings.TrimLeft(path, "/"), "/")
	return "/" + rest
}

const lineEnds = "\r\n"

func dropLineEnds(path string) string {
	return strings.ReplaceAll(strings.ReplaceAll(path, "\r", ""), "\n", "")
}

// firstLine reads a path as a regular expression does that stops at a line end.
func firstLine(path string) string {
	if end := strings.IndexAny(path, lineEnds); end >= 0 {
		return path[:end]
	}
	return path
}
