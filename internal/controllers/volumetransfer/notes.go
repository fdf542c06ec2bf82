package volumetransfer

import (
	"sync"
	"time"
)

// note is what a leader remembers about a transfer. Losing it costs only time.
type note struct {
	// id is the transfer's ID.
	id string
	// tooLarge means that the source of a clone could not be copied while its pods were paused.
	tooLarge bool
	// idleSince is since when the node has been seen without an upload, or zero.
	idleSince time.Time
	// wants counts the requests to the secondary to take over.
	wants int
}

// notes holds a note for each volume with an unfinished transfer. The zero value is ready for use.
type notes struct {
	mu       sync.Mutex
	byVolume map[string]note
}

func (n *notes) get(volume, id string) note {
	n.mu.Lock()
	defer n.mu.Unlock()
	if found := n.byVolume[volume]; found.id == id {
		return found
	}
	return note{id: id}
}

func (n *notes) put(volume string, value note) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.byVolume == nil {
		n.byVolume = map[string]note{}
	}
	n.byVolume[volume] = value
}

func (n *notes) forget(volume string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.byVolume, volume)
}
