package backupscheduler

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/store"
)

// Register adds the metrics of the backups in a store. They are the same on all members.
func Register(r *prometheus.Registry, state store.Reader) {
	gauge := func(metric telemetry.Family, value func(*backupcatalog.Catalog, *backupcatalog.Entry) int64) {
		metric.Read(r, func(emit telemetry.Emit) {
			c := localCatalog(state)
			if c == nil {
				return
			}
			for _, e := range c.Entries {
				if e.Current() && !e.OptedOut() {
					emit(float64(max(value(c, e), 0)), e.Namespace(), e.DataName())
				}
			}
		})
	}
	gauge(telemetry.Gauge("wherry_backup_last_success_timestamp_seconds", "namespace persistentvolumeclaim",
		"Unix time of the last consistent backup of a claim, of a directory as NODE:PATH or, with empty labels, of the state; "+
			"0 if there was none."),
		func(_ *backupcatalog.Catalog, e *backupcatalog.Entry) int64 { return e.Backup.Succeeded.Unix() })
	gauge(telemetry.Gauge("wherry_restore_drill_last_success_timestamp_seconds", "namespace persistentvolumeclaim",
		"Unix time of the last successful drill of a claim or of the state; 0 if there was none."),
		func(_ *backupcatalog.Catalog, e *backupcatalog.Entry) int64 { return e.Drill.Succeeded.Unix() })
	gauge(telemetry.Gauge("wherry_backup_problems", "namespace persistentvolumeclaim",
		"Backups, drills and removals of old backups that have failed or are overdue."),
		func(c *backupcatalog.Catalog, e *backupcatalog.Entry) int64 {
			return int64(len(c.Problems(e, time.Now())))
		})
}

// localCatalog returns this member's catalog without waiting, or nil. The loop logs an unreadable catalog.
func localCatalog(state store.Reader) *backupcatalog.Catalog {
	snap, err := state.Snapshot(context.Background(), store.At{Level: store.Any})
	if err != nil {
		return nil
	}
	c, err := backupcatalog.Load(snap)
	if err != nil {
		return nil
	}
	return c
}
