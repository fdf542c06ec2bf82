package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/checkpoint"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

// saveEvery is the minimum interval between two checkpoints.
const saveEvery = time.Second

// checkpointer saves the cache, so that the node can start without the control plane.
type checkpointer struct {
	file    *checkpoint.Store
	cache   *assignmentCache
	wrote   func(error) // gets the result of each save by run
	changed wake.Signal
	log     *slog.Logger
}

// run saves the cache after it has changed. Changes that arrive within saveEvery are saved together.
func (c *checkpointer) run(ctx context.Context) {
	for ctx.Err() == nil {
		// wake.Wait may consume the signal and still return false, and then saveLast would miss the change.
		select {
		case <-c.changed:
		case <-ctx.Done():
			return
		}
		err := c.save()
		c.wrote(err)
		if err != nil {
			c.changed.Send()
		}
		wake.Sleep(ctx, saveEvery)
	}
}

// saveLast saves what changed while the node was stopping, so that the state is complete if the
// machine boots without a control plane.
func (c *checkpointer) saveLast() {
	if len(c.changed) == 0 {
		return
	}
	if err := c.saveAll(); err != nil {
		c.log.Error("save checkpoint failed", "err", err)
	}
}

// save appends the changes to the checkpoint's journal. If that is not possible, it saves everything.
func (c *checkpointer) save() error {
	changes := c.cache.takeChanges()
	if changes == nil {
		return c.saveAll()
	}
	data, err := encodeState(changes.welcome, changes.update)
	if err == nil {
		err = c.file.Append(data)
	}
	if err == nil {
		return nil
	}
	if !errors.Is(err, checkpoint.ErrJournalFull) {
		c.log.Warn("append to the checkpoint's journal failed; saving everything", "err", err)
	}
	return c.saveAll()
}

// saveAll replaces the checkpoint.
func (c *checkpointer) saveAll() error {
	all := c.cache.takeAll()
	if all == nil {
		return nil
	}
	data, err := encodeState(all.welcome, all.update)
	if err == nil {
		err = c.file.Save(data)
	}
	if err != nil {
		c.cache.markUnsaved()
	}
	return err
}

// encodeState returns a checkpoint, or an entry of its journal if the update is not full.
func encodeState(w *internalv1.Welcome, u nodelink.Update) ([]byte, error) {
	d := &internalv1.Delta{Revision: u.Revision, Full: u.Full, Remove: u.Remove}
	for _, o := range u.Put {
		a, err := api.ToAny(o)
		if err != nil {
			return nil, err
		}
		d.Put = append(d.Put, &internalv1.NodeObject{Object: a})
	}
	head, err := proto.Marshal(w)
	if err != nil {
		return nil, err
	}
	body, err := proto.Marshal(d)
	if err != nil {
		return nil, err
	}
	return join(head, body), nil
}

// decodeState reverses encodeState.
func decodeState(data []byte) (*internalv1.Welcome, *nodelink.Update, error) {
	head, body, err := split(data)
	if err != nil {
		return nil, nil, err
	}
	var w internalv1.Welcome
	var d internalv1.Delta
	if err := errors.Join(proto.Unmarshal(head, &w), proto.Unmarshal(body, &d)); err != nil {
		return nil, nil, fmt.Errorf("read checkpoint: %w", err)
	}
	u, err := nodelink.Decode(&d)
	return &w, u, err
}

// load returns the state in the checkpoint and its journal as one full update, or nil if there is no
// checkpoint.
func (c *checkpointer) load() (*snapshot, error) {
	first, err := c.file.Load()
	if err != nil || first == nil {
		return nil, err
	}
	entries, err := c.file.Journal()
	if err != nil {
		return nil, err
	}
	var w *internalv1.Welcome
	var u *nodelink.Update
	objects := assignment.Objects{}
	for _, data := range append([][]byte{first}, entries...) {
		w, u, err = decodeState(data)
		if err != nil {
			return nil, err
		}
		for key, obj := range u.Changes() {
			if obj == nil {
				delete(objects, key)
			} else {
				objects[key] = obj
			}
		}
	}
	full := nodelink.Update{Revision: u.Revision, Full: true, Put: slices.Collect(maps.Values(objects))}
	return &snapshot{welcome: w, update: full}, nil
}

// join packs two messages into one; split reverses it.
func join(a, b []byte) []byte {
	out := binary.AppendUvarint(nil, uint64(len(a)))
	return append(append(out, a...), b...)
}

// split unpacks the messages of join.
func split(data []byte) (a, b []byte, err error) {
	n, k := binary.Uvarint(data)
	if k <= 0 || n > uint64(len(data)-k) {
		return nil, nil, fmt.Errorf("checkpoint is damaged; delete it, and noded fetches its assignment from the control plane")
	}
	return data[k : k+int(n)], data[k+int(n):], nil
}
