package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/base/wallclock"
)

// Outcome is the result of the last attempt.
type Outcome struct {
	// Done is the time of the attempt; zero if there was none.
	Done    time.Time
	OK      bool
	Message string
}

// Status is the status of the scheduled backups.
type Status struct {
	// Newest is the last successful backup. File is its path on Host.
	Newest     Manifest
	File, Host string
	// Backup and Drill are the results of the last backup and of the last trial restore.
	Backup, Drill Outcome
}

// StatusStore stores the status where users can see it.
type StatusStore interface {
	Load(ctx context.Context) (Status, error)
	Save(ctx context.Context, s Status) error
}

// Schedule makes backups at regular intervals, tests whether each backup can be restored, and
// deletes old backups.
type Schedule struct {
	// Dir is the directory for the files on this host.
	Dir   string
	Every time.Duration
	// Keep is the number of files to keep.
	Keep int
	// Host is this host's name.
	Host string
	// Passphrase returns the passphrase. It is called for every backup.
	Passphrase func() ([]byte, error)
	// Source returns the current state.
	Source func(ctx context.Context) (Source, error)
	// Drill tests whether a file can be restored, and describes the result.
	Drill       func(ctx context.Context, file string) (string, error)
	StatusStore StatusStore
	Metrics     *Metrics
	Now         func() time.Time
	Log         *slog.Logger

	// write replaces WriteFile in tests.
	write func(path string, passphrase []byte, m Manifest, contents func(io.Writer) error) error
}

const (
	// retryFirst and retryLast limit the retry delay after a failure.
	retryFirst = time.Minute
	retryLast  = time.Hour
	// runTimeout is the time limit for one backup with its test.
	runTimeout = 30 * time.Minute
	// stopTimeout is how long a file may still be written after leadership was lost, and how long the
	// status may still be stored. Both can take long if the disk is slow or there is no leader.
	stopTimeout = 5 * time.Second
)

// Run makes backups until ctx ends, and returns soon after that. It continues the schedule of a
// previous leader, based on the stored status.
func (s *Schedule) Run(ctx context.Context) error {
	retry := backoff.Backoff{First: retryFirst, Last: retryLast}
	for ctx.Err() == nil {
		wait := s.Every
		status, err := s.StatusStore.Load(ctx)
		if err == nil {
			if wait = s.due(status); wait <= 0 {
				err = s.runOnce(ctx, status)
				wait = s.Every
			}
		}
		if err == nil {
			retry.Reset()
		} else if ctx.Err() == nil {
			wait = min(s.Every, retry.Next())
			s.Log.Warn("scheduled backup failed", "err", err, "retry", wait)
		}
		wallclock.Sleep(ctx, wait, nil)
	}
	return nil
}

// due returns the time until the next backup. A last backup that lies in the future was made with a
// wrong clock and is ignored.
func (s *Schedule) due(status Status) time.Duration {
	since := s.Now().Sub(status.Newest.Created)
	if status.Newest.Created.IsZero() || since < 0 {
		return 0
	}
	return s.Every - since
}

// runOnce makes and tests one backup, and deletes old backups. leading ends with the leadership.
func (s *Schedule) runOnce(leading context.Context, status Status) error {
	ctx, cancel := context.WithTimeoutCause(leading, runTimeout, fmt.Errorf("not finished after %v", runTimeout))
	defer cancel()
	file, m, err := s.make(ctx)
	now := s.Now().UTC().Truncate(time.Second)
	if leading.Err() != nil && err != nil {
		return err // leadership was lost; the new leader makes the backup
	}
	status.Backup = Outcome{Done: now, OK: err == nil}
	s.Metrics.backup(m, err)
	if err != nil {
		status.Backup.Message = err.Error()
		return errors.Join(err, s.StatusStore.Save(leading, status))
	}
	status.Newest, status.File, status.Host = m, file, s.Host
	status.Backup.Message = fmt.Sprintf("%d objects at revision %d in %s on %s", m.Objects, m.Revision, file, s.Host)
	s.Log.Info("backup created", "file", file, "revision", m.Revision, "objects", m.Objects)
	found, drilled := s.Drill(ctx, file)
	if drilled != nil && leading.Err() != nil {
		last, cancel := context.WithTimeout(context.WithoutCancel(leading), stopTimeout)
		defer cancel()
		return errors.Join(drilled, s.StatusStore.Save(last, status))
	}
	status.Drill = Outcome{Done: s.Now().UTC().Truncate(time.Second), OK: drilled == nil, Message: found}
	s.Metrics.drill(s.Now(), drilled)
	if drilled != nil {
		// Delete nothing after a failed drill: an older backup may be the only intact file.
		status.Drill.Message = drilled.Error()
		drilled = fmt.Errorf("restore drill with %s: %w", file, drilled)
	} else if err := s.prune(m.Cluster, file); err != nil {
		status.Backup.Message += "; old ones could not be removed: " + err.Error()
		s.Log.Warn("remove old backups failed", "err", err)
	}
	return errors.Join(drilled, s.StatusStore.Save(leading, status))
}

