package store

import (
	"context"
	"errors"
	"sync"
)

// ErrStopped is returned by Next after Stop.
var ErrStopped = errors.New("watch is stopped")

// Watch reads the ring of recent events at its own pace. It pulls events: nothing is queued for it,
// and objects are never copied. Only one goroutine at a time may call Next.
type Watch struct {
	mem     *Mem
	filter  Filter
	reached uint64 // the revision up to which Next has returned all events
	number  uint64 // number of the next event to read
	epoch   uint64 // epoch of the ring to which number refers
	batch   []Event
	wake    chan struct{}
	stop    chan struct{}
	once    sync.Once

	// While the watch is parked (guarded by parked.mu): its index in the list, and the number of
	// the event that woke it.
	slot  int
	woken uint64
}

const (
	batchEvents = 512       // maximum per call of Next; a revision is never split
	batchBytes  = 128 << 10 // maximum size of a batch's new records, because decryption copies them
	scanEvents  = 4096      // maximum read while holding the lock
)

// Watch implements Watcher for the events after revision from.
func (m *Mem) Watch(f Filter, from uint64) (*Watch, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if floor := m.ring.floorOf(f.Resource); from < floor {
		return nil, tooOld(from, floor)
	}
	if from > m.live.revision {
		return nil, tooNew(from, m.live.revision)
	}
	return &Watch{
		mem: m, filter: f, reached: from, number: m.ring.after(from), epoch: m.ring.epoch, slot: -1,
		wake: make(chan struct{}, 1), stop: make(chan struct{}),
	}, nil
}

// Next blocks until there are matching events. It returns a batch of them in order, each exactly
// once, and the revision up to which everything has been returned. If ctx ends first, it returns
// ctx's error together with that revision, which can be sent as a bookmark; the watch can continue
// with another call. The batch is valid until the next call. An error of kind apierr Expired means
// that the reader was too slow and the ring no longer has its events.
func (w *Watch) Next(ctx context.Context) (events []Event, upTo uint64, err error) {
	for {
		select {
		case <-w.stop:
			return nil, 0, ErrStopped
		default:
		}
		upTo, parked, err := w.scan()
		if err != nil {
			return nil, 0, err
		}
		w.reached = upTo
		if len(w.batch) > 0 {
			for i := range w.batch {
				e := &w.batch[i]
				e.New = w.mem.opener.open(e.New)
				e.Old = w.mem.opener.open(e.Old)
			}
			return w.batch, upTo, nil
		}
		if !parked {
			continue
		}
		select {
		case <-w.wake:
			w.number = w.woken
		case <-w.stop:
			w.mem.unpark(w)
			return nil, 0, ErrStopped
		case <-ctx.Done():
			if revision, quiet := w.mem.unpark(w); quiet {
				w.reached = revision
				return nil, revision, ctx.Err()
			}
			<-w.wake
			w.number = w.woken
		}
	}
}

// scan reads events until it has a full batch, has read scanEvents, or has reached the end of the
// ring. If scan reaches the end without a match, it parks the watch.
func (w *Watch) scan() (upTo uint64, parked bool, err error) {
	m := w.mem
	clear(w.batch)
	w.batch = w.batch[:0]
	m.mu.RLock()
	defer m.mu.RUnlock()
	r := &m.ring
	if w.epoch != r.epoch && w.reached >= r.floor && w.reached <= m.live.revision {
		w.number = r.after(w.reached)
		w.epoch = r.epoch
	}
	if w.epoch != r.epoch || w.number < r.first {
		return 0, false, tooOld(w.reached, r.floor)
	}
	var revision uint64
	size := 0
	for end := w.number + scanEvents; w.number < r.next; w.number++ {
		e := r.at(w.number)
		enough := len(w.batch) >= batchEvents || size >= batchBytes || w.number >= end
		if enough && e.Revision != revision { // the events of one revision are never split between batches
			return e.Revision - 1, false, nil
		}
		revision = e.Revision
		if w.filter.matches(e) {
			w.batch = append(w.batch, *e)
			if e.New != nil {
				size += len(e.New.Bytes)
			}
		}
	}
	if len(w.batch) == 0 {
		m.parked.add(w)
	}
	return m.live.revision, len(w.batch) == 0, nil
}

