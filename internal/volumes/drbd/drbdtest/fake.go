package drbdtest

import (
	"context"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

// Fake is a [Lab] on a [Cluster]. Its kernels come to rest within each call of a device, and in Wait and Eventually.
// The zero value is ready for use.
type Fake struct {
	mu       sync.Mutex
	cluster  Cluster
	log      strings.Builder
	writes   [len(Cluster{}.Machines)]*bool // set when the machine's current write succeeds
	mounted  [len(Cluster{}.Machines)]bool
	seeded   bool
	watchers map[chan struct{}]bool
}

var _ Lab = (*Fake)(nil)

// change changes the cluster, and lets the writers continue. With settle, the kernels continue too.
func (f *Fake) change(settle bool, change func(c *Cluster)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	before := f.cluster
	change(&f.cluster)
	for busy := true; busy; {
		busy = false
		for i := range f.cluster.Machines {
			f.writeLocked(i)
			if !settle {
				continue
			}
			if what := f.cluster.Advance(i); what != "" {
				f.log.WriteString(what + "\n")
				busy = true
			}
		}
	}
	if f.cluster == before {
		return
	}
	for watcher := range f.watchers {
		select {
		case watcher <- struct{}{}:
		default:
		}
	}
}

func (f *Fake) writeLocked(i int) {
	m := &f.cluster.Machines[i]
	if !m.Acknowledged.Any {
		f.cluster.Write(i)
	}
	if m.Acknowledged.Any {
		*f.writes[i] = true
		m.Acknowledged = Acknowledgement{}
		m.Writer = false
	}
	m.Mounted = m.Writer || f.mounted[i]
}

// Device implements [Lab].
func (f *Fake) Device(i int) drbd.Device { return device{f, i} }

// Address implements [Lab].
func (*Fake) Address(i int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 0, 2, byte(i)}), 7800)
}

// Write implements [Lab].
func (f *Fake) Write(i int) func() bool {
	succeeded := new(bool)
	f.change(false, func(c *Cluster) {
		f.writes[i] = succeeded
		c.Machines[i].Writer = true
	})
	return func() bool { return f.read(func(*Cluster) bool { return *succeeded }) }
}

func (f *Fake) read(get func(c *Cluster) bool) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return get(&f.cluster)
}

// Kill implements [Lab].
func (f *Fake) Kill(i int) { f.change(false, func(c *Cluster) { c.Kill(i) }) }

// Has implements [Lab].
func (f *Fake) Has(i int) bool {
	return f.read(func(c *Cluster) bool { return c.Machines[i].Complete })
}

// Mount implements [Lab].
func (f *Fake) Mount(i int) { f.change(false, func(*Cluster) { f.mounted[i] = true }) }

// Sync implements [Lab].
func (f *Fake) Sync(i int) func() bool {
	return func() bool { return f.read(func(c *Cluster) bool { return c.Sync(i) }) }
}

// SetCut implements [Lab].
func (f *Fake) SetCut(cut bool) {
	f.change(false, func(c *Cluster) {
		c.Cut = cut
		if cut {
			c.BreakLinks()
		}
	})
}

// FailDisk implements [Lab].
func (f *Fake) FailDisk(i int) {
	f.change(false, func(c *Cluster) {
		c.FailDisk(i)
		c.Machines[i].DiskBroken = false
	})
}

// Reboot implements [Lab].
func (f *Fake) Reboot(i int) {
	f.change(false, func(c *Cluster) {
		c.Reboot(i)
		f.mounted[i] = false
	})
}

// DisconnectGracefully implements [Lab].
func (f *Fake) DisconnectGracefully(i int) {
	f.change(false, func(c *Cluster) { c.DisconnectGracefully(i) })
}

// FailWithoutData implements [Lab], for all machines.
func (f *Fake) FailWithoutData(int) { f.change(false, func(c *Cluster) { c.FailsWithoutData = true }) }

// Log implements [Lab], with the messages of all machines.
func (f *Fake) Log(int) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.log.String()
}

// Wait implements [Lab].
func (f *Fake) Wait() { f.change(true, func(*Cluster) {}) }

// Eventually implements [Lab].
func (f *Fake) Eventually(t *testing.T, check func() error) {
	t.Helper()
	f.Wait()
	if err := check(); err != nil {
		t.Fatal(err)
	}
}

type device struct {
	fake *Fake
	i    int
}

func (d device) do(command func(c *Cluster, i int) error) (err error) {
	d.fake.change(true, func(c *Cluster) { err = command(c, d.i) })
	return err
}

// Format takes the word of the caller that a replica is complete. Such a replica is unrelated to an earlier complete replica.
func (d device) Format(_ context.Context, complete bool) error {
	return d.do(func(c *Cluster, i int) error {
		err := c.Format(i, complete)
		if err == nil && complete {
			c.Machines[i].Foreign = d.fake.seeded
			d.fake.seeded = true
			c.Machines[i].Complete = true
			c.Machines[i].Durable = true
		}
		return err
	})
}

func (d device) Attach(context.Context) error  { return d.do((*Cluster).Attach) }
func (d device) Detach(context.Context) error  { return d.do((*Cluster).Detach) }
func (d device) Promote(context.Context) error { return d.do((*Cluster).Promote) }
func (d device) Demote(context.Context) error  { return d.do((*Cluster).Demote) }
func (d device) Flush(context.Context) error   { return d.do((*Cluster).Flush) }

func (d device) Connect(_ context.Context, peer drbd.Peer) error {
	return d.do(func(c *Cluster, i int) error {
		return c.Connect(i, int(peer.Remote.Addr().As4()[3]), peer.Secret, peer.Discard)
	})
}

func (d device) Disconnect(context.Context) error {
	d.fake.change(true, func(c *Cluster) { c.Disconnect(d.i) })
	return nil
}

func (d device) Resume(context.Context) error {
	d.fake.change(true, func(c *Cluster) { c.Resume(d.i) })
	return nil
}

// Resize changes nothing, since a Cluster has no sizes.
func (d device) Resize(context.Context) error {
	return d.do(func(c *Cluster, i int) error {
		if s := c.Machines[i].State(); !s.Promoted || s.Link != drbd.Connected {
			return ErrState
		}
		return nil
	})
}

func (d device) State(context.Context) (s drbd.State, _ error) {
	d.fake.Wait()
	d.fake.change(false, func(c *Cluster) { s = c.Machines[d.i].State() })
	return s, nil
}

func (d device) Watch(ctx context.Context, changed func()) error {
	f := d.fake
	wake := make(chan struct{}, 1)
	f.change(false, func(*Cluster) {
		if f.watchers == nil {
			f.watchers = map[chan struct{}]bool{}
		}
		f.watchers[wake] = true
	})
	defer f.change(false, func(*Cluster) { delete(f.watchers, wake) })
	for {
		changed()
		select {
		case <-wake:
		case <-ctx.Done():
			return nil
		}
	}
}
