// Package walk runs random walks of controllers so that a seed replays them. The seed determines the walk's
// own choices, the UIDs and generated names, and the order of a controller's concurrent writes.
package walk

import (
	"context"
	"flag"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"testing"
	"testing/cryptotest"
	"time"

	names "k8s.io/apimachinery/pkg/util/rand"

	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

var (
	onlySeed  = flag.Int64("seed", -1, "run each walk twice with this seed, and compare the writes")
	firstSeed = flag.Uint64("first-seed", 0, "count the seeds of each walk from this one")
	duration  = flag.Duration("duration", 0, "run each walk with consecutive seeds until this much real time has passed")
)

// Walk is one run of a random walk. Only one goroutine at a time may use it.
type Walk struct {
	*rand.Rand
	Seed uint64

	tracing bool
	trace   []string
}

// New returns a Walk. It seeds the process's sources of UIDs and names, so t must not be parallel.
func New(t *testing.T, seed uint64) *Walk {
	cryptotest.SetGlobalRandom(t, seed)
	names.Seed(int64(seed))
	return &Walk{Rand: rand.New(rand.NewPCG(seed, 1)), Seed: seed}
}

// Plan selects the runs of a walk. The flag -seed overrides it.
type Plan struct {
	// Seeds is the number of seeds, counted from -first-seed. The flag -duration overrides it.
	Seeds uint64
	// Replay runs the last seed twice, or with -duration the first, and fails unless both runs make the same writes.
	Replay bool
}

// Run runs walk for each seed, in fake time. It stops at the first failure.
func (p Plan) Run(t *testing.T, walk func(*testing.T, *Walk)) {
	switch {
	case *onlySeed >= 0:
		check(t, uint64(*onlySeed), true, walk)
	case *duration > 0:
		began := time.Now()
		seed := *firstSeed
		check(t, seed, p.Replay, walk)
		for !t.Failed() && time.Since(began) < *duration {
			seed++
			check(t, seed, false, walk)
		}
		t.Logf("walked the seeds %d to %d", *firstSeed, seed) // scripts/suite.sh counts these lines
	default:
		for i := uint64(0); i < p.Seeds && !t.Failed(); i++ {
			check(t, *firstSeed+i, p.Replay && i == p.Seeds-1, walk)
		}
	}
}

func check(t *testing.T, seed uint64, replay bool, walk func(*testing.T, *Walk)) {
	if trace := run(t, seed, replay, walk); replay && !t.Failed() {
		compare(t, seed, trace, run(t, seed, replay, walk))
	}
}

func run(t *testing.T, seed uint64, tracing bool, walk func(*testing.T, *Walk)) (trace []string) {
	defer func() {
		if t.Failed() {
			t.Logf("to replay this walk, add -seed %d to go test", seed)
		}
	}()
	faketime.Test(t, func(t *testing.T) {
		w := New(t, seed)
		w.tracing = tracing
		walk(t, w)
		trace = append(w.trace, "the end")
	})
	return trace
}

func compare(t *testing.T, seed uint64, first, second []string) {
	if len(first) == 1 {
		t.Fatal("the walk recorded no writes")
	}
	for i := range min(len(first), len(second)) {
		if first[i] != second[i] {
			t.Fatalf("-seed %d does not replay: write %d was\n%s\nand then\n%s", seed, i, first[i], second[i])
		}
	}
}

// Context returns the context for a call of Reconcile: concurrent writes happen in an order that the seed determines.
func (w *Walk) Context(ctx context.Context) context.Context { return reconcile.WithOrder(ctx, w.Perm) }

// Record adds a write to the sequence that a replay must repeat.
func (w *Walk) Record(write fmt.Stringer) {
	if w.tracing {
		w.trace = append(w.trace, write.String())
	}
}

// Store returns s, which then records every command.
func (w *Walk) Store(s store.Store) store.Store { return recording{s, w} }

type recording struct {
	store.Store
	walk *Walk
}

// Commit implements store.Writer.
func (r recording) Commit(ctx context.Context, c store.Command) (uint64, error) {
	r.walk.Record(Command(c))
	return r.Store.Commit(ctx, c)
}

// Command prints a command of the store: the keys, and a checksum of each object.
type Command store.Command

func (c Command) String() (text string) {
	for _, change := range c.Changes {
		text += fmt.Sprint(change.Op, " ", change.Key, " ")
		if change.Record != nil {
			text += fmt.Sprintf("%08x ", crc32.ChecksumIEEE(change.Record.Full()))
		}
	}
	return text
}
