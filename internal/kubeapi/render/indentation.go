package render

const (
	// Indentation may add freeIndentation bytes to a document, and maxGrowth times its size.
	freeIndentation = 64 << 10
	maxGrowth       = 8
	// foldingDepth is the depth from which YAML's lines have so little room that each space in a string may start a line.
	foldingDepth = 32
)

// mayIndent reports whether valid JSON keeps a proportionate size as indented JSON and as YAML: each line grows with its
// depth. Other documents are sent as compact JSON, which is also valid YAML.
func mayIndent(doc []byte) bool {
	const nextLine = 0x85 // ends U+0085, a line break in YAML
	room := freeIndentation + maxGrowth*int64(len(doc))
	var depth int64
	quoted := false
	for i := 0; i < len(doc) && room >= 0; i++ {
		breaks := false
		switch c := doc[i]; {
		case c == '"':
			quoted = !quoted
		case c == '\\':
			i++
			breaks = doc[i] != '"'
		case quoted && c == ' ':
			breaks = depth >= foldingDepth
		case quoted:
			breaks = c == nextLine
		case c == '{', c == '[':
			depth++
			breaks = doc[i+1] != '}' && doc[i+1] != ']'
		case c == '}', c == ']':
			depth--
			breaks = doc[i-1] != '{' && doc[i-1] != '['
		case c == ',':
			breaks = true
		}
		if breaks {
			room -= 2 * depth
		}
	}
	return room >= 0
}
