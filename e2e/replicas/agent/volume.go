package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// storage is the driver of the volumes, as noded has it.
type storage struct {
	driver *local.Driver
	lock   *os.File
}

func openStorage() (storage, error) {
	lock, err := os.Create("/run/commands")
	if err != nil {
		return storage{}, err
	}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return storage{}, err
	}
	driver, err := local.Open(local.Options{
		Dir:          "/disk",
		RunDir:       "/run",
		TrashSize:    1 << 40,
		DeviceMapper: true,
		DRBD:         drbd.Module{Timeout: timeout},
	})
	if err != nil {
		return storage{}, err
	}
	driver.OnRemove(func(local.Stored, local.Reason) {})
	return storage{driver, lock}, nil
}

// VolumeCall is a call of a method of the driver. The volume is mounted at /run/HANDLE, and its snapshot has the same handle.
type VolumeCall struct {
	Method string
	Volume volumes.Persistent
}

// Volume calls a method of the driver, and then describes the volume's data.
func (a *Agent) Volume(c VolumeCall, after *local.Replica) error {
	s, err := a.storage()
	if err != nil {
		return err
	}
	method, ok := s.methods(context.Background(), c.Volume)[c.Method]
	if !ok {
		return fmt.Errorf("the driver has no method %s", c.Method)
	}
	if err := method(); err != nil {
		return err
	}
	*after, err = s.driver.Replicas.Inspect(c.Volume.Handle)
	return err
}

func (s storage) methods(ctx context.Context, v volumes.Persistent) map[string]func() error {
	d := s.driver
	dir := "/run/" + v.Handle
	return map[string]func() error{
		"Inspect":        func() error { return nil },
		"CreatePlain":    func() error { return d.Replicas.CreatePlain(ctx, v.Handle, v.Size) },
		"AddMetadata":    func() error { return d.Replicas.AddMetadata(ctx, v.Handle, s.lock) },
		"CreateEmpty":    func() error { return d.Replicas.CreateEmpty(ctx, v.Handle, v.Size, nil, s.lock) },
		"MakePlain":      func() error { return d.Replicas.MakePlain(v.Handle) },
		"Grow":           func() error { return d.Replicas.Grow(v.Handle, v.Size) },
		"Thaw":           func() error { return d.Replicas.Thaw(v.Handle) },
		"Delete":         func() error { return d.Trash.Delete(v.Handle, nil) },
		"Stage":          func() error { return d.Stage(ctx, v, dir, volumes.User{}) },
		"Unstage":        func() error { return d.Unstage(ctx, v, dir) },
		"DeleteSnapshot": func() error { return d.Snapshots.Delete(v.Handle) },
		"Expand": func() error {
			_, err := d.Expand(ctx, v, dir, dir)
			return err
		},
		"Snapshot": func() error {
			return d.Snapshots.Take(ctx, local.SnapshotRequest{
				Handle:  v.Handle,
				Source:  local.Source{Handle: v.Handle, Mount: dir, Pause: time.Hour},
				Claimed: func() (int64, error) { return 0, nil },
			})
		},
	}
}
