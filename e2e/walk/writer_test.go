package walk

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/e2e/walk/rows"
	"github.com/wherry-project/wherry/internal/base/wake"
)

const (
	writeInterval = 250 * time.Millisecond
	// writeLimit is the time after which a client tries another node. The client of the bystander waits longer.
	writeLimit = 5 * time.Second
)

// writer is the client of one pod's program, e2e/images/writer. It sends one row after the other through the ingress, and records
// what the answers say about the volumes.
type writer struct {
	name   string
	claims []string
	// hasDirectory means that the pod's last volume is hostDirectory.
	hasDirectory bool
	// accepted has the rows of the volumes after each jump that has passed checkMoment.
	accepted [][]rows.Rows

	mu sync.Mutex
	// number is that of the last row that was sent.
	number       int
	acknowledged map[int]bool
	// last is the answer to the last acknowledged write, and lastSent is when that write was sent.
	last     rows.Report
	lastSent time.Time
	// lastError is the error of the last write that has failed.
	lastError error
	events    events
}

// events has what a writer has noticed in a round.
type events struct {
	// firstNumber is the number of the row that was under way when the round began.
	firstNumber  int
	jumps        []jump
	downgrades   []downgrade
	damage       []string
	lostRequests []error
}

// downgrade is the start of a version on the data of a later version.
type downgrade struct {
	claim          string
	version, found int
}

// jump is a change between two acknowledged writes, in which at least one volume has not just gained rows. before and after have
// the rows of each volume.
type jump struct{ before, after []rows.Rows }

// data returns the names of the pod's volumes. The checks treat a directory as a claim whose name is a path.
func (w *writer) data() []string {
	if w.hasDirectory {
		return append(slices.Clone(w.claims), hostDirectory)
	}
	return w.claims
}

// run sends rows until ctx ends. After a failure, it turns to the next of the nodes.
func (w *writer) run(ctx context.Context, client *http.Client, nodes func() []string) {
	for turn := 0; wake.Sleep(ctx, writeInterval); {
		w.mu.Lock()
		w.number++
		number := w.number
		w.mu.Unlock()
		candidates := nodes()
		sent := time.Now()
		report, err := w.send(ctx, client, candidates[turn%len(candidates)], number)
		if err != nil {
			turn++
			w.failed(fmt.Errorf("row %d at %s: %w", number, sent.UTC().Format(time.TimeOnly), err))
			continue
		}
		w.record(number, sent, report)
	}
}

func (w *writer) send(ctx context.Context, client *http.Client, node string, number int) (report rows.Report, err error) {
	limit := writeLimit
	if w.name == bystander {
		limit = harness.Attempt
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, fmt.Sprintf("http://%s/%s/%d", node, w.name, number), nil)
	if err != nil {
		return report, err
	}
	request.Host = w.name + ".walk.test"
	response, err := client.Do(request)
	if err != nil {
		return report, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return report, err
	}
	if response.StatusCode != http.StatusOK {
		return report, fmt.Errorf("%s: %.200q", response.Status, body)
	}
	return report, json.Unmarshal(body, &report)
}

func (w *writer) failed(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lastError = err
	w.events.lostRequests = append(w.events.lostRequests, err)
}

// record compares the answer to a write with the previous answer.
func (w *writer) record(number int, sent time.Time, report rows.Report) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var j jump
	jumped := false
	for i, former := range w.last.Volumes {
		v := report.Volumes[i]
		j.before = append(j.before, former.Rows.Among(w.acknowledged))
		j.after = append(j.after, v.Rows.Among(w.acknowledged))
		jumped = jumped || !slices.Equal(j.before[i], j.after[i])
		if v.Damage != "" && v.Damage != former.Damage {
			w.events.damage = append(w.events.damage, fmt.Sprintf("claim %s is damaged: %s", w.data()[i], v.Damage))
		}
		found, written := v.Rows.LastStart()
		if isFirstWrite := len(written.Among(w.acknowledged)) == 0; isFirstWrite && found > report.Version {
			w.events.downgrades = append(w.events.downgrades, downgrade{claim: w.data()[i], version: report.Version, found: found})
		}
	}
	if jumped {
		w.events.jumps = append(w.events.jumps, j)
	}
	if w.acknowledged == nil {
		w.acknowledged = map[int]bool{}
	}
	w.acknowledged[number] = true
	w.last = report
	w.lastSent = sent
}

// takeEvents returns the events since the last call.
func (w *writer) takeEvents() events {
	w.mu.Lock()
	defer w.mu.Unlock()
	taken := w.events
	w.events = events{firstNumber: w.number}
	return taken
}

// state returns the last answer, when its write was sent, and the last error.
func (w *writer) state() (rows.Report, time.Time, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.last, w.lastSent, w.lastError
}

// acknowledgedOf returns the rows of a volume or a copy that were acknowledged. The checks ignore all other rows.
func (w *writer) acknowledgedOf(all rows.Rows) rows.Rows {
	w.mu.Lock()
	defer w.mu.Unlock()
	return all.Among(w.acknowledged)
}

// present returns the acknowledged rows that a claim has.
func (w *writer) present(claim string) rows.Rows { return w.acknowledgedOf(w.volume(claim).Rows) }

// volume returns the last reported state of a claim.
func (w *writer) volume(claim string) rows.Volume {
	last, _, _ := w.state()
	return last.Volumes[slices.Index(w.data(), claim)]
}

// writerOf returns the writer of a claim.
func (a *app) writerOf(claim string) *writer {
	return a.writers[slices.IndexFunc(a.writers, func(w *writer) bool { return slices.Contains(w.data(), claim) })]
}
