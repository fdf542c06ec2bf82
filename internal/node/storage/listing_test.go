package storage

import "testing"

func TestCallersShareOnlyAListingThatHasNotBegun(t *testing.T) {
	var l listing[int]
	reads := 0
	read := func() (int, error) {
		reads++
		return reads, nil
	}
	var during func() (int, error)
	first, _ := l.join(func() (int, error) {
		during = l.join(read)
		return read()
	})()
	alsoDuring := l.join(read)
	second, _ := during()
	shared, _ := alsoDuring()
	if first != 1 || second != 2 || shared != 2 {
		t.Errorf("the callers get the readings %d, %d and %d, want 1, 2 and 2", first, second, shared)
	}
}
