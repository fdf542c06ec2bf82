package backupscheduler

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/backup/restserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
)

// ConfigureBackups implements wherryv1.BackupsServer.
func (a *Scheduler) ConfigureBackups(ctx context.Context, r *wherryv1.ConfigureBackupsRequest) (*wherryv1.ConfigureBackupsResponse, error) {
	v, err := a.enter(ctx)
	if err != nil && err != errNotConfigured { //nolint:errorlint // errors.Is would compare only the kinds
		return nil, err
	}
	v.Catalog = &backupcatalog.Catalog{Config: backupcatalog.Config{Passphrase: r.GetPassphrase()}, Settings: settings.Read(v.snap).Backup}
	resp := &wherryv1.ConfigureBackupsResponse{}
	if v.ID, err = v.open(ctx, r, resp); err != nil {
		return nil, apierr.BadRequest("%v\nnothing was changed", err)
	}
	return resp, record.Update(ctx, a.Store, backupcatalog.ConfigKey, backupcatalog.Config{Seed: rand.Text()},
		func(c *backupcatalog.Config) {
			if c.ID != v.ID {
				c.Since = v.now
			}
			c.Location, c.ID, c.Passphrase = v.Location, v.ID, v.Passphrase
		})
}

// open sets v.Location and checks it. Only then does it create the state's repository, whose ID it returns.
func (v view) open(ctx context.Context, r *wherryv1.ConfigureBackupsRequest, resp *wherryv1.ConfigureBackupsResponse) (id string,
	err error) {
	if strings.TrimSpace(v.Passphrase) == "" || strings.ContainsAny(v.Passphrase, "\x00\n") {
		return "", errors.New("the passphrase must be one line of text")
	}
	var fingerprints []string
	if v.Location, fingerprints, err = restic.Resolve(ctx, r.GetAddress(), r.GetLogin()); err != nil {
		return "", err
	}
	for _, f := range fingerprints {
		resp.Steps = append(resp.Steps, "trusting the host key "+f)
	}
	node, dir := v.Location.Directory()
	if _, exists := v.snap.Get(api.Key{Resource: "nodes", Name: node}); node != "" && !exists {
		return "", fmt.Errorf("no node is named %q: NODE:/DIRECTORY needs a machine that `wherry get nodes` lists, "+
			"and SFTP is written as sftp:USER@HOST:/DIRECTORY", node)
	}
	probe := job.Job{Kind: job.Probe, Location: v.Location, Memory: v.Settings.Memory}
	if node == "" && dir != "" {
		if probe.Marker, err = restserver.Server(dir).Mark(); err != nil {
			return "", fmt.Errorf("%w, on all machines; or name the node that has it, as NODE:%s", err, dir)
		}
		defer os.Remove(probe.Marker)
	}
	repository := v.withPassphrase(job.StateRepository)
	list, err := repository.Snapshots(ctx)
	if probe.Exists = err == nil; err != nil && !errors.Is(err, restic.ErrMissing) {
		return "", fmt.Errorf("open %s: %w", v.Location.Address, err)
	}
	if slices.ContainsFunc(list, func(s restic.Snapshot) bool { return !slices.Contains(s.Tags, job.ClusterTag+v.Cluster) }) {
		return "", fmt.Errorf("%s has the backups of another cluster: choose another directory or bucket, "+
			"or bring that cluster back with `wherry cluster create --restore`", v.Location.Address)
	}
	if err := v.probeAll(ctx, probe, resp); err != nil {
		return "", err
	}
	if !probe.Exists {
		if err := repository.Init(ctx); err != nil {
			return "", fmt.Errorf("create a repository in %s: %w", v.Location.Address, err)
		}
		resp.Steps = append(resp.Steps, "created a repository in "+v.Location.Address)
	}
	return repository.ID(ctx)
}

// maxProbes limits the machines that try a location at the same time.
const maxProbes = 16

// probeAll tries the location from every node and member that is running.
func (v view) probeAll(ctx context.Context, probe job.Job, resp *wherryv1.ConfigureBackupsResponse) (failed error) {
	nodes, err := store.List[*corev1.Node](v.snap, "nodes", "")
	if err != nil {
		return err
	}
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(maxProbes)
	results := map[string]job.Result{}
	try := func(machine string, run func() job.Result) {
		group.Go(func() error {
			r := run()
			mu.Lock()
			defer mu.Unlock()
			results[machine] = r
			return nil
		})
	}
	for _, n := range nodes {
		try("node "+n.Name, func() job.Result {
			if !placement.NodeReady(n) {
				return job.Result{Note: notTried}
			}
			return v.send(ctx, n.Name, probe)[0]
		})
	}
	for name, address := range v.Members() {
		try("member "+name, func() job.Result { return v.probeMember(ctx, address, probe) })
	}
	failed = group.Wait()
	for _, machine := range slices.Sorted(maps.Keys(results)) {
		switch r := results[machine]; {
		case r.Error != "":
			failed = errors.Join(failed, errors.New(machine+": "+r.Error))
		case r.Note != "":
			resp.Warnings = append(resp.Warnings, machine+": "+r.Note)
		default:
			resp.Steps = append(resp.Steps, machine+" can use the repository")
		}
	}
	return failed
}

const notTried = "it is down, so it has not tried the repository"

func (a *Scheduler) probeMember(ctx context.Context, address string, probe job.Job) job.Result {
	text, err := json.Marshal(probe)
	if err != nil {
		return job.Result{Error: err.Error()}
	}
	conn, err := a.Connect(address)
	if err != nil {
		return job.Result{Error: err.Error()}
	}
	defer conn.Close()
	resp, err := wherryv1.NewBackupsClient(conn).ProbeLocation(ctx, &wherryv1.ProbeLocationRequest{Job: text})
	if err = apierr.FromGRPC(err); errors.Is(err, apierr.ErrUnavailable) {
		return job.Result{Note: notTried}
	} else if err != nil {
		return job.Result{Error: err.Error()}
	}
	return job.Result{Error: resp.GetError(), Note: resp.GetWarning()}
}

// ProbeLocation implements wherryv1.BackupsServer.
func (a *Scheduler) ProbeLocation(ctx context.Context, r *wherryv1.ProbeLocationRequest) (*wherryv1.ProbeLocationResponse, error) {
	if err := a.authorize(ctx, authz.Members); err != nil {
		return nil, err
	}
	var probe job.Job
	if err := json.Unmarshal(r.GetJob(), &probe); err != nil {
		return nil, apierr.BadRequest("job: %v", err)
	}
	result := probe.Probe(ctx, "")
	return &wherryv1.ProbeLocationResponse{Error: result.Error, Warning: result.Note}, nil
}
