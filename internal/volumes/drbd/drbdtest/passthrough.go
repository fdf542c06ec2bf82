package drbdtest

import (
	"context"
	"errors"
	"os"
	"sync"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

// Passthrough is a [drbd.Host] for a machine without DRBD. The block device of a minor is its own backing device, so a file system
// can be mounted, but nothing is mirrored and no write is ever suspended. The states come from other devices, such as a [Fake]'s.
type Passthrough struct {
	// State returns the device that keeps the state of a minor.
	State func(minor int) drbd.Device
	// LoadError is the result of Load.
	LoadError error

	mu sync.Mutex
	// attached has the open backing devices, as DRBD holds them.
	attached map[int]backing
	tuned    map[string]bool
	arrivals chan int
}

type backing struct{ data, metadata *os.File }

var _ drbd.Host = (*Passthrough)(nil)

// Load implements [drbd.Host].
func (p *Passthrough) Load(context.Context) error { return p.LoadError }

// Available implements [drbd.Host].
func (p *Passthrough) Available(minor int) bool { return p.Path(minor) == "" }

// Device implements [drbd.Host].
func (p *Passthrough) Device(r drbd.Resource) drbd.Device { return passed{p.State(r.Minor), p, r} }

func (p *Passthrough) backing(minor int) (backing, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	b, ok := p.attached[minor]
	return b, ok
}

// Path implements [drbd.Host].
func (p *Passthrough) Path(minor int) string {
	if b, ok := p.backing(minor); ok {
		return b.data.Name()
	}
	return ""
}

// Status implements [drbd.Host].
func (p *Passthrough) Status(minor int) (drbd.Status, error) {
	s, err := p.State(minor).State(context.Background())
	return drbd.Status{Promoted: s.Promoted, Suspended: s.Suspended, UpToDate: s.Disk == drbd.UpToDate}, err
}

// Tune implements [drbd.Host]. It changes no device, since a loop device would keep the settings for its next user.
func (p *Passthrough) Tune(_ int, top string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.tuned == nil {
		p.tuned = map[string]bool{}
	}
	p.tuned[top] = true
	return nil
}

// Tuned reports whether Tune was called for a block device.
func (p *Passthrough) Tuned(top string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.tuned[top]
}

// attachments returns the channel on which Attach announces minors to Watch.
func (p *Passthrough) attachments() chan int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.arrivals == nil {
		p.arrivals = make(chan int, drbd.Minors)
	}
	return p.arrivals
}

// Watch implements [drbd.Host], for one caller at a time.
func (p *Passthrough) Watch(ctx context.Context, changed func(minor int)) error {
	var watchers sync.WaitGroup
	defer watchers.Wait()
	watched := map[int]bool{}
	watch := func(minor int) {
		if !watched[minor] {
			watchers.Go(func() { _ = p.State(minor).Watch(ctx, func() { changed(minor) }) }) // a fake does not fail
		}
		watched[minor] = true
	}
	for minor := range drbd.Minors {
		if p.Path(minor) != "" {
			watch(minor)
		}
	}
	changed(drbd.AllMinors)
	for {
		select {
		case minor := <-p.attachments():
			watch(minor)
		case <-ctx.Done():
			return nil
		}
	}
}

// passed is a device of a Passthrough. It keeps the flag in the metadata that says whether the disk is consistent.
type passed struct {
	drbd.Device
	host     *Passthrough
	resource drbd.Resource
}

func writeHeader(metadata string, consistent bool) error {
	f, err := os.OpenFile(metadata, os.O_WRONLY|os.O_SYNC, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(drbd.Header(consistent))
	return errors.Join(err, f.Close())
}

func (d passed) Format(ctx context.Context, complete bool) error {
	if err := d.Device.Format(ctx, complete); err != nil {
		return err
	}
	return writeHeader(d.resource.Metadata, complete)
}

func (d passed) Attach(ctx context.Context) error {
	if _, ok := d.host.backing(d.resource.Minor); ok {
		return nil
	}
	data, err := os.Open(d.resource.Data)
	if err != nil {
		return err
	}
	metadata, err := os.Open(d.resource.Metadata)
	if err != nil {
		return errors.Join(err, data.Close())
	}
	if err := d.Device.Attach(ctx); err != nil {
		return errors.Join(err, data.Close(), metadata.Close())
	}
	select {
	case d.host.attachments() <- d.resource.Minor:
	default: // nobody watches
	}
	d.host.mu.Lock()
	defer d.host.mu.Unlock()
	if d.host.attached == nil {
		d.host.attached = map[int]backing{}
	}
	d.host.attached[d.resource.Minor] = backing{data, metadata}
	return nil
}

func (d passed) State(ctx context.Context) (drbd.State, error) {
	s, err := d.Device.State(ctx)
	b, ok := d.host.backing(d.resource.Minor)
	if err != nil || !ok || s.Disk < drbd.Inconsistent {
		return s, err
	}
	return s, writeHeader(b.metadata.Name(), s.Disk > drbd.Inconsistent)
}

func (d passed) Demote(ctx context.Context) error {
	if b, ok := d.host.backing(d.resource.Minor); ok {
		unmounted, err := os.OpenFile(b.data.Name(), os.O_RDONLY|os.O_EXCL, 0)
		if err != nil {
			return err
		}
		defer unmounted.Close()
	}
	return d.Device.Demote(ctx)
}

func (d passed) Detach(ctx context.Context) error {
	if _, err := d.State(ctx); err != nil {
		return err
	}
	if err := d.Device.Detach(ctx); err != nil {
		return err
	}
	d.host.mu.Lock()
	defer d.host.mu.Unlock()
	b, ok := d.host.attached[d.resource.Minor]
	if !ok {
		return nil
	}
	delete(d.host.attached, d.resource.Minor)
	return errors.Join(b.data.Close(), b.metadata.Close())
}