// Stop ends the watch and unblocks Next.
func (w *Watch) Stop() { w.once.Do(func() { close(w.stop) }) }

func (f Filter) matches(e *Event) bool {
	r := e.New
	if r == nil {
		r = e.Old
	}
	if f.among != nil && !(*f.among)[r.Resource] {
		return false
	}
	return selects(f.Resource, r.Resource) && selects(f.Namespace, r.Namespace) && selects(f.Name, r.Name)
}

// unpark removes a watch from its list when its wait ended for another reason than an event. If the
// watch was still on the list, quiet is true: there was no matching event up to the returned
// revision.
func (m *Mem) unpark(w *Watch) (revision uint64, quiet bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if !m.parked.remove(w) {
		return 0, false
	}
	w.number = m.ring.next
	return m.live.revision, true
}

// parked holds the watches that wait for an event, in one list per filter, so that an event wakes
// only the watches that match it.
type parked struct {
	mu     sync.Mutex
	lists  map[Filter][]*Watch
	shapes [8]int // number of parked watches by the shape of their filter
	// sets holds the filters in lists that AnyOf made. They are few: one for each controller.
	sets map[Filter]bool
}

func newParked() parked { return parked{lists: map[Filter][]*Watch{}, sets: map[Filter]bool{}} }

// shape returns a bit set of the fields that are set in a filter.
func (f Filter) shape() int {
	shape := 0
	if f.Resource != "" {
		shape |= 1
	}
	if f.Namespace != "" {
		shape |= 2
	}
	if f.Name != "" {
		shape |= 4
	}
	return shape
}

// add puts a watch on its list. The caller holds Mem's lock, so that no event is missed.
func (p *parked) add(w *Watch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w.slot = len(p.lists[w.filter])
	p.lists[w.filter] = append(p.lists[w.filter], w)
	p.shapes[w.filter.shape()]++
	if w.filter.among != nil {
		p.sets[w.filter] = true
	}
}

// remove removes a watch from its list and reports whether it was there.
func (p *parked) remove(w *Watch) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if w.slot < 0 {
		return false
	}
	list := p.lists[w.filter]
	last := len(list) - 1
	list[w.slot] = list[last]
	list[w.slot].slot = w.slot
	list[last] = nil
	p.lists[w.filter] = list[:last]
	if last == 0 {
		delete(p.lists, w.filter)
		delete(p.sets, w.filter)
	}
	p.shapes[w.filter.shape()]--
	w.slot = -1
	return true
}

// wake wakes the watches that match an event.
func (p *parked) wake(e Event, number uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.lists) == 0 {
		return
	}
	key := e.Key()
	for f := range p.sets {
		if (*f.among)[key.Resource] {
			p.wakeList(f, number)
		}
	}
	for shape, n := range p.shapes {
		if n == 0 {
			continue
		}
		var f Filter
		if shape&1 != 0 {
			f.Resource = key.Resource
		}
		if shape&2 != 0 {
			f.Namespace = key.Namespace
		}
		if shape&4 != 0 {
			f.Name = key.Name
		}
		if f.shape() == shape {
			p.wakeList(f, number)
		}
	}
}

// wakeAll wakes all watches after the state has been replaced.
func (p *parked) wakeAll() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for f := range p.lists {
		p.wakeList(f, 0)
	}
}

func (p *parked) wakeList(f Filter, number uint64) {
	list := p.lists[f]
	for _, w := range list {
		w.slot = -1
		w.woken = number
		w.wake <- struct{}{} // never blocks: a watch is parked again only after it has received the last wake
	}
	p.shapes[f.shape()] -= len(list)
	delete(p.lists, f)
	delete(p.sets, f)
}
