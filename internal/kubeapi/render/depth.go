package render

// maxMeanDepth bounds the mean nesting depth of the bytes of a document that is indented.
const maxMeanDepth = 32

// tooDeep reports whether indentation could multiply the size of a JSON document. Such a document is sent as compact JSON,
// which is also YAML. The bytes of strings count too, because YAML breaks strings into indented lines.
func tooDeep(doc []byte) bool {
	var depth, sum int64
	var quoted, escaped bool
	for _, c := range doc {
		sum += depth
		switch {
		case escaped:
			escaped = false
		case c == '"':
			quoted = !quoted
		case quoted:
			escaped = c == '\\'
		case c == '{' || c == '[':
			depth++
		case c == '}' || c == ']':
			depth--
		}
	}
	return sum > maxMeanDepth*int64(len(doc))
}
