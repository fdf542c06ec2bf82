// Package urlpath normalises the paths of requests, so that a proxy and its backend agree on what was requested.
package urlpath

import (
	"errors"
	"strconv"
	"strings"
)

// Path is a path without dot segments.
type Path struct {
	// Escaped is the form for URLs. Reserved characters are escaped if the client escaped them, and unreserved ones never.
	Escaped string
	// Decoded is the form for matching. Its only escapes are %2F and %25.
	Decoded string
	// Readings lists what else servers make of Decoded; see readers.
	Readings []string
	// hiddenDots means that a reading has a dot segment, as that of /a/..%2Fb does.
	hiddenDots bool
}

// Irregular reports whether a reading has a dot segment, or the path has a line end.
func (p Path) Irregular() bool { return p.hiddenDots || strings.ContainsAny(p.Decoded, lineEnds) }

// WithoutParameters returns Decoded as a servlet container reads it: /shop for /shop;jsessionid=1. It reports whether that is
// the path's only other reading.
func (p Path) WithoutParameters() (string, bool) {
	bare := dropParameters(p.Decoded)
	return bare, len(p.Readings) == 1 && p.Readings[0] == bare
}

var (
	errSyntax = errors.New("malformed path")
	errClimbs = errors.New("path has a dot segment that cannot be resolved")
)

// MaxExpanded limits the bytes that result from a template, which can repeat a long part of the request many times.
const MaxExpanded = 64 << 10

// ErrTooLong means that a result would exceed MaxExpanded.
var ErrTooLong = errors.New("the resulting URL is too long")

// Parse normalises a path as it was sent. The result has no empty segments.
func Parse(raw string) (Path, error) {
	if isNormal(raw) {
		return Path{Escaped: raw, Decoded: raw}, nil
	}
	escaped, err := normalise(raw)
	if err != nil {
		return Path{}, err
	}
	return newPath(escaped)
}

// Decoded returns the Decoded form of a configured path, without the cost of its readings. The path of a request needs Parse.
func Decoded(raw string) (string, error) {
	if isNormal(raw) {
		return raw, nil
	}
	escaped, err := normalise(raw)
	return decode(escaped), err
}

// normalise returns the Escaped form of a path.
func normalise(raw string) (string, error) {
	escaped, err := normaliseEscapes(raw)
	if err != nil {
		return "", err
	}
	resolved, ok := resolveDots(mergeSlashes(escaped))
	if !ok {
		return "", errClimbs
	}
	return resolved, nil
}

// Unmerged is like Parse, but preserves empty segments, as in the key of an S3 object. It reports false if the path has
// none, has dot segments too, or is invalid.
func Unmerged(raw string) (Path, bool) {
	if !strings.Contains(raw, "//") {
		return Path{}, false
	}
	escaped, err := normaliseEscapes(raw)
	if err != nil || hasDotSegment(escaped) {
		return Path{}, false
	}
	path, err := newPath(escaped)
	return path, err == nil
}

// Rewrite returns a target path in which $1 to $9 are replaced by groups[1] to groups[9], which are parts of a Decoded
// path. A result with a dot segment is an error, so a client cannot leave the target's directory.
func Rewrite(target string, groups []string) (Path, error) {
	raw, err := Substitute(target, groups, func(group string) string { return group })
	if err != nil {
		return Path{}, err
	}
	escaped, err := normaliseEscapes("/" + raw)
	if err != nil {
		return Path{}, err
	}
	path, err := newPath(mergeSlashes(escaped))
	if err == nil && path.hiddenDots {
		return Path{}, errClimbs
	}
	return path, err
}

// startsWithGroup reports whether a text begins with one of $1 to $9.
func startsWithGroup(text string) bool {
	return len(text) >= 2 && text[0] == '$' && '1' <= text[1] && text[1] <= '9'
}

// Substitute replaces $1 to $9 in a text by what encode makes of groups[1] to groups[9].
func Substitute(text string, groups []string, encode func(string) string) (string, error) {
	var out []byte
	for i := 0; i < len(text); i++ {
		if !startsWithGroup(text[i:]) {
			out = append(out, text[i])
			continue
		}
		i++
		if n := int(text[i] - '0'); n < len(groups) {
			out = append(out, encode(groups[n])...)
		}
		if len(out) > MaxExpanded {
			return "", ErrTooLong
		}
	}
	return string(out), nil
}

// Split separates a path from its query and fragment. suffix is empty or begins with ? or #, and is in the form for URLs.
func Split(target string) (path, suffix string) {
	end := strings.IndexAny(target, "?#")
	if end < 0 {
		return target, ""
	}
	return target[:end], escapeExcept(target[end:], "%?#"+delimiters)
}

// Escape returns a part of a Decoded path in the form for the path of a URL.
func Escape(part string) string { return escapeExcept(part, "%"+delimiters) }

// EscapeQuery returns a part of a Decoded path in the form for the value of a parameter.
func EscapeQuery(part string) string { return escapeExcept(part, "%/") }

// delimiters has the reserved characters that a path may contain.
const delimiters = "/!$&'()*+,;=:@[]"

func escapeExcept(text, allowed string) string {
	out := make([]byte, 0, len(text))
	for _, c := range []byte(text) {
		if isUnreserved(c) || strings.IndexByte(allowed, c) >= 0 {
			out = append(out, c)
		} else {
			out = appendEscape(out, c)
		}
	}
	return string(out)
}

func appendEscape(out []byte, c byte) []byte {
	const hex = "0123456789ABCDEF"
	return append(out, '%', hex[c>>4], hex[c&15])
}

func isUnreserved(c byte) bool {
	switch {
	case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		return true
	}
	return c == '-' || c == '.' || c == '_' || c == '~'
}

// isNormal recognises most normal paths without allocating.
func isNormal(path string) bool {
	for i := range len(path) {
		c := path[i]
		if c != '/' && !isUnreserved(c) {
			return false
		}
		startsSegment := i > 0 && path[i-1] == '/'
		if startsSegment && (c == '/' || c == '.') { // an empty segment, or perhaps a dot segment
			return false
		}
	}
	return strings.HasPrefix(path, "/")
}

// normaliseEscapes decodes unreserved characters, and escapes the bytes that a URL must not contain. It refuses NUL, at
// which C programs stop reading.
func normaliseEscapes(raw string) (string, error) {
	if !strings.HasPrefix(raw, "/") {
		return "", errSyntax
	}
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
		case c == 0:
			return "", errSyntax
		case isUnreserved(c):
			out = append(out, c)
		case size == 3 || strings.IndexByte(delimiters, c) >= 0:
			out = append(out, raw[:size]...)
		default:
			out = appendEscape(out, c)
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
