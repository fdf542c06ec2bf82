package raftdisk

import (
	"bytes"
	"errors"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog/diskfault"
)

// TestLog writes, truncates and reads beyond the limits of the cache.
func TestLog(t *testing.T) {
	below, _, err := raftlog.Open(diskfault.NewMem(rand.New(rand.NewPCG(1, 1))), "/log", raftlog.Options{})
	if err != nil {
		t.Fatal(err)
	}
	s := newLog(wherryLog{below}, 0, 0)
	defer func() {
		if err := errors.Join(s.close(), below.Close()); err != nil {
			t.Error(err)
		}
	}()
	entry := func(i, term uint64) *raft.Log {
		return &raft.Log{Index: i, Term: term, Data: []byte(strconv.FormatUint(i*term, 10))}
	}
	for i := uint64(1); i <= 3000; i++ {
		if err := s.StoreLog(entry(i, 1)); err != nil {
			t.Fatal(err)
		}
	}
	if len(s.cache) != cacheLogs {
		t.Errorf("the cache holds %d entries, want %d", len(s.cache), cacheLogs)
	}
	if err := s.DeleteRange(2900, 3000); err != nil {
		t.Fatal(err)
	}
	if err := s.StoreLogs([]*raft.Log{entry(2900, 2), entry(2901, 2)}); err != nil {
		t.Fatal(err)
	}
	if err := s.DeleteRange(1, 100); err != nil {
		t.Fatal(err)
	}
	for i := uint64(101); i <= 2901; i++ {
		var l raft.Log
		want := entry(i, 1+i/2900)
		if err := s.GetLog(i, &l); err != nil || l.Term != want.Term || !bytes.Equal(l.Data, want.Data) || l.Extensions != nil {
			t.Fatalf("entry %d: %+v, %v", i, l, err)
		}
	}
	var l raft.Log
	for _, i := range []uint64{1, 100, 2902, 3000} {
		if err := s.GetLog(i, &l); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("entry %d is still there: %v", i, err)
		}
	}
	// A snapshot replaces all entries: the log continues after a gap.
	if err := s.DeleteRange(101, 2901); err != nil {
		t.Fatal(err)
	}
	if err := s.StoreLog(entry(5000, 3)); err != nil {
		t.Fatal(err)
	}
	if err := s.StoreLog(entry(6000, 3)); err != nil {
		t.Fatal(err)
	}
	if first, err := s.FirstIndex(); err != nil || first != 6000 {
		t.Errorf("the log begins at %d, %v", first, err)
	}
}

// TestDurable blocks the disk: no entry may count as stored in the meantime.
func TestDurable(t *testing.T) {
	faulty := diskfault.NewFaulty(diskfault.NewMem(rand.New(rand.NewPCG(1, 1))))
	below, _, err := raftlog.Open(faulty, "/log", raftlog.Options{})
	if err != nil {
		t.Fatal(err)
	}
	s := newLog(wherryLog{below}, 0, 0)
	faulty.SetDelay(time.Hour)
	for i := uint64(1); i <= 10; i++ {
		if err := s.StoreLog(&raft.Log{Index: i, Term: 1}); err != nil {
			t.Fatal(err)
		}
	}
	if d := s.Durable(); d != 0 {
		t.Errorf("entry %d counts as stored", d)
	}
	up := make(chan struct{})
	close(up)
	for _, i := range []uint64{1, 10} {
		if err := s.Wait(up, i); err == nil {
			t.Errorf("entry %d counts as stored", i)
		}
	}
	if err := s.Wait(up, 0); err != nil {
		t.Errorf("wait for an existing entry: %v", err)
	}
	// Entries of another leader replace some of them, and are not stored either.
	if err := s.Wait(up, 4); err == nil {
		t.Error("entry 4 counts as stored")
	}
	s.pending = []pendingWrite{{first: 8, number: s.writes - 1}, {first: 4, number: s.writes}}
	if d := s.Durable(); d != 3 {
		t.Errorf("entry %d counts as stored, entry 4 is not", d)
	}
	faulty.SetDelay(0)
	if err := s.waitAll(); err != nil {
		t.Fatal(err)
	}
	if d := s.Durable(); d < 10 {
		t.Errorf("only %d are stored", d)
	}
	faulty.SetBroken(errors.New("input/output error"))
	failed := make(chan error, 1)
	s.Failed = func(err error) { failed <- err }
	if err := s.StoreLog(&raft.Log{Index: 11, Term: 1}); err != nil {
		t.Fatal(err)
	}
	if err := s.Wait(nil, 11); err == nil || <-failed == nil {
		t.Errorf("a sync failed: %v", err)
	}
	if err := s.StoreLog(&raft.Log{Index: 12, Term: 1}); err == nil {
		t.Error("an entry was accepted after a failed sync")
	}
	_ = errors.Join(s.close(), below.Close())
}

