package patch

import "fmt"

const (
	// maxDepth limits the nesting of embedded JSON, custom resources and schemas. Go's decoders refuse a whole list
	// if one item takes it beyond 10,000 levels.
	maxDepth = 200
	// maxFieldSetDepth limits an object's own field sets. They add the path to a value, and those that the server
	// has computed must pass at the next write.
	maxFieldSetDepth = maxDepth + 50
)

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
