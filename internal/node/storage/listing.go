package storage

import "sync"

// listing lets concurrent callers share one reading of the disk, so that their number does not multiply its time and memory. The zero
// value is ready.
type listing[T any] struct {
	// reading is held while the disk is read.
	reading sync.Mutex

	mu sync.Mutex
	// next has not begun yet, so its result is current for every caller that waits. It may be nil.
	next func() (T, error)
}

// get returns the result of a call of read that has begun after get was called. The result must not be modified.
func (l *listing[T]) get(read func() (T, error)) (T, error) { return l.join(read)() }

// join returns the function that waits for the result of get.
func (l *listing[T]) join(read func() (T, error)) func() (T, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.next == nil {
		l.next = sync.OnceValues(func() (T, error) {
			l.reading.Lock()
			defer l.reading.Unlock()
			l.mu.Lock()
			l.next = nil
			l.mu.Unlock()
			return read()
		})
	}
	return l.next
}
