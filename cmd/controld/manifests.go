package main

import (
	"context"
	"path/filepath"

	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/manifests"
	"github.com/wherry-project/wherry/internal/store"
)

// defaultManifests is the folder whose files a member applies.
//
//reference:file
const defaultManifests = "/etc/wherry/manifests"

// applyManifests applies the folder manifests, which is beside the configuration file.
func (d *controld) applyManifests(ctx context.Context) error {
	return manifests.Run(ctx, manifests.Config{
		Dir:       filepath.Join(filepath.Dir(d.cfg.file), filepath.Base(defaultManifests)),
		Inventory: filepath.Join(d.cfg.DataDir, "manifests.json"),
		Member:    d.member.Name, API: d.api, Event: d.event, Log: d.log,
		IsMember: func(ctx context.Context, name string) (bool, error) {
			snap, err := d.raft.Snapshot(ctx, store.At{Level: store.Linearizable})
			return err == nil && cluster.IsMember(snap, name), err
		},
	})
}
