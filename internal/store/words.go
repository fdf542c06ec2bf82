package store

import "sync"

// words deduplicates values that many records share: resource names, namespaces, label sets,
// owners. A full table is simply cleared, which costs only memory.
type words struct {
	mu    sync.Mutex
	texts map[string]string
	maps  map[string]map[string]string
	lists map[string][]string
}

const (
	maxWords = 4096
	// maxWordBytes limits the values that are shared. A table retains its values after their records are gone, and no quota counts them.
	maxWordBytes = 1 << 10
)

// remember adds a value to a table, under its encoding.
func remember[V any](table map[string]V, encoded string, value V) {
	if len(encoded) > maxWordBytes {
		return
	}
	if len(table) >= maxWords {
		clear(table)
	}
	table[encoded] = value
}

func newWords() *words {
	return &words{texts: map[string]string{}, maps: map[string]map[string]string{}, lists: map[string][]string{}}
}

func (w *words) word(b []byte) string {
	if len(b) == 0 {
		return ""
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.wordLocked(b)
}

func (w *words) wordLocked(b []byte) string {
	if s, ok := w.texts[string(b)]; ok {
		return s
	}
	s := string(b)
	remember(w.texts, s, s)
	return s
}

// stringMap decodes a block of keys and values.
func (w *words) stringMap(block []byte, outer *decoder) map[string]string {
	if len(block) == 0 {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if m, ok := w.maps[string(block)]; ok {
		return m
	}
	m := map[string]string{}
	d := decoder{rest: block}
	for len(d.rest) > 0 && !d.bad {
		k := w.wordLocked(d.bytes())
		m[k] = w.wordLocked(d.bytes())
	}
	outer.bad = outer.bad || d.bad
	remember(w.maps, string(block), m)
	return m
}

// list decodes a block of strings.
func (w *words) list(block []byte, outer *decoder) []string {
	if len(block) == 0 {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if l, ok := w.lists[string(block)]; ok {
		return l
	}
	var l []string
	d := decoder{rest: block}
	for len(d.rest) > 0 && !d.bad {
		l = append(l, w.wordLocked(d.bytes()))
	}
	outer.bad = outer.bad || d.bad
	remember(w.lists, string(block), l)
	return l
}
