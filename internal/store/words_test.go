package store

import (
	"encoding/binary"
	"strings"
	"testing"
)

// A tenant can replace the labels and owners of one object again and again, within its quota.
func TestOnlySmallWordsAreRetained(t *testing.T) {
	for _, tt := range []struct {
		name       string
		size, want int
	}{
		{"small", 100, 1},
		{"large", 1 << 20, 0},
	} {
		text := strings.Repeat("x", tt.size)
		word := append(binary.AppendUvarint(nil, uint64(tt.size)), text...)
		w := newWords()
		var d decoder
		labels := w.stringMap(append(word, word...), &d)
		owners := w.list(word, &d)
		if d.bad || labels[text] != text || len(owners) != 1 || owners[0] != text {
			t.Errorf("%s: the values are not decoded", tt.name)
		}
		if len(w.texts) != tt.want || len(w.maps) != tt.want || len(w.lists) != tt.want {
			t.Errorf("%s: retains %d texts, %d maps and %d lists, want %d each",
				tt.name, len(w.texts), len(w.maps), len(w.lists), tt.want)
		}
	}
}
