package patch

import (
	"encoding/json"
	"strings"
)

// shortKeyBytes is the encoded size up to which any key of a field set is cheap to compare. Most keys are that short.
const shortKeyBytes = 64

// costlyKey reports whether a key of a field set, as a JSON string, is long and identifies a list's item by a map or list.
// The library reads a whole map each time that it compares the key with another. Real items are identified by scalars.
func costlyKey(encoded []byte) bool {
	if len(encoded) <= shortKeyBytes {
		return false
	}
	var key string
	if err := json.Unmarshal(encoded, &key); err != nil {
		return true // the library's decoder is more lenient
	}
	switch {
	case strings.HasPrefix(key, "v:"):
		return textDeeperThan([]byte(key), 0)
	case strings.HasPrefix(key, "k:"):
		return textDeeperThan([]byte(key), 1)
	}
	return false
}
