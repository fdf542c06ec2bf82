package testbed

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sync/errgroup"
)

// Up makes a testbed and, unless HostsOnly is set, a cluster on it. It returns when every node is
// Ready. After an error the testbed remains, so that its logs can be examined, until Down.
func Up(ctx context.Context, o Options) (*Testbed, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	t, err := at(o.Dir, o.Name)
	if err != nil {
		return nil, err
	}
	t = t.WithProgress(o.Progress)
	unlock, err := t.locks.lockAll(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	if _, err := os.Lstat(t.files.dir); !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("testbed %q exists: use it, remove it with `wherry testbed down --name %s`, or choose another --name",
			t.files.name, t.files.name)
	}
	s := &state{
		Format: stateFormat, Name: o.Name, Bin: o.Bin, Init: o.Init, ReadyTimeout: o.ReadyTimeout,
		MemberConfig: o.MemberConfig, NodeConfig: o.NodeConfig, Families: o.Families, Disk: o.Disk, FileSystem: o.FileSystem,
	}
	if err := t.makeHosts(ctx, s, o); err != nil {
		return t, err
	}
	if !o.HostsOnly {
		if err := t.builder.makeCluster(ctx, s); err != nil {
			return t, err
		}
	}
	if o.Settings && !o.HostsOnly {
		return t, t.builder.createSettings(ctx, s)
	}
	return t, nil
}

func (t *Testbed) makeHosts(ctx context.Context, s *state, o Options) error {
	t.progress(fmt.Sprintf("create %d hosts and a switch", 1+o.Members+o.Nodes))
	var roles []Role
	roles = append(roles, RoleClient)
	for range o.Members {
		roles = append(roles, RoleMember)
	}
	for range o.Nodes {
		roles = append(roles, RoleNode)
	}
	for _, r := range roles {
		if _, err := s.add(r); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(t.files.path("hosts"), 0o700); err != nil {
		return err
	}
	if err := t.files.writeState(s); err != nil { // before the parts that it lists are created
		return err
	}
	if err := t.emulator.makeSwitch(); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(4)
	for _, h := range s.Hosts {
		g.Go(func() error { return t.emulator.boot(ctx, s, h) })
	}
	return g.Wait()
}

// Add makes another member or node and joins it to the cluster. It returns when the new host's
// daemon is ready.
func (t *Testbed) Add(ctx context.Context, r Role) (Machine, error) {
	unlock, err := t.locks.lockAll(ctx)
	if err != nil {
		return Machine{}, err
	}
	defer unlock()
	s, err := t.files.readState()
	if err != nil {
		return Machine{}, err
	}
	if r == RoleClient {
		return Machine{}, errors.New("a testbed can have only one client")
	}
	h, err := s.add(r)
	if err != nil {
		return Machine{}, err
	}
	t.progress(fmt.Sprintf("create host %s", h.Name))
	if err := t.files.writeState(s); err != nil {
		return Machine{}, err
	}
	if err := t.emulator.boot(ctx, s, h); err != nil {
		return h.Machine, err
	}
	if err := t.writeHostsFiles(s); err != nil {
		return h.Machine, err
	}
	if !s.Cluster {
		return h.Machine, nil
	}
	return h.Machine, t.builder.joinAll(ctx, s, h.Machine)
}

// writeHostsFiles updates /etc/hosts on every running host. A host that is off gets the file when
// it is powered on.
func (t *Testbed) writeHostsFiles(s *state) error {
	for _, h := range s.Hosts {
		if !t.files.isOn(h.Name) {
			continue
		}
		if err := t.WriteFile(h.Name, "/etc/hosts", []byte(s.hostsFile()), 0o644); err != nil {
			return err
		}
	}
	return nil
}
