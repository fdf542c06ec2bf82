package replicaworker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/network/replicalink"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/drbd/drbdtest"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

const (
	handle   = "pv"
	capacity = 1 << 30
	// latency is the time that a call or an update of the assignment takes.
	latency = 10 * time.Millisecond
)

var names = []string{"a", "b", "c"}

// lab is one volume on three machines with real workers. A pod runs wherever it is admitted, and writes in every state.
type lab struct {
	t       *testing.T
	a, b, c *host
	all     []*host

	mu     sync.Mutex
	kernel drbdtest.Cluster
	volume *corev1.PersistentVolume // as the control plane has it; nil if it is deleted
	// commits lists the changes of the record, and writes counts the writes of the volume.
	commits []string
	writes  int
	// spare may replace a secondary that is away, and manual stops the controller.
	spare  string
	manual bool
	// rewound means that the control plane was restored from a backup.
	rewound bool
}

// inLab runs a test with a new volume whose primary is a, and whose secondary is b. The nodes are not started yet.
func inLab(t *testing.T, test func(l *lab)) {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "replicaworker") // the workers sync their files
	if err != nil {
		dir = t.TempDir()
	}
	defer os.RemoveAll(dir)
	faketime.Test(t, func(t *testing.T) {
		claim := &corev1.PersistentVolumeClaim{}
		claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: *resource.NewQuantity(capacity, resource.BinarySI)}
		l := &lab{t: t, volume: claims.LocalVolume(handle, claim, &storagev1.StorageClass{}, "a")}
		l.volume.Finalizers = append(l.volume.Finalizers, claims.VolumeFinalizer)
		l.volume = claims.WithReplication(l.volume, claims.NewReplication("a", "b", 1))
		for i, name := range names {
			m := &host{lab: l, i: i, name: name, dir: filepath.Join(dir, name), watchers: map[*wake.Signal]bool{}}
			l.must(os.Mkdir(m.dir, 0o700))
			l.all = append(l.all, m)
		}
		l.a = l.all[0]
		l.b = l.all[1]
		l.c = l.all[2]
		ctx, cancel := context.WithCancel(t.Context())
		var controller sync.WaitGroup
		controller.Go(func() { l.control(ctx) })
		defer func() {
			cancel()
			controller.Wait()
			for _, m := range l.all {
				m.kill()
			}
		}()
		test(l)
	})
}

// inSync is like inLab, once the volume is in sync.
func inSync(t *testing.T, test func(l *lab)) {
	t.Helper()
	inLab(t, func(l *lab) {
		l.start()
		l.expectServing(l.a, l.b)
		test(l)
	})
}

func (l *lab) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *lab) start() {
	for _, m := range l.all {
		m.start()
	}
}

// change changes the lab, lets the kernels and the pods continue, and checks the acknowledged writes.
func (l *lab) change(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var before []drbd.State
	for _, m := range l.all {
		before = append(before, m.kernel().State())
	}
	change()
	for busy := true; busy; {
		busy = false
		for _, m := range l.all {
			m.writeLocked()
			if m.kernel().State().Link != drbd.Resyncing || !m.slowResync {
				busy = l.kernel.Advance(m.i) != "" || busy
			}
		}
	}
	for i, m := range l.all {
		if m.kernel().State() != before[i] {
			for watcher := range m.watchers {
				watcher.Send()
			}
		}
	}
}

// get reads the lab.
func get[T any](l *lab, read func() T) T {
	l.mu.Lock()
	defer l.mu.Unlock()
	return read()
}

func (l *lab) current() *corev1.PersistentVolume {
	return get(l, func() *corev1.PersistentVolume { return l.volume })
}

func (l *lab) replication() claims.Replication {
	r, _ := claims.ReplicationOf(l.current())
	return r
}

// storeLocked is a write of the control plane.
func (l *lab) storeLocked(v *corev1.PersistentVolume) {
	l.volume = v
	l.writes++
	for _, m := range l.all {
		m.assigned.Send()
	}
}

// edit changes a copy of the volume.
func (l *lab) edit(edit func(v *corev1.PersistentVolume) *corev1.PersistentVolume) {
	l.change(func() { l.storeLocked(edit(l.volume.DeepCopy())) })
}

// commitLocked applies a change, and returns the replication afterwards.
func (l *lab) commitLocked(c replicas.Change) (claims.Replication, error) {
	r, _ := claims.ReplicationOf(l.volume)
	record, err := r.Apply(c, l.reachableLocked(r.Secondary))
	if err != nil {
		return r, err
	}
	r.Record = record
	l.commits = append(l.commits, string(c.Kind))
	l.storeLocked(claims.WithReplication(l.volume, r))
	return r, nil
}

