package backupscheduler

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/walk"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

const (
	day        = 24 * time.Hour
	address    = "rest:http://nas"
	passphrase = "secret"
	// shop is the namespace of all claims.
	shop = "shop"
)

var statePassword = backupcatalog.Config{Passphrase: passphrase}.Password(job.StateRepository)

var stampKey = []byte("key")

var kindTable = sync.OnceValue(kinds.Table)

// bed is a scheduler in fake time, with a real store, and a fake location and fake nodes that keep state.
type bed struct {
	*testing.T
	scheduler *Scheduler
	store     *store.Local
	user      api.User
	// offset is added to the fake time to get the wall clock.
	offset  atomic.Int64
	objects int
	// stopLeader ends the loop, if it runs, and waits for it.
	stopLeader func()
	// awaitTurn is called without mu before each operation, write and step of the loop. A walk orders them with it.
	awaitTurn func(action string)

	mu           sync.Mutex
	repositories map[string]*fakeRepository
	unmounted    bool
	// disks has the content of each node's volumes, by handle.
	disks    map[string]map[string]string
	down     map[string]bool
	mode     backupMode
	cloneAge time.Duration
	faults   map[string]fault // by operation
	reasons  []string         // of the Events
	// given has the passwords that each node has got.
	given   map[string][]string
	lastJob map[job.Kind]job.Job
	// These functions, if not nil, are called with mu held.
	beforeOperation func()
	beforeForget    func(name string, r *fakeRepository, ids []string)
	afterCommit     func(store.Command)
}

// run runs a test with a bed that has the node n1, and in which backups are configured but not scheduled.
func run(t *testing.T, name string, test func(*bed)) {
	t.Run(name, func(t *testing.T) {
		faketime.Test(t, func(t *testing.T) {
			b := newBed(t)
			b.configure()
			test(b)
		})
	})
}

func newBed(t *testing.T) *bed {
	b := &bed{
		T:            t,
		store:        store.NewLocal(api.NewCodec(kindTable(), 1<<20)),
		user:         api.User{Name: "admin", Groups: []string{authz.Masters}},
		stopLeader:   func() {},
		awaitTurn:    func(string) {},
		repositories: map[string]*fakeRepository{},
		disks:        map[string]map[string]string{},
		down:         map[string]bool{},
		lastJob:      map[job.Kind]job.Job{},
		given:        map[string][]string{},
		faults:       map[string]fault{},
	}
	b.scheduler = b.newScheduler()
	b.Cleanup(func() { b.stopLeader() })
	b.addNode("n1", "10Gi")
	b.set("backup-schedule", claims.Never, "backup-drill-schedule", claims.Never,
		"backup-keep-daily", "2", "backup-keep-weekly", "0", "backup-keep-monthly", "0")
	return b
}

func (b *bed) newScheduler() *Scheduler {
	return &Scheduler{
		Cluster:   "home",
		Store:     flakyStore{Store: b.store, bed: b},
		Transport: fakeNodes{b},
		LastHeartbeat: func(node string) (_ time.Time, connected bool) {
			b.locked(func() { connected = !b.down[node] })
			return time.Now(), connected
		},
		Writer: writer{b},
		Event: func(_ api.Object, _, reason, _ string) {
			b.locked(func() { b.reasons = append(b.reasons, reason) })
		},
		Source: func(context.Context) (statefile.Source, error) {
			return statefile.Source{Cluster: "home", State: b.snapshot(), Now: b.clock()}, nil
		},
		Drill: func(_ context.Context, state io.Reader) (string, error) {
			_, err := statefile.ReadStream(state, api.NewCodec(kindTable(), 0))
			return "opened", err
		},
		Lineage:  func(*store.Snapshot) (points.Lineage, error) { return points.Lineage{Key: stampKey}, nil },
		Rewound:  func(*store.Snapshot) uint64 { return 0 },
		Keyring:  func([]seal.Key) store.Sealer { return nil },
		Identify: func(context.Context) (api.User, error) { return b.user, nil },
		Members:  func() map[string]string { return nil },
		Log:      slog.New(slog.DiscardHandler),
		fakeRestic: func(r restic.Repository) repository {
			return fakeRestic{bed: b, name: r.Name, password: r.Password}
		},
		fakeClock: b.clock,
	}
}

