package routing

import "bytes"

// DecodedSize estimates the memory of a part of a table from its JSON. The result is at least the length of the JSON.
func DecodedSize(encoded []byte) int {
	const perString = 24 // a string in a list takes far more memory than its quotes and comma
	return len(encoded) + perString*bytes.Count(encoded, []byte(`","`))
}
