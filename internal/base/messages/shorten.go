package messages

import (
	"fmt"
	"strings"
)

// Shorten limits a text to a number of characters. A message that quotes a node or a webhook needs a limit before it is stored.
func Shorten(text string, characters int) string { return fmt.Sprintf("%.*s", characters, text) }

// ShortenBytes limits a text to a number of bytes. It drops what is not UTF-8, such as a character that the limit has split.
func ShortenBytes(text string, bytes int) string {
	return strings.ToValidUTF8(text[:min(len(text), bytes)], "")
}
