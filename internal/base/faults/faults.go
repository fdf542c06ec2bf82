// Package faults keeps a daemon's faults from reaching only its log. A List sits behind the logger, so it sees every warning
// and error, also those of code that knows nothing of this package.
//
// A fault is lasting while its message keeps being logged, or between two calls of [Set]. `wherry status` shows the lasting
// faults, and `wherry doctor` all of the last hour.
package faults

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// File is the name, in noded's run directory, of the file that Publish maintains.
const File = "faults.json"

const (
	// A message becomes a lasting fault after minRepeats times within at least minDuration. Retries end most faults sooner.
	minRepeats  = 5
	minDuration = time.Minute
	// maxPause is how much later than expected a message may come, and still count as a repetition.
	maxPause = 90 * time.Second
	// slack is how long a fault lasts after its message is overdue.
	slack = 15 * time.Second

	retention  = time.Hour
	maxEntries = 200
)

// Fault is a message of the log.
type Fault struct {
	Summary string `json:"summary"`
	// Detail has the fields and the error, as one line.
	Detail  string `json:"detail"`
	Lasting bool   `json:"lasting"`
}

func (f Fault) String() string { return strings.TrimSuffix(f.Summary+": "+f.Detail, ": ") }

// key identifies a fault. The text of the error is no part of it, since that may differ with each attempt.
type key struct{ summary, fields string }

// series is the repetitions of a message.
type series struct {
	detail       string
	first, last  time.Time
	count        int
	longestPause time.Duration
}

// overdue returns how long ago the next repetition was expected. A back-off doubles its pauses.
func (s *series) overdue() time.Duration { return time.Since(s.last) - 2*s.longestPause }

func (s *series) lasting() bool {
	return s.count >= minRepeats && s.last.Sub(s.first) >= minDuration && s.overdue() < slack
}

// List has the faults of a daemon. It is safe for concurrent use.
type List struct {
	changed wake.Signal

	mu     sync.Mutex
	states map[string]string // the details from Set, by summary
	logged map[key]*series
}

// Collect returns a logger that writes to log, and the list of its faults.
func Collect(log *slog.Logger) (*slog.Logger, *List) {
	l := &List{changed: wake.New(), states: map[string]string{}, logged: map[key]*series{}}
	return slog.New(handler{next: log.Handler(), list: l}), l
}

func (l *List) add(k key, detail string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	s := l.logged[k]
	if s == nil || s.overdue() > maxPause {
		s = &series{detail: detail, first: now, last: now}
		l.logged[k] = s
	}
	if !s.lasting() { // afterwards, each new text would be a write to the cluster's state
		s.detail = detail
	}
	s.longestPause = max(s.longestPause, now.Sub(s.last))
	s.last = now
	s.count++
	if len(l.logged) > maxEntries {
		byAge := func(a, b key) int { return l.logged[a].last.Compare(l.logged[b].last) }
		delete(l.logged, slices.MinFunc(slices.Collect(maps.Keys(l.logged)), byAge))
	}
}

// set reports whether the state has changed. An empty detail ends the fault.
func (l *List) set(summary, detail string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.states[summary] == detail {
		return false
	}
	l.states[summary] = detail
	l.changed.Send()
	return true
}

// All returns one fault for each summary, sorted. A nil List has no faults.
func (l *List) All() []Fault {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	found := map[string]Fault{}
	for _, k := range slices.SortedFunc(maps.Keys(l.logged), func(a, b key) int { return cmp.Compare(a.fields, b.fields) }) {
		if s := l.logged[k]; time.Since(s.last) < retention && !found[k.summary].Lasting {
			found[k.summary] = Fault{Summary: k.summary, Detail: s.detail, Lasting: s.lasting()}
		}
	}
	for summary, detail := range l.states {
		if detail != "" {
			found[summary] = Fault{Summary: summary, Detail: detail, Lasting: true}
		}
	}
	return slices.SortedFunc(maps.Values(found), func(a, b Fault) int { return cmp.Compare(a.Summary, b.Summary) })
}

// Publish keeps the faults in a file for Read, and removes the file when ctx ends.
func (l *List) Publish(ctx context.Context, file string, log *slog.Logger) error {
	var written []Fault
	err := write(file, nil)
	for tick := time.Tick(10 * time.Second); wake.Wait(ctx, l.changed, tick); {
		if now := l.All(); err != nil || !slices.Equal(now, written) {
			written = now
			err = write(file, now)
		}
		if err != nil {
			log.Warn("publish the list of faults failed", "err", err)
		}
	}
	return write(file, nil)
}

func write(file string, list []Fault) error {
	if len(list) == 0 {
		return os.RemoveAll(file)
	}
	text, err := json.Marshal(list)
	if err != nil {
		return err
	}
	return atomicfile.Options{NoSync: true}.Write(file, text, 0o600)
}

// Read returns the faults that a daemon has published.
func Read(file string) ([]Fault, error) {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var list []Fault
	if err := json.Unmarshal(text, &list); err != nil {
		return nil, fmt.Errorf("parse %s: %w", file, err)
	}
	return list, nil
}
