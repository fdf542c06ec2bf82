package replicaworker

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/network/replicalink"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/drbd/drbdtest"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

func (m *host) SetReplicas(_ context.Context, links []replicalink.Volume) error {
	m.change(func() {
		open := len(m.links) > 0 && m.kernel().State().Link != drbd.StandAlone
		if open && !slices.Equal(links, m.links[len(m.links)-1]) {
			m.t.Errorf("%s changes its link from %+v to %+v before it has disconnected", m.name, m.links[len(m.links)-1], links)
		}
		m.links = append(m.links, links)
	})
	return nil
}

func (*host) ReplicaProblem(peer string) string { return "no handshake with " + peer }

func (m *host) Users(string) ([]string, error) {
	if get(m.lab, func() bool { return m.user }) {
		return []string{"pod"}, nil
	}
	return nil, nil
}

func (m *host) Withdraw(ctx context.Context, _, _ string) error {
	return m.do(ctx, "withdraw", func() error {
		err := m.lab.kernel.Unmount(m.i)
		m.user = err != nil
		return err
	})
}

func (m *host) KillSandbox(ctx context.Context, _ string) error {
	return m.do(ctx, "kill", func() error {
		m.lab.kernel.Kill(m.i)
		m.killed = true
		return nil
	})
}

func (m *host) RemoveSandbox(ctx context.Context, _ string) error {
	return m.do(ctx, "remove sandbox", func() error {
		m.lab.kernel.Kill(m.i)
		m.killed = false
		return nil
	})
}

func (*host) CheckOwner(*corev1.PersistentVolume) error { return nil }

func (*host) CheckTrashShare(*corev1.PersistentVolume) error { return nil }

func (*host) ReplicaChanged(string) {}

func (m *host) TrashData(*corev1.PersistentVolume) error {
	return m.replaceData(local.Replica{})
}

// replaceData moves the replica to the trash.
func (m *host) replaceData(with local.Replica) (err error) {
	m.change(func() {
		if m.kernel().State().Attached() {
			err = local.ErrAttached
			return
		}
		m.data = with
		m.trashed++
		*m.kernel() = drbdtest.Machine{}
	})
	return err
}

// disk is a machine's Disk.
type disk struct{ *host }

func (d disk) Ready() error {
	if get(d.lab, func() bool { return d.missing }) {
		return local.ErrNoDirectory
	}
	return nil
}

func (d disk) RecordFile(string) string { return filepath.Join(d.dir, "records", handle) }

func (d disk) Inspect(string) (local.Replica, error) {
	if err := d.Ready(); err != nil {
		return local.Replica{}, err
	}
	return get(d.lab, func() local.Replica { return d.data }), nil
}

// convert changes the kind of the data, which must not be attached.
func (d disk) convert(ctx context.Context, name string, from, to local.Kind, change func() error) error {
	return d.do(ctx, name, func() error {
		if d.data.Kind != from || d.kernel().State().Attached() {
			d.t.Errorf("%s: %s with the data %+v and the device %+v", d.name, name, d.data, d.kernel().State())
			return drbdtest.ErrState
		}
		d.data.Kind = to
		d.data.Port = 0
		if to == local.Replicated {
			d.generation++
			d.data.Port = drbd.FirstPort + 10*d.generation + uint16(d.i)
			d.deviceSize = 0
		}
		return change()
	})
}

func (d disk) CreatePlain(ctx context.Context, _ string, size int64) error {
	return d.convert(ctx, "create plain", local.Missing, local.Plain, func() error {
		d.data.Size = size
		d.data.Complete = true
		return nil
	})
}

// AddMetadata begins a history that no other replica shares.
func (d disk) AddMetadata(ctx context.Context, _ string, _ *os.File) error {
	return d.convert(ctx, "add metadata", local.Plain, local.Replicated, func() error {
		for _, m := range d.all {
			m.kernel().Complete = m == d.host
			m.kernel().Durable = m == d.host
		}
		return d.lab.kernel.Format(d.i, true)
	})
}

func (d disk) CreateEmpty(ctx context.Context, _ string, size int64, _ any, _ *os.File) error {
	return d.convert(ctx, "create empty", local.Missing, local.Replicated, func() error {
		d.data.Size = size
		return d.lab.kernel.Format(d.i, false)
	})
}

func (d disk) MakePlain(string) error {
	return d.convert(context.Background(), "make plain", local.Replicated, local.Plain, func() error { return nil })
}

func (d disk) Grow(_ string, size int64) error {
	return d.do(context.Background(), "grow", func() error {
		d.data.Size = size
		return nil
	})
}