func (s *Schedule) make(ctx context.Context) (file string, m Manifest, err error) {
	passphrase, err := s.Passphrase()
	if err != nil {
		return "", m, err
	}
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return "", m, fmt.Errorf("create the backup directory: %w", err)
	}
	src, err := s.Source(ctx)
	if err != nil {
		return "", m, err
	}
	if m, err = src.Manifest(); err != nil {
		return "", m, err
	}
	file = filepath.Join(s.Dir, fileName(m))
	write := s.write
	if write == nil {
		write = WriteFile
	}
	written := make(chan error, 1)
	go func() { written <- write(file, passphrase, m, src.Write) }()
	select {
	case err = <-written:
		return file, m, err
	case <-ctx.Done():
	}
	select {
	case err = <-written:
		return file, m, err
	case <-time.After(stopTimeout):
		return file, m, context.Cause(ctx) // the file is finished in the background
	}
}

// suffix is the extension of backup files.
const suffix = ".wherry"

// fileName returns the name of a scheduled backup, which listFiles parses.
func fileName(m Manifest) string {
	return fmt.Sprintf("%s-%s-r%d%s", m.Cluster, m.Created.UTC().Format("20060102T150405Z"), m.Revision, suffix)
}

// prune deletes all but the newest backups of a cluster. It ignores other files in the directory.
func (s *Schedule) prune(cluster, newest string) error {
	files, err := listFiles(s.Dir, cluster)
	if err != nil {
		return err
	}
	files = slices.DeleteFunc(files, func(f string) bool { return f == newest })
	for _, f := range files[:max(0, len(files)+1-s.Keep)] {
		err = errors.Join(err, os.Remove(f))
	}
	return err
}

// listFiles returns the scheduled backups of a cluster, oldest first. The revision
// decides, because a date may come from a wrong clock.
func listFiles(dir, cluster string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var out []string
	revisions := map[string]uint64{}
	for _, e := range entries {
		rest, ours := strings.CutPrefix(e.Name(), cluster+"-")
		stamp, rest, found := strings.Cut(rest, "-r")
		if _, err := time.Parse("20060102T150405Z", stamp); !ours || !found || err != nil || !strings.HasSuffix(rest, suffix) ||
			!e.Type().IsRegular() {
			continue
		}
		if revision, err := strconv.ParseUint(strings.TrimSuffix(rest, suffix), 10, 64); err == nil {
			file := filepath.Join(dir, e.Name())
			out, revisions[file] = append(out, file), revision
		}
	}
	slices.SortFunc(out, func(a, b string) int { return cmp.Or(cmp.Compare(revisions[a], revisions[b]), cmp.Compare(a, b)) })
	return out, nil
}

// Metrics holds the metrics of backups and trial restores. A nil Metrics records nothing.
type Metrics struct {
	last, size, drilled prometheus.Gauge
	failures, bad       prometheus.Counter
}

// NewMetrics registers the metrics and returns them.
func NewMetrics(r *prometheus.Registry) *Metrics {
	return &Metrics{
		last: telemetry.Gauge("wherry_backup_last_success_timestamp_seconds", "",
			"Unix time of this controld's last successful scheduled backup; 0 if there was none since it started.",
		).Gauges(r).WithLabelValues(),
		size: telemetry.Gauge("wherry_backup_last_objects", "",
			"Objects in the last scheduled backup of this controld.").Gauges(r).WithLabelValues(),
		drilled: telemetry.Gauge("wherry_restore_drill_last_success_timestamp_seconds", "",
			"Unix time of the last successful trial restore of this controld's backups; 0 if there was none since it started.",
		).Gauges(r).WithLabelValues(),
		failures: telemetry.Counter("wherry_backup_failures_total", "",
			"Scheduled backups of this controld that failed.").Counters(r).WithLabelValues(),
		bad: telemetry.Counter("wherry_restore_drill_failures_total", "",
			"Scheduled backups of this controld that could not be restored on trial.").Counters(r).WithLabelValues(),
	}
}

func (m *Metrics) backup(of Manifest, err error) {
	switch {
	case m == nil:
	case err != nil:
		m.failures.Inc()
	default:
		m.last.Set(float64(of.Created.Unix()))
		m.size.Set(float64(of.Objects))
	}
}

func (m *Metrics) drill(now time.Time, err error) {
	switch {
	case m == nil:
	case err != nil:
		m.bad.Inc()
	default:
		m.drilled.Set(float64(now.Unix()))
	}
}