// commit makes a change as the control plane.
func (l *lab) commit(kind replicas.Kind, target string) {
	l.t.Helper()
	var err error
	epoch := l.replication().Epoch
	l.change(func() { _, err = l.commitLocked(replicas.Change{Kind: kind, Epoch: epoch, Target: target}) })
	l.must(err)
}

// took returns the changes since the last call.
func (l *lab) took() (commits []string) {
	l.change(func() { commits, l.commits = l.commits, nil })
	return commits
}

func (l *lab) reachableLocked(name string) bool {
	i := slices.Index(names, name)
	return i >= 0 && l.all[i].set != nil && !l.all[i].away
}

// control is the controller.
func (l *lab) control(ctx context.Context) {
	for wake.Sleep(ctx, 5*time.Second) {
		l.change(func() {
			if l.volume == nil || l.manual {
				return
			}
			r, _ := claims.ReplicationOf(l.volume)
			primary := r.Reports[r.Primary]
			change, ok := replicas.Decide(r.Record, replicas.Observation{
				PrimaryLost:    !l.reachableLocked(r.Primary),
				PrimaryDemoted: !primary.Promoted && primary.Epoch >= r.Epoch,
				SecondaryReady: l.reachableLocked(r.Secondary),
				SecondaryGone:  !l.reachableLocked(r.Secondary) || r.Reports[r.Secondary].DiskFailed,
				Spare:          l.spare,
			})
			if ok {
				_, _ = l.commitLocked(change) // the spare may have a replica already
			}
		})
	}
}

// pass lets a minute pass.
func (*lab) pass() {
	time.Sleep(time.Minute)
	synctest.Wait()
}

// expectServing checks that the pod writes on the primary after a minute. The secondary is then in sync, unless it is nil.
func (l *lab) expectServing(primary, secondary *host) {
	l.t.Helper()
	l.pass()
	r := l.replication()
	for _, m := range l.all {
		before := get(l, func() int { return m.acknowledged })
		l.change(func() {})
		if writes := get(l, func() int { return m.acknowledged }) > before; writes != (m == primary) {
			l.t.Fatalf("the pod on %s writes: %v; the device is %+v, and the record %+v", m.name, writes, m.state(), r)
		}
	}
	if r.Primary != primary.name || r.InSync != (secondary != nil) {
		l.t.Fatalf("the record is %+v, want the primary %s", r, primary.name)
	}
	if secondary == nil {
		return
	}
	if complete := get(l, func() bool { return secondary.kernel().Complete }); !complete || r.Secondary != secondary.name {
		l.t.Fatalf("the copy on %s is complete: %v; the record is %+v", secondary.name, complete, r)
	}
	for _, m := range []*host{primary, secondary} {
		size := l.current().Spec.Capacity.Storage().Value()
		want := claims.Report{Epoch: r.Epoch, Port: m.port(), Size: size, Promoted: m == primary, Complete: true}
		if got := r.Reports[m.name]; got != want {
			l.t.Fatalf("%s reports %+v, want %+v", m.name, got, want)
		}
	}
}

// host is a node with everything around its workers. The lab's lock guards the fields, except the handles of the running noded.
type host struct {
	*lab
	i         int
	name, dir string

	set       *Set // nil while noded does not run
	cancel    context.CancelFunc
	group     sync.WaitGroup
	assigned  wake.Signal
	away      bool // from the control plane
	callDelay time.Duration
	// checkpoint is the last assignment.
	checkpoint []*corev1.PersistentVolume

	data       local.Replica
	generation uint16 // changes the port
	deviceSize int64
	trashed    int
	slowResync bool
	percent    int
	missing    bool // the disk is not mounted
	held       bool // a foreign mount namespace has the file system
	watchers   map[*wake.Signal]bool
	links      [][]replicalink.Volume

	// user means that the pod has mounted the volume, and killed that its sandbox has been killed.
	user, killed bool
	acknowledged int

	// commands lists the commands and calls that change something, and looks counts the observations.
	commands []string
	looks    int
	// fatal kills noded when it has counted down to zero, which it does before and after each command.
	fatal int
}

func (m *host) kernel() *drbdtest.Machine { return &m.lab.kernel.Machines[m.i] }

func (m *host) state() drbd.State { return get(m.lab, m.kernel().State) }

func (m *host) port() uint16 { return get(m.lab, func() uint16 { return m.data.Port }) }

func (m *host) writeLocked() {
	m.kernel().Mounted = m.user || m.held
	m.lab.kernel.Write(m.i)
	ack := m.kernel().Acknowledged
	m.kernel().Acknowledged = drbdtest.Acknowledgement{}
	if ack.Any {
		m.acknowledged++
	}
	if ack.Stale {
		m.t.Errorf("%s acknowledges a write, although it lacks earlier writes; its commands were %v", m.name, m.commands)
	}
}

