package autorollback

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// Each attempt to take snapshots is an outage, so attempts are rare and few.
const (
	firstRetry = time.Hour
	maxOutages = 4
)

// refusalTime is how long a snapshot may be refused. The default class is created a moment after the definitions.
const refusalTime = 20 * time.Second

// leastSnapshotTime is the time that snapshots get even under a shorter progress deadline.
const leastSnapshotTime = 10 * time.Minute

// volumesOf returns the volumes that need a snapshot before an ordinal is updated, or why they cannot get one now.
func (m *machine) volumesOf(u *rollback.Update, ordinal int) ([]rollback.Volume, error) {
	old := m.template(u.From)
	template := m.template(u.To)
	if template == nil {
		return nil, fmt.Errorf("revision %s was deleted", u.To)
	}
	names, err := m.Writes(template, ordinal)
	if err != nil {
		return nil, err
	}
	var volumes []rollback.Volume
	for _, claim := range names {
		v := m.VolumeOf(claim, m.state.Lookup)
		switch {
		case v == nil && old != nil && m.UsesClaim(old, ordinal, claim):
			return nil, fmt.Errorf("claim %s has no volume yet", claim)
		case v == nil:
			volumes = append(volumes, rollback.Volume{Ordinal: ordinal, Claim: claim})
			continue
		case claims.TransferOf(v).Active():
			return nil, fmt.Errorf("claim %s is getting other data", claim)
		}
		volumes = append(volumes, rollback.Volume{
			Ordinal:  ordinal,
			Claim:    claim,
			Name:     v.Name,
			Snapshot: fmt.Sprintf("%s-update-%s%d", strings.TrimRight(claim[:min(len(claim), 200)], "-."), m.id, len(volumes)),
			Transfer: claims.TransferOf(v).ID,
		})
	}
	return volumes, nil
}

// checkSnapshots returns why the snapshots of an ordinal would fail, as far as that shows while its pods run.
func (m *machine) checkSnapshots(u *rollback.Update, ordinal int) error {
	volumes, err := m.volumesOf(u, ordinal)
	if err != nil {
		return err
	}
	for _, v := range volumes {
		switch {
		case v.Snapshot == "":
			continue
		case !m.nodeReady(claims.Home(m.VolumeOf(v.Claim, m.state.Lookup))):
			return fmt.Errorf("the node of claim %s is not ready", v.Claim)
		case !snapshots.Defined(m.state):
			return errors.New("the cluster has no VolumeSnapshots: " + snapshots.InstallAdvice)
		}
		if err := m.checkSnapshot(v.Claim); err != nil {
			return fmt.Errorf("a snapshot of claim %s is refused: %w", v.Claim, err)
		}
	}
	return nil
}

func (m *machine) node(name string) *corev1.Node {
	node, _ := m.state.Lookup(api.Key{Resource: "nodes", Name: name}).(*corev1.Node)
	return node
}

func (m *machine) nodeReady(name string) bool {
	node := m.node(name)
	return node != nil && placement.NodeReady(node)
}

func (m *machine) stepStopping() {
	u := m.record.Update
	if m.hasPods(u.Ordinal) {
		return
	}
	volumes, err := m.volumesOf(u, u.Ordinal)
	if err != nil {
		m.snapshotFailed(err)
		return
	}
	u.Volumes = append(u.Volumes, volumes...)
	u.Phase = rollback.Snapshotting
	u.Since = m.timestamp()
}

func (m *machine) stepSnapshotting() {
	u := m.record.Update
	var missing error
	for i := range u.Volumes {
		v := &u.Volumes[i]
		if v.Snapshot == "" || v.Content != "" {
			continue
		}
		data, err := snapshots.Find(m.state, m.GetNamespace(), v.Snapshot)
		switch {
		case err == nil && data.Volume == v.Name:
			v.Content = data.Content
			v.Taken = m.timestamp()
			continue
		case err == nil:
			m.snapshotFailed(fmt.Errorf("snapshot %s is of another volume", v.Snapshot))
			return
		case errors.Is(err, apierr.ErrNotFound):
			m.take = append(m.take, *v)
		case m.gaveUp(v.Snapshot):
			m.snapshotFailed(fmt.Errorf("the snapshot of claim %s has failed: %w", v.Claim, err))
			return
		}
		missing = fmt.Errorf("the snapshot of claim %s was not taken in time: %w", v.Claim, err)
	}
	switch {
	case missing == nil:
		u.Started = append(u.Started, u.Ordinal)
		u.Phase = rollback.Running
		m.resetDeadline()
		m.record.Delay = nil
	case m.elapsed(u.Since) > max(m.Deadline, leastSnapshotTime):
		m.snapshotFailed(missing)
	}
}

// gaveUp reports whether the driver has stopped trying to take a snapshot.
func (m *machine) gaveUp(name string) bool {
	s, err := snapshots.Get(m.state, m.GetNamespace(), name)
	if err != nil {
		return false
	}
	content, err := snapshots.GetContent(m.state, snapshots.ContentName(s))
	if err != nil {
		return snapshots.Problem(s) != "" && m.elapsed(m.record.Update.Since) > refusalTime
	}
	return snapshots.Failed(content) || !snapshots.Local(content)
}

// snapshotFailed starts the old pods again, and puts the next attempt off.
func (m *machine) snapshotFailed(why error) {
	r := &m.record
	outages := 1
	if r.Delay != nil {
		outages += r.Delay.Outages
	}
	r.Delay = &rollback.Delay{Revision: r.Update.To, Problem: shorten(why.Error()), Since: m.timestamp(), Outages: outages}
	if outages < maxOutages {
		r.Delay.Retry = m.timestamp().Add(backoff.Delay(firstRetry, 24*time.Hour, outages-1))
	}
	m.note(corev1.EventTypeWarning, "UpdateWaiting", "The old revision starts again: %s", r.Delay.Problem)
	m.cancelStop()
}

// cancelStop leaves Stopping or Snapshotting without updating the ordinal.
func (m *machine) cancelStop() {
	u := m.record.Update
	if i := slices.IndexFunc(u.Volumes, func(v rollback.Volume) bool { return v.Ordinal == u.Ordinal }); i >= 0 {
		m.discard(u.Volumes[i:])
		u.Volumes = u.Volumes[:i]
	}
	u.Phase = rollback.Running
	m.resetDeadline()
	if len(u.Started) == 0 {
		m.record.Update = nil
	}
}
