package safeyaml

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"regexp"
	"unicode/utf8"
)

// tagDirective matches at the start of the text, after each of YAML's line breaks, and after a byte order mark.
var tagDirective = regexp.MustCompile(`(^|[\n\r\x{85}\x{2028}\x{2029}\x{feff}])%TAG[ \t]`)

// CheckDirectives refuses %TAG directives, without parsing the YAML: parsers copy a directive's prefix for each node with a tag.
func CheckDirectives(text []byte) error {
	decoded := asUTF8(text)
	if bytes.Contains(decoded, []byte("%TAG")) && !json.Valid(text) && tagDirective.Match(decoded) {
		return errors.New("yaml: %TAG directives are not supported")
	}
	return nil
}

// asUTF8 converts text that parsers read as UTF-16. Surrogates become replacement characters.
func asUTF8(text []byte) []byte {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(text, []byte{0xff, 0xfe}):
		order = binary.LittleEndian
	case bytes.HasPrefix(text, []byte{0xfe, 0xff}):
		order = binary.BigEndian
	default:
		return text
	}
	var decoded []byte
	for i := 0; i+1 < len(text); i += 2 {
		decoded = utf8.AppendRune(decoded, rune(order.Uint16(text[i:])))
	}
	return decoded
}