func (d disk) Device(string, *os.File) drbd.Device { return device{host: d.host} }

func (d disk) DeviceSize(string) int64 { return get(d.lab, func() int64 { return d.deviceSize }) }

// Percent differs at each call.
func (d disk) Percent(string) int {
	return get(d.lab, func() int {
		d.percent++
		return d.percent
	})
}

func (d disk) Watch(ctx context.Context, changed func(string)) error {
	signal := wake.New()
	d.change(func() { d.watchers[&signal] = true })
	defer d.change(func() { delete(d.watchers, &signal) })
	changed("")
	for wake.Wait(ctx, signal, nil) {
		changed(handle)
	}
	return nil
}

func (d disk) Mounted(string) bool { return get(d.lab, func() bool { return d.kernel().Mounted }) }

func (d disk) Sync(string) error {
	return d.do(context.Background(), "sync", func() error { return nil })
}

func (d disk) Thaw(string) error {
	return d.do(context.Background(), "thaw", func() error { return nil })
}

// device is a machine's DRBD device. The workers do not call its Watch.
type device struct {
	drbd.Device
	host *host
}

func (d device) do(ctx context.Context, name string, command func(c *drbdtest.Cluster, i int) error) error {
	m := d.host
	return m.do(ctx, name, func() error { return command(&m.lab.kernel, m.i) })
}

func (d device) Format(ctx context.Context, complete bool) error {
	return d.do(ctx, "format", func(c *drbdtest.Cluster, i int) error {
		d.host.data.Complete = complete
		return c.Format(i, complete)
	})
}

func (d device) Attach(ctx context.Context) error {
	return d.do(ctx, "attach", func(c *drbdtest.Cluster, i int) error {
		if m := d.host; m.deviceSize == 0 {
			m.deviceSize = m.data.Size
		}
		err := c.Attach(i)
		if err != nil {
			c.InterruptAttach(i)
		}
		return err
	})
}

// Connect reaches the peer only with the right addresses, and through the link.
func (d device) Connect(ctx context.Context, peer drbd.Peer) error {
	return d.do(ctx, "connect", func(c *drbdtest.Cluster, i int) error {
		m := d.host
		to := slices.IndexFunc(names, func(name string) bool { return replicalink.Address(name) == peer.Remote.Addr() })
		want := []replicalink.Volume{{Port: m.data.Port, Peer: names[to], PeerPort: peer.Remote.Port()}}
		if got := m.links[len(m.links)-1]; !slices.Equal(got, want) || peer.Local.Port() != m.data.Port {
			m.t.Errorf("%s connects from %v with the link %+v, want %+v", m.name, peer.Local, got, want)
		}
		if peer.Remote.Port() != m.all[to].data.Port {
			to = i
		}
		return c.Connect(i, to, peer.Secret, peer.Discard)
	})
}

func (d device) Disconnect(ctx context.Context) error {
	return d.do(ctx, "disconnect", func(c *drbdtest.Cluster, i int) error {
		c.Disconnect(i)
		return nil
	})
}

func (d device) Resume(ctx context.Context) error {
	return d.do(ctx, "resume", func(c *drbdtest.Cluster, i int) error {
		c.Resume(i)
		return nil
	})
}

func (d device) Resize(ctx context.Context) error {
	return d.do(ctx, "resize", func(*drbdtest.Cluster, int) error {
		m := d.host
		if m.kernel().State().Link != drbd.Connected || m.all[m.kernel().Peer].data.Size < m.data.Size {
			m.t.Errorf("%s resizes without its peer", m.name)
			return errors.New("no peer")
		}
		m.deviceSize = m.data.Size
		return nil
	})
}

func (d device) Detach(ctx context.Context) error {
	return d.do(ctx, "detach", (*drbdtest.Cluster).Detach)
}
func (d device) Promote(ctx context.Context) error {
	return d.do(ctx, "promote", (*drbdtest.Cluster).Promote)
}
func (d device) Demote(ctx context.Context) error {
	return d.do(ctx, "demote", (*drbdtest.Cluster).Demote)
}
func (d device) Flush(ctx context.Context) error {
	return d.do(ctx, "flush", (*drbdtest.Cluster).Flush)
}

func (d device) State(ctx context.Context) (state drbd.State, _ error) {
	m := d.host
	m.change(func() {
		m.looks++
		state = m.kernel().State()
		m.data.Complete = m.data.Complete || state.Disk == drbd.UpToDate
	})
	return state, ctx.Err()
}
