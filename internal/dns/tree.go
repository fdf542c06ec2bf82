package dns

import (
	"iter"
	"strings"

	"github.com/google/btree"
)

// tree is an ordered map whose copies share their unchanged parts.
type tree[V any] struct{ *btree.BTreeG[item[V]] }

type item[V any] struct {
	value V // first, so that an empty struct takes no space
	key   string
}

func newTree[V any]() tree[V] {
	const degree = 16
	return tree[V]{btree.NewG(degree, func(a, b item[V]) bool { return a.key < b.key })}
}

// clone may run while other goroutines read t, but not concurrently with another clone.
func (t tree[V]) clone() tree[V] { return tree[V]{t.Clone()} }

func (t tree[V]) put(key string, value V) { t.ReplaceOrInsert(item[V]{value, key}) }

func (t tree[V]) get(key string) (V, bool) {
	i, ok := t.Get(item[V]{key: key})
	return i.value, ok
}

func (t tree[V]) delete(key string) (V, bool) {
	i, ok := t.Delete(item[V]{key: key})
	return i.value, ok
}

// below returns the keys that begin with prefix, in order and without the prefix.
func (t tree[V]) below(prefix string) iter.Seq[string] {
	return func(yield func(string) bool) {
		t.AscendGreaterOrEqual(item[V]{key: prefix}, func(i item[V]) bool {
			rest, ok := strings.CutPrefix(i.key, prefix)
			return ok && yield(rest)
		})
	}
}

// hasPrefix reports whether a key begins with prefix.
func (t tree[V]) hasPrefix(prefix string) bool {
	for range t.below(prefix) {
		return true
	}
	return false
}
