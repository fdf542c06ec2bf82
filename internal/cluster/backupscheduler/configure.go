package backupscheduler

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/backup/restserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// ConfigureBackups implements wherryv1.BackupsServer.
func (a *Scheduler) ConfigureBackups(
	ctx context.Context, r *wherryv1.ConfigureBackupsRequest,
) (*wherryv1.ConfigureBackupsResponse, error) {
	if err := a.authorize(ctx, authz.Masters); err != nil {
		return nil, err
	}
	v, err := a.load(ctx, store.Linearizable)
	if err != nil {
		return nil, err
	}
	v.Catalog = &backupcatalog.Catalog{
		Config:   backupcatalog.Config{Passphrase: r.GetPassphrase()},
		Settings: settings.Read(v.snap).Backup,
	}
	c := &candidate{view: v, report: &wherryv1.ConfigureBackupsResponse{}}
	if field, err := c.resolve(ctx, r.GetAddress(), r.GetCredentials()); err != nil {
		return nil, apierr.InField(field, apierr.BadRequest("%v\nnothing was changed", err))
	}
	if r.GetValidateOnly() {
		return c.report, nil
	}
	identity, err := c.adopt(ctx)
	if err != nil {
		return nil, errLocation(fmt.Errorf("%w\nnothing was changed", err))
	}
	first := backupcatalog.Config{Seed: rand.Text()}
	err = record.Update(ctx, a.Store, backupcatalog.ConfigKey, first, func(stored *backupcatalog.Config) {
		if stored.ID != identity.ID {
			stored.Since = v.now
			stored.KeyID = identity.KeyID
		}
		stored.Location = c.Location
		stored.ID = identity.ID
		stored.Passphrase = c.Passphrase
	})
	return c.report, err
}

// candidate is a location that is being configured. Its view has the new configuration, and no entries.
type candidate struct {
	view
	report *wherryv1.ConfigureBackupsResponse
}

// adopt checks the location. Only then does it create the state's repository, unless that exists.
func (c *candidate) adopt(ctx context.Context) (restic.Identity, error) {
	exists, err := c.check(ctx)
	if err != nil {
		return restic.Identity{}, err
	}
	if exists {
		id, err := c.stateRepository().ID(ctx)
		return restic.Identity{ID: id}, err
	}
	identity, err := c.stateRepository().Create(ctx, c.Passphrase)
	if err != nil {
		return restic.Identity{}, fmt.Errorf("create a repository in %s: %w", c.Location.Address, err)
	}
	c.report.Steps = append(c.report.Steps, "created a repository in "+c.Location.Address)
	return identity, nil
}

// check tries the location from all machines. exists says whether it has the state's repository.
func (c *candidate) check(ctx context.Context) (exists bool, err error) {
	probe := job.Job{Kind: job.Probe, Location: c.Location, Memory: c.Settings.Memory}
	if node, dir := c.Location.Directory(); node == "" && dir != "" {
		probe.Marker, err = restserver.Server(dir).Mark()
		if err != nil {
			return false, fmt.Errorf("%w, on all machines; or name the node that has it, as NODE:%s", err, dir)
		}
		defer os.Remove(probe.Marker)
	}
	probe.Exists, err = c.inspect(ctx)
	if err != nil {
		return false, err
	}
	return probe.Exists, c.probeAll(ctx, probe)
}

// resolve sets c.Location from what the user has entered. With an error, it returns the request's field that is at fault.
func (c *candidate) resolve(ctx context.Context, address, credentials string) (field string, err error) {
	if strings.TrimSpace(c.Passphrase) == "" || strings.ContainsAny(c.Passphrase, "\x00\n") {
		return "passphrase", errors.New("the passphrase must be one line of text")
	}
	location, fingerprints, err := restic.Resolve(ctx, address, credentials)
	if errors.Is(err, restic.ErrCredentialsFile) {
		return "credentials", err
	} else if err != nil {
		return "address", err
	}
	if node, _ := location.Directory(); node != "" && !c.hasNode(node) {
		return "address", fmt.Errorf("no node is named %q: NODE:/DIRECTORY needs a machine that `wherry get nodes` lists, "+
			"and SFTP is written as sftp:USER@HOST:/DIRECTORY", node)
	}
	c.Location = location
	for _, f := range fingerprints {
		c.report.Steps = append(c.report.Steps, "trusting the host key "+f)
	}
	return "", nil
}

// inspect reports whether the state's repository exists. It refuses the repository of another cluster.
func (c *candidate) inspect(ctx context.Context) (exists bool, err error) {
	list, err := c.stateRepository().Snapshots(ctx)
	if errors.Is(err, restic.ErrMissing) {
		return false, nil
	} else if err != nil {
		err = explainRefusal(ctx, err, c.withPassphrase(job.StateRepository))
		return false, fmt.Errorf("open %s: %w", c.Location.Address, err)
	}
	for _, s := range list {
		if !slices.Contains(s.Tags, job.ClusterTag+c.Cluster) {
			return false, fmt.Errorf("%s has the backups of another cluster: choose another directory or bucket, "+
				"or bring that cluster back with `wherry cluster create --restore`", c.Location.Address)
		}
	}
	return true, nil
}