func (m *host) config() Config {
	return Config{
		Node:      m.name,
		RunDir:    filepath.Join(m.dir, "run"),
		Disk:      disk{m},
		Mounts:    m,
		Sandboxes: m,
		Log:       slog.New(slog.DiscardHandler),
	}
}

// start starts noded, which first applies its checkpoint.
func (m *host) start() {
	cfg := m.config()
	cfg.Network = m
	cfg.ControlPlane = m
	cfg.Storage = m
	set := New(cfg)
	ctx, cancel := context.WithCancel(m.t.Context())
	assigned := wake.New()
	m.change(func() {
		m.set = set
		m.cancel = cancel
		m.assigned = assigned
	})
	m.must(set.Start(ctx))
	set.Apply(m.checkpoint, false)
	assigned.Send()
	m.group.Go(func() {
		for wake.Wait(ctx, assigned, nil) && wake.Sleep(ctx, latency) {
			if !get(m.lab, func() bool { return m.away }) {
				m.checkpoint = nil
				if v := m.current(); v != nil && slices.Contains(claims.Holders(v), m.name) {
					m.checkpoint = []*corev1.PersistentVolume{v}
				}
				set.Apply(m.checkpoint, true)
			}
		}
	})
	m.group.Go(func() {
		for wake.Sleep(ctx, time.Second) {
			m.runPod(set)
		}
	})
}

// runPod starts the pod if a replicated volume admits it.
func (m *host) runPod(set *Set) {
	v := m.current()
	if v == nil || !claims.Replicated(v) || claims.Arriving(v) != "" || claims.Abandoned(v) || set.Check(v) != nil {
		return
	}
	m.change(func() { m.user = true })
	if set.Check(v) == nil {
		m.change(func() { m.kernel().Writer = !m.killed })
	}
}

// kill ends noded.
func (m *host) kill() {
	set := get(m.lab, func() *Set { return m.set })
	if set == nil {
		return
	}
	m.cancel()
	m.group.Wait()
	set.Wait()
	m.change(func() { m.set = nil })
}

// cutPower stops the machine.
func (m *host) cutPower() {
	m.kill()
	m.change(func() {
		m.lab.kernel.Reboot(m.i)
		m.user = false
		m.killed = false
	})
	m.must(os.RemoveAll(m.config().RunDir))
}

func (m *host) setAway(away bool) {
	m.change(func() {
		m.away = away
		m.assigned.Send()
	})
}

func (l *lab) cutLink(cut bool) {
	l.change(func() {
		l.kernel.Cut = cut
		if cut {
			l.kernel.BreakLinks()
		}
	})
}

// ran returns the commands since the last call.
func (m *host) ran() (commands []string) {
	m.change(func() { commands, m.commands = m.commands, nil })
	return commands
}

// do runs a command, unless noded has been killed.
func (m *host) do(ctx context.Context, name string, command func() error) (err error) {
	countDown := func() {
		m.fatal--
		if m.fatal == 0 {
			m.cancel()
		}
	}
	m.change(func() {
		countDown()
		if ctx.Err() == nil {
			m.commands = append(m.commands, name)
			err = command()
			countDown()
		}
	})
	return errors.Join(ctx.Err(), err)
}

var errAway = errors.New("no control plane member can be reached")

func (m *host) ChangeReplica(ctx context.Context, _, id string, c replicas.Change) (r claims.Replication, err error) {
	wake.Sleep(ctx, latency+get(m.lab, func() time.Duration { return m.callDelay }))
	err = m.do(ctx, "call "+string(c.Kind), func() (err error) {
		if m.away || m.volume == nil {
			return errAway
		}
		present, replicated := claims.ReplicationOf(m.volume)
		switch {
		case !replicated && !m.rewound:
			return replicas.ErrRefused
		case !replicated && c.Kind == replicas.Verify && c.Epoch == 0:
			m.storeLocked(claims.WithReplication(m.volume, claims.Replication{ID: id, Record: c.Stored.Restored(c.Stored.Epoch + 100)}))
			return nil
		case c.Kind != replicas.Verify && id != present.ID:
			r = present
			return replicas.ErrConflict
		}
		r, err = m.commitLocked(c)
		return err
	})
	if ctx.Err() != nil {
		return claims.Replication{}, err
	}
	return r, err
}

func (m *host) ReportReplica(ctx context.Context, _, id string, report claims.Report) (err error) {
	if !wake.Sleep(ctx, latency) {
		return ctx.Err()
	}
	m.change(func() {
		if m.away || m.volume == nil {
			err = fmt.Errorf("report: %w", errAway)
		} else if r, _ := claims.ReplicationOf(m.volume); r.ID == id {
			if r.Reports == nil {
				r.Reports = map[string]claims.Report{}
			}
			r.Reports[m.name] = report
			m.storeLocked(claims.WithReplication(m.volume, r))
		}
	})
	return err
}
