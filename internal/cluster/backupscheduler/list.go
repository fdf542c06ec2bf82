package backupscheduler

import (
	"context"
	"fmt"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/store"
)

// ListBackups implements wherryv1.BackupsServer. The response is empty if backups are not configured.
func (a *Scheduler) ListBackups(
	ctx context.Context, _ *wherryv1.ListBackupsRequest,
) (*wherryv1.ListBackupsResponse, error) {
	if err := a.authorize(ctx, authz.Masters); err != nil {
		return nil, err
	}
	v, err := a.load(ctx, store.Linearizable)
	if err != nil {
		return nil, err
	}
	if v.Catalog == nil {
		return &wherryv1.ListBackupsResponse{}, nil
	}
	resp := &wherryv1.ListBackupsResponse{Address: v.Location.Address, OmittedPaths: backupcatalog.Omitted(v.snap, "")}
	for _, e := range v.Entries {
		resp.Series = append(resp.Series, describeSeries(v, e))
	}
	return resp, nil
}

func describeSeries(v view, e *backupcatalog.Entry) *wherryv1.BackupSeries {
	s := &wherryv1.BackupSeries{
		Name:           e.Name,
		Current:        e.Current(),
		OptedOut:       e.OptedOut(),
		NextBackupTime: prototime.Stamp(e.NextBackup(v.now)),
		LastDrillTime:  prototime.Stamp(e.Drill.Succeeded),
	}
	s.Namespace = e.Namespace()
	if e.Directory != nil {
		s.Directory = e.DataName()
	} else {
		s.Claim = e.DataName()
	}
	if e.Current() && backupcatalog.Awaited(v.snap, e.Node) {
		s.Problems = append(s.Problems, fmt.Sprintf("%s waits for node %s: join a machine, or run "+
			"`wherry cluster nodes remove %[2]s` to restore it on the present nodes", e.Subject(), e.Node))
	}
	for _, p := range v.Problems(e, v.now) {
		s.Problems = append(s.Problems, p.Message)
	}
	for _, g := range e.Generations {
		s.Generations = append(s.Generations, describe(g))
		s.LastBackupTime = prototime.Stamp(g.Time)
	}
	return s
}

func describe(g backupcatalog.Generation) *wherryv1.BackupGeneration {
	return &wherryv1.BackupGeneration{
		Id:         g.ID,
		CreateTime: prototime.Stamp(g.Time),
		Consistent: g.Consistent,
		SizeBytes:  g.Bytes,
	}
}
