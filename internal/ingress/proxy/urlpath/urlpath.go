// Package urlpath normalises the paths of requests, so that a proxy and its backend agree on what was requested.
package urlpath

import (
	"errors"
	"slices"
	"strconv"
	"strings"
)

// Path is a path without empty segments and dot segments.
type Path struct {
	// Escaped is the form for URLs. Reserved characters are escaped if the client escaped them, and unreserved ones never.
	Escaped string
	// Decoded is the form for matching. Its only escapes are %2F and %25.
	Decoded string
	// Readings lists what else servers make of Decoded: some take %2F or a backslash for a slash, and some drop the
	// parameters that follow a semicolon. No reading has a dot segment.
	Readings []string
}

var (
	errSyntax = errors.New("malformed path")
	errClimbs = errors.New("path has a dot segment that cannot be resolved")
)

// Parse normalises a path as it was sent.
func Parse(raw string) (Path, error) {
	if isNormal(raw) {
		return Path{Escaped: raw, Decoded: raw}, nil
	}
	escaped, err := normaliseEscapes(raw)
	if err != nil {
		return Path{}, err
	}
	if escaped, err = resolve(escaped); err != nil {
		return Path{}, err
	}
	return newPath(escaped)
}

// Rewrite returns a target path in which $1 to $9 are replaced by groups[1] to groups[9], which are parts of a Decoded
// path. A result with a dot segment is an error, so a client cannot leave the target's directory.
func Rewrite(target string, groups []string) (Path, error) {
	raw := []byte("/")
	for i := 0; i < len(target); i++ {
		if target[i] != '$' || i+1 == len(target) || target[i+1] < '1' || target[i+1] > '9' {
			raw = append(raw, target[i])
			continue
		}
		i++
		if n := int(target[i] - '0'); n < len(groups) {
			raw = append(raw, groups[n]...)
		}
	}
	escaped, err := normaliseEscapes(string(raw))
	if err != nil {
		return Path{}, err
	}
	return newPath(mergeSlashes(escaped))
}

func newPath(escaped string) (Path, error) {
	all := []string{decode(escaped)}
	// Servers drop parameters before or after they decode.
	for _, read := range []func(string) string{dropParameters, asSlash("%2F"), asSlash(`\`), dropParameters} {
		for _, path := range all {
			if reading := mergeSlashes(read(path)); !slices.Contains(all, reading) {
				all = append(all, reading)
			}
		}
	}
	if slices.ContainsFunc(all, hasDotSegment) {
		return Path{}, errClimbs
	}
	return Path{Escaped: escaped, Decoded: all[0], Readings: all[1:]}, nil
}

func isUnreserved(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-' || c == '.' || c == '_' || c == '~'
}

// isNormal recognises most normal paths without allocating.
func isNormal(path string) bool {
	for i := range len(path) {
		if c := path[i]; c != '/' && !isUnreserved(c) || i > 0 && path[i-1] == '/' && (c == '/' || c == '.') {
			return false
		}
	}
	return strings.HasPrefix(path, "/")
}

// normaliseEscapes decodes unreserved characters, and escapes the bytes that a URL must not contain. It refuses NUL, at
// which C programs stop reading, and line ends, at which regular expressions stop matching.
func normaliseEscapes(raw string) (string, error) {
	if !strings.HasPrefix(raw, "/") {
		return "", errSyntax
	}
	const hex = "0123456789ABCDEF"
	out := make([]byte, 0, len(raw))
	for raw != "" {
		c := raw[0]
		size := 1
		if c == '%' {
			n, err := strconv.ParseUint(raw[1:min(3, len(raw))], 16, 8)
			if err != nil || len(raw) < 3 {
				return "", errSyntax
			}
			c = byte(n)
			size = 3
		}
		switch {
		case c == 0 || c == '\r' || c == '\n':
			return "", errSyntax
		case isUnreserved(c):
			out = append(out, c)
		case size == 3 || strings.IndexByte("/!$&'()*+,;=:@[]", c) >= 0:
			out = append(out, raw[:size]...)
		default:
			out = append(out, '%', hex[c>>4], hex[c&15])
		}
		raw = raw[size:]
	}
	return string(out), nil
}

// decode takes a result of normaliseEscapes.
func decode(escaped string) string {
	out := make([]byte, 0, len(escaped))
	for i := 0; i < len(escaped); i++ {
		if escaped[i] != '%' {
			out = append(out, escaped[i])
			continue
		}
		switch c, _ := strconv.ParseUint(escaped[i+1:i+3], 16, 8); c {
		case '/':
			out = append(out, "%2F"...)
		case '%':
			out = append(out, "%25"...)
		default:
			out = append(out, byte(c))
		}
		i += 2
	}
	return string(out)
}

// resolve removes empty segments and dot segments.
func resolve(path string) (string, error) {
	var segments []string
	var isDirectory bool
	for segment := range strings.SplitSeq(path, "/") {
		isDirectory = segment == "" || segment == "." || segment == ".."
		switch {
		case !isDirectory:
			segments = append(segments, segment)
		case segment == ".." && len(segments) == 0:
			return "", errClimbs
		case segment == "..":
			segments = segments[:len(segments)-1]
		}
	}
	if isDirectory {
		segments = append(segments, "")
	}
	return "/" + strings.Join(segments, "/"), nil
}

func hasDotSegment(path string) bool {
	return strings.Contains(path+"/", "/./") || strings.Contains(path+"/", "/../")
}

func mergeSlashes(path string) string {
	for strings.Contains(path, "//") {
		path = strings.ReplaceAll(path, "//", "/")
	}
	return path
}

func asSlash(separator string) func(string) string {
	return func(path string) string { return strings.ReplaceAll(path, separator, "/") }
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
