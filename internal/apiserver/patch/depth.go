package patch

import (
	"fmt"
	"strings"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

const (
	// maxDepth limits the nesting of embedded JSON, custom resources and schemas. Go's decoders refuse a whole list
	// if one item takes it beyond 10,000 levels.
	maxDepth = 200
	// maxFieldSetDepth limits field sets. They add the path to a value, and those that the server
	// has computed must pass at the next write.
	maxFieldSetDepth = maxDepth + 50
	// maxPatchDepth limits the nesting of any patch.
	maxPatchDepth = 1000
	// maxLevelBytes limits the levels that a patch enters, times the bytes that it works on. The library for JSON and merge
	// patches keeps a copy of the text below each of these levels.
	maxLevelBytes = 128 << 20
)

// patchLevels returns how many levels a patch may enter in documents of size bytes.
func patchLevels(size int) int {
	return min(maxPatchDepth, maxLevelBytes/max(size, 1))
}

func patchTooDeep(limit int) error {
	return apierr.TooLarge("at this size, a patch %s; update the object instead", depthProblem(limit))
}

// checkOperations applies patchLevels to a JSON patch. size is that of the patch and the document together.
func checkOperations(ops jsonpatch.Patch, size int) error {
	var longest, shifted, copied int
	for _, op := range ops {
		path, _ := op.Path() // the library reports a missing path
		from, _ := op.From()
		target := strings.Count(path, "/")
		source := strings.Count(from, "/")
		longest = max(longest, target, source)
		kind := op.Kind()
		if kind == "move" || kind == "copy" { // short paths reach any depth if values change their level
			shifted += max(target-source, source-target)
		}
		if kind == "copy" { // at most doubles the document
			copied = min(2*copied+size, maxCopied)
		}
	}
	limit := patchLevels(size + copied)
	left := limit - longest - shifted
	if left < 0 {
		return patchTooDeep(limit)
	}
	for _, op := range ops {
		// Only a test enters its value.
		if value := op["value"]; value != nil && op.Kind() == "test" && textDeeperThan(*value, left) {
			return patchTooDeep(limit)
		}
	}
	return nil
}

func depthProblem(limit int) string {
	return fmt.Sprintf("must be nested at most %d levels deep", limit)
}

// textDeeperThan reports whether JSON text, which need not be valid, has more than limit levels.
func textDeeperThan(text []byte, limit int) bool {
	depth := 0
	quoted := false
	for i := 0; i < len(text) && depth <= limit; i++ {
		switch c := text[i]; {
		case c == '"':
			quoted = !quoted
		case quoted && c == '\\':
			i++
		case quoted:
		case c == '{', c == '[':
			depth++
		case c == '}', c == ']':
			depth = max(depth-1, 0)
		}
	}
	return depth > limit
}

// contentDeeperThan reports whether decoded JSON has a value inside more than limit maps and lists.
func contentDeeperThan(content any, limit int) bool {
	switch content := content.(type) {
	case map[string]any:
		for _, entry := range content {
			if limit == 0 || contentDeeperThan(entry, limit-1) {
				return true
			}
		}
	case []any:
		for _, entry := range content {
			if limit == 0 || contentDeeperThan(entry, limit-1) {
				return true
			}
		}
	}
	return false
}
