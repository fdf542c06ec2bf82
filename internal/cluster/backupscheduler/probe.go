package backupscheduler

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// maxProbes limits the machines that try a location at the same time.
const maxProbes = 16

const notTried = "it is down, so it has not tried the repository"

// probeAll tries the location from every node and member that is running.
func (c *candidate) probeAll(ctx context.Context, probe job.Job) error {
	nodes, err := store.List[*corev1.Node](c.snap, "nodes", "")
	if err != nil {
		return err
	}
	probes := map[string]func() job.Result{}
	for _, n := range nodes {
		probes["node "+n.Name] = func() job.Result { return c.probeNode(ctx, n, probe) }
	}
	for name, address := range c.Members() {
		probes["member "+name] = func() job.Result { return c.probeMember(ctx, address, probe) }
	}
	machines := slices.Sorted(maps.Keys(probes))
	results := make([]job.Result, len(machines))
	var group errgroup.Group
	group.SetLimit(maxProbes)
	for i, machine := range machines {
		group.Go(func() error {
			results[i] = probes[machine]()
			return nil
		})
	}
	errs := []error{group.Wait()}
	for i, r := range results {
		switch {
		case r.Error != "":
			errs = append(errs, errors.New(machines[i]+": "+r.Error))
		case r.Note != "":
			c.report.Warnings = append(c.report.Warnings, machines[i]+": "+r.Note)
		default:
			c.report.Steps = append(c.report.Steps, machines[i]+" can use the repository")
		}
	}
	return errors.Join(errs...)
}

func (c *candidate) probeNode(ctx context.Context, n *corev1.Node, probe job.Job) job.Result {
	if !placement.NodeReady(n) {
		return job.Result{Note: notTried}
	}
	return c.send(ctx, n.Name, probe)[0]
}

func (c *candidate) probeMember(ctx context.Context, address string, probe job.Job) job.Result {
	text, err := json.Marshal(probe)
	if err != nil {
		return job.Result{Error: err.Error()}
	}
	conn, err := c.Connect(address)
	if err != nil {
		return job.Result{Error: err.Error()}
	}
	defer conn.Close()
	resp, err := internalv1.NewBackupLocationsClient(conn).ProbeLocation(ctx, &internalv1.ProbeLocationRequest{Job: text})
	err = apierr.FromGRPC(err)
	switch {
	case errors.Is(err, apierr.ErrUnavailable):
		return job.Result{Note: notTried}
	case err != nil:
		return job.Result{Error: err.Error()}
	default:
		return job.Result{Error: resp.GetError(), Note: resp.GetWarning()}
	}
}

// ProbeLocation implements internalv1.BackupLocationsServer.
func (a *Scheduler) ProbeLocation(
	ctx context.Context, r *internalv1.ProbeLocationRequest,
) (*internalv1.ProbeLocationResponse, error) {
	if err := a.authorize(ctx, authz.Members); err != nil {
		return nil, err
	}
	var probe job.Job
	if err := json.Unmarshal(r.GetJob(), &probe); err != nil {
		return nil, apierr.BadRequest("job: %v", err)
	}
	result := probe.Probe(ctx, "")
	return &internalv1.ProbeLocationResponse{Error: result.Error, Warning: result.Note}, nil
}
