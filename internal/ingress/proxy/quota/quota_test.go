package quota

import "testing"

func TestNamespaceLeavesHalf(t *testing.T) {
	q := New(16)
	take := func(namespace string) (n int) {
		for q.Acquire(namespace, 1) {
			n++
		}
		return n
	}
	if a, b, c := take("a"), take("b"), take("c"); a != 8 || b != 4 || c != 2 {
		t.Errorf("three namespaces got %d, %d and %d, want 8, 4 and 2", a, b, c)
	}
	q.Release("a", 8)
	if d := take("d"); d != 5 || len(q.held) != 3 {
		t.Errorf("after a release, a namespace got %d and %d are known, want 5 and 3", d, len(q.held))
	}
}