// TestCutFails makes a truncation of the log or a write fail: the content of the disk is then
// unknown, so the replica must stop instead of continuing without its log.
func TestCutFails(t *testing.T) {
	fault := errors.New("input/output error")
	start := func() (*Log, *diskfault.Faulty, chan error) {
		faulty := diskfault.NewFaulty(diskfault.NewMem(rand.New(rand.NewPCG(1, 1))))
		below, _, err := raftlog.Open(faulty, "/log", raftlog.Options{})
		if err != nil {
			t.Fatal(err)
		}
		s := newLog(wherryLog{below}, 0, 0)
		failed := make(chan error, 1)
		s.Failed = func(err error) { failed <- err }
		t.Cleanup(func() {
			faulty.SetBroken(nil)
			_ = errors.Join(s.close(), below.Close())
		})
		if err := errors.Join(s.StoreLogs([]*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 1}}), s.waitAll()); err != nil {
			t.Fatal(err)
		}
		return s, faulty, failed
	}
	expect := func(what string, s *Log, failed chan error, err error) {
		t.Helper()
		if !errors.Is(err, fault) || len(failed) != 1 || !errors.Is(<-failed, fault) {
			t.Fatalf("%s: %v; failure reported: %v", what, err, len(failed) == 1)
		}
		if err := s.StoreLog(&raft.Log{Index: 3, Term: 1}); !errors.Is(err, fault) {
			t.Errorf("%s: an entry afterwards: %v", what, err)
		}
	}
	s, faulty, failed := start()
	faulty.SetBroken(fault)
	expect("a cut", s, failed, s.DeleteRange(2, 2))

	s, faulty, failed = start()
	faulty.SetWrites(fault)
	expect("a write", s, failed, s.StoreLog(&raft.Log{Index: 3, Term: 1}))

	// A full disk or a gap must not stop the replica.
	s, faulty, failed = start()
	faulty.SetWrites(syscall.ENOSPC)
	if err := s.StoreLog(&raft.Log{Index: 3, Term: 1}); !errors.Is(err, syscall.ENOSPC) || errors.Is(err, raftlog.ErrFull) {
		t.Errorf("a write into a full disk: %v", err)
	}
	if err := s.DeleteRange(2, 2); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("a cut on a full disk: %v", err)
	}
	faulty.SetWrites(nil)
	if err := s.StoreLogs([]*raft.Log{{Index: 3, Term: 1}, {Index: 5, Term: 1}}); !errors.Is(err, raftlog.ErrGap) {
		t.Errorf("a gap: %v", err)
	}
	if err := errors.Join(s.StoreLog(&raft.Log{Index: 3, Term: 1}), s.waitAll()); err != nil || len(failed) > 0 {
		t.Errorf("after space was freed: %v", err)
	}
}

// TestVoteInOneSync stores votes like the library: each must take one sync, and a power failure in
// between must leave the previous vote intact.
func TestVoteInOneSync(t *testing.T) {
	mem := diskfault.NewMem(rand.New(rand.NewPCG(1, 1)))
	faulty := diskfault.NewFaulty(mem)
	d, err := Open(faulty, "/m1", "m1", "", LogWherry, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	vote := func(s raft.StableStore, term uint64, whom string) {
		if err := errors.Join(s.SetUint64([]byte(KeyVoteTerm), term), s.Set([]byte(KeyVoteFor), []byte(whom))); err != nil {
			t.Fatal(err)
		}
	}
	check := func(s raft.StableStore, term uint64, whom string) {
		t.Helper()
		got, err := s.GetUint64([]byte(KeyVoteTerm))
		who, err2 := s.Get([]byte(KeyVoteFor))
		if got != term || string(who) != whom || errors.Join(err, err2) != nil {
			t.Errorf("the vote of term %d is for %q, want %d, %q: %v", got, who, term, whom, errors.Join(err, err2))
		}
	}
	before := faulty.Syncs()
	vote(d.Stable, 1, "a")
	if n := faulty.Syncs() - before; n != 1 {
		t.Errorf("a vote needed %d syncs", n)
	}
	check(d.Stable, 1, "a")
	if err := d.Stable.SetUint64([]byte(KeyVoteTerm), 2); err != nil {
		t.Fatal(err)
	}
	check(d.Stable, 2, "a") // as the library reads it back
	mem.Restart()
	if d, err = Open(faulty, "/m1", "m1", "", LogWherry, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	check(d.Stable, 1, "a")
	// Storing any later value also stores the buffered term.
	if err := errors.Join(d.Stable.SetUint64([]byte(KeyVoteTerm), 3), d.Stable.SetUint64([]byte(KeyTerm), 4)); err != nil {
		t.Fatal(err)
	}
	mem.Restart()
	if d, err = Open(faulty, "/m1", "m1", "", LogWherry, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	check(d.Stable, 3, "a")
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
}