func (b *bed) no(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

// equal fails the test unless two comparable values are equal.
func (b *bed) equal(what string, got, want any) {
	b.Helper()
	if got != want {
		b.Errorf("%s: got %#v, want %#v", what, got, want)
	}
}

// says fails the test unless a message contains want, or both are empty.
func (b *bed) says(what, got, want string) {
	b.Helper()
	if !strings.Contains(got, want) || want == "" && got != "" {
		b.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func messageOf(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func (b *bed) locked(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f()
}

func (b *bed) clock() time.Time { return time.Now().Add(time.Duration(b.offset.Load())) }

// jump moves the wall clock. No timer notices that.
func (b *bed) jump(d time.Duration) { b.offset.Add(int64(d)) }

func (b *bed) inject(operation string, f fault) { b.locked(func() { b.faults[operation] = f }) }

func (b *bed) events(reason string) (n int) {
	b.locked(func() {
		for _, r := range b.reasons {
			if r == reason {
				n++
			}
		}
	})
	return n
}

func (b *bed) configure() {
	b.Helper()
	r := &wherryv1.ConfigureBackupsRequest{Address: address, Passphrase: passphrase}
	_, err := b.scheduler.ConfigureBackups(b.Context(), r)
	b.no(err)
}

// lead starts the loop as a new leader does, after it has cut off the former leader's tasks.
func (b *bed) lead() {
	b.stopLeader()
	b.scheduler = b.newScheduler()
	leader := b.scheduler
	ctx, cancel := context.WithCancel(b.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := leader.Run(ctx); err != nil {
			b.Errorf("Run: %v", err)
		}
	})
	b.stopLeader = func() {
		cancel()
		running.Wait()
	}
}

// pass lets time pass, and waits until the scheduler is idle or waits for more time.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (b *bed) view() view {
	b.Helper()
	v, err := b.scheduler.current(b.Context())
	b.no(err)
	return v
}

// entry returns the entry of an existing series.
func (b *bed) entry(series string) *backupcatalog.Entry {
	b.Helper()
	e := b.view().Find(series)
	if e == nil {
		b.Fatalf("the catalog has no series %s", series)
	}
	return e
}

// do runs a task on a series without the loop.
func (b *bed) do(task func(view, context.Context, *backupcatalog.Entry) error, series string) {
	b.Helper()
	b.no(task(b.view(), b.Context(), b.entry(series)))
}

// backUp writes to the volume of a series, and backs it up a day later, without the loop.
func (b *bed) backUp(series, content string, mode backupMode) {
	b.Helper()
	b.write(series, content)
	b.jump(day)
	b.locked(func() { b.mode = mode })
	b.no(b.view().backupVolumes(b.Context(), []*backupcatalog.Entry{b.entry(series)}))
}

// request records a user's request without waiting for its result.
func (b *bed) request(kind wherryv1.BackupTask, series ...string) {
	b.Helper()
	_, err := b.scheduler.submit(b.Context(), &wherryv1.RunBackupsRequest{Task: kind, Series: series})
	b.no(err)
}

// numbers returns IDs of snapshots as "1 2 3".
func numbers(ids []string) string {
	var short []string
	for _, id := range ids {
		short = append(short, strings.TrimLeft(id, "0"))
	}
	return strings.Join(short, " ")
}

// stored returns the numbers of the snapshots in a repository.
func (b *bed) stored(series string) string {
	var ids []string
	b.locked(func() {
		for _, s := range cmp.Or(b.repositories[series], &fakeRepository{}).snapshots {
			ids = append(ids, s.ID)
		}
	})
	return numbers(ids)
}

// listed returns the numbers of the generations in the catalog.
func (b *bed) listed(series string) string {
	b.Helper()
	var ids []string
	for _, g := range b.entry(series).Generations {
		ids = append(ids, g.ID)
	}
	return numbers(ids)
}

// restoreControlPlane replaces the state by its newest backup, as `controld restore` does, and stops the
// loop.
func (b *bed) restoreControlPlane(at time.Time) error {
	b.Helper()
	b.stopLeader()
	repo := fakeRestic{bed: b, name: job.StateRepository, password: statePassword}
	query := backupcatalog.NamespaceQuery{LatestTime: at}
	id, newest, err := states{repository: repo, kinds: kindTable()}.newest(b.Context(), query, func(*store.Snapshot) bool { return true })
	if err != nil {
		return err
	}
	var persisted bytes.Buffer
	b.no(newest.State.Snapshot().Persist(&persisted))
	b.store = store.NewLocal(api.NewCodec(kindTable(), 1<<20))
	b.no(b.store.Mem().Restore(&persisted))
	from := backupcatalog.Generation{ID: id, Time: newest.Created, Consistent: true, Found: true}
	command, err := backupcatalog.Restored(b.snapshot(), from, at, func(l restic.Location) restic.Location {
		return l
	})
	b.no(err)
	_, err = b.store.Commit(b.Context(), command)
	b.no(err)
	b.scheduler = b.newScheduler()
	return nil
}

// flakyStore injects the fault of the operation "commit".
type flakyStore struct {
	store.Store
	bed *bed
}

func (s flakyStore) Commit(ctx context.Context, c store.Command) (revision uint64, err error) {
	s.bed.awaitTurn(walk.Command(c).String())
	s.bed.locked(func() {
		f := s.bed.faults["commit"]
		if f.err == nil || f.afterEffect {
			revision, err = s.Store.Commit(ctx, c)
			if err == nil && s.bed.afterCommit != nil {
				s.bed.afterCommit(c)
			}
		}
		err = cmp.Or(err, f.err)
	})
	return revision, err
}

// Watch returns when the watch has a result and the loop has its turn. Snapshot cannot wait for the turn: the loop then holds its
// lock, and fake time stands still while a task waits for a lock.
func (s flakyStore) Watch(ctx context.Context, f store.Filter, from uint64) (*store.Watch, error) {
	if w, err := s.Store.Watch(ctx, f, from); err == nil {
		_, _, _ = w.Next(ctx) // the second watch has the same result
		w.Stop()
	}
	s.bed.awaitTurn("loop")
	return s.Store.Watch(ctx, f, from)
}

// stream collects the responses of a call.
type stream[T any] struct {
	grpc.ServerStream
	ctx  context.Context
	sent []*T
}

func (s *stream[T]) Context() context.Context { return s.ctx }

func (s *stream[T]) Send(response *T) error {
	s.sent = append(s.sent, response)
	return nil
}
