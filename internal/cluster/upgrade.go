package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/base/version"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// markTimeout limits the wait for all members to mark their data with a new level. markInterval
	// is the polling interval.
	markTimeout  = 30 * time.Second
	markInterval = time.Second
)

// checkLevel returns an error if a joining machine's program does not support the cluster's
// level.
func checkLevel(snap *store.Snapshot, announced uint32) error {
	if err := level.Level(announced).Check(snap.Level()); err != nil {
		return apierr.New(apierr.ErrConflict, "%w", err)
	}
	return nil
}

// Version implements internalv1.MembershipServer.
func (s *Server) Version(ctx context.Context, _ *internalv1.VersionRequest) (*internalv1.VersionResponse, error) {
	p, err := s.cfg.Peer(ctx)
	if err != nil {
		return nil, apierr.New(apierr.ErrUnauthorized, "%w", err)
	}
	if p.Role != pki.Member {
		return nil, apierr.Forbidden("", "", errors.New("only members may request each other's versions"))
	}
	return s.OwnVersion(), nil
}

// OwnVersion describes this member.
func (s *Server) OwnVersion() *internalv1.VersionResponse {
	r := &internalv1.VersionResponse{Version: version.String(s.cfg.Version), Level: uint32(level.Newest),
		DataLevel: uint32(s.cfg.DataLevel()), Time: s.cfg.Now().Unix(), LeadsLast: s.cfg.LeadsLast}
	if s.cfg.Authentication != nil {
		r.AuthenticationInvalid, r.IssuerFailure = s.cfg.Authentication()
	}
	if s.cfg.Disk != nil {
		r.DiskUnwritable, r.DiskSlow = s.cfg.Disk()
	}
	return r
}

// GetVersions implements wherryv1.ClusterServer.
func (s *Server) GetVersions(ctx context.Context, _ *wherryv1.GetVersionsRequest) (*wherryv1.GetVersionsResponse, error) {
	if _, err := s.master(ctx, "read the cluster's versions"); err != nil {
		return nil, err
	}
	_, versions, err := s.survey.programs(ctx)
	if err != nil {
		return nil, err
	}
	survey(versions)
	return versions, nil
}

// FinishUpgrade implements wherryv1.ClusterServer.
func (s *Server) FinishUpgrade(ctx context.Context, r *wherryv1.FinishUpgradeRequest) (*wherryv1.FinishUpgradeResponse, error) {
	u, err := s.master(ctx, "upgrade the cluster")
	if err != nil {
		return nil, err
	}
	snap, versions, err := s.survey.programs(ctx)
	if err != nil {
		return nil, err
	}
	newest, old := survey(versions)
	if len(old) > 0 {
		var reasons []string
		for _, v := range old {
			reasons = append(reasons, v.Description)
		}
		return nil, apierr.FailedPrecondition(fmt.Errorf(
			"the upgrade to level %d cannot be finished: %s; upgrade them, or remove them from the cluster",
			newest, strings.Join(reasons, ", ")), old...)
	}
	resp := &wherryv1.FinishUpgradeResponse{Level: int32(newest)}
	if r.GetValidateOnly() {
		return resp, nil
	}
	if newest > snap.Level() {
		_, err := s.cfg.Store.Commit(ctx, store.Command{Changes: []store.Change{snap.RaiseLevel(newest)}})
		if _, ok := errors.AsType[*store.CompareError](err); ok {
			return nil, apierr.New(apierr.ErrConflict, "the cluster's level was changed at the same time; run the command again")
		} else if err != nil {
			return nil, err
		}
		s.cfg.Log.Info("the cluster's level was raised; older versions can no longer be used", "user", u.Name, "level", newest)
	}
	return resp, s.survey.marked(ctx, newest)
}

// survey sets r.PossibleLevel. It returns the highest level that any member supports, and describes the
// members and nodes that do not support that level.
func survey(r *wherryv1.GetVersionsResponse) (newest level.Level, old []apierr.Violation) {
	newest = level.Level(r.GetLevel())
	for _, m := range r.GetMembers() {
		newest = max(newest, level.Level(m.GetLevel()))
	}
	possible := newest
	check := func(kind, resource string, program *wherryv1.ProgramVersion) {
		understands := level.Level(program.GetLevel())
		v := apierr.Violation{Subject: resource + "/" + program.GetName()}
		switch {
		case understands == 0:
			v.Type = "LEVEL_UNKNOWN"
			v.Description = fmt.Sprintf("%s %s does not respond", kind, program.GetName())
			old = append(old, v)
		case understands < newest:
			v.Type = "LEVEL_TOO_OLD"
			v.Description = fmt.Sprintf("%s %s supports only level %d", kind, program.GetName(), understands)
			old = append(old, v)
		}
		possible = min(possible, understands)
	}
	for _, m := range r.GetMembers() {
		check("member", "members", m)
	}
	for _, n := range r.GetNodes() {
		check("node", "nodes", n)
	}
	r.PossibleLevel = max(r.GetLevel(), int32(possible))
	return newest, old
}

// versionSurvey asks the members for their versions and levels.
type versionSurvey struct {
	store        store.Store
	members      Members
	self         string
	own          func() *internalv1.VersionResponse
	fetchVersion func(ctx context.Context, address string) (*internalv1.VersionResponse, error)
	log          *slog.Logger
}

// versions returns the versions of all members, and the lowest level of their data directories.
func (s *versionSurvey) versions(
	ctx context.Context, snap *store.Snapshot,
) (list []*wherryv1.ProgramVersion, data level.Level, err error) {
	names, err := memberNames(snap)
	if err != nil {
		return nil, 0, err
	}
	members := s.members.Members()
	answers := make([]*internalv1.VersionResponse, len(members))
	var asked sync.WaitGroup
	for i, m := range members {
		asked.Go(func() { answers[i] = s.versionOf(ctx, m.ID, m.Address) })
	}
	asked.Wait()
	data = level.Newest
	for i, m := range members {
		name := names[m.ID].Name
		name = cmp.Or(name, m.ID)
		list = append(list, &wherryv1.ProgramVersion{Name: name, Version: answers[i].GetVersion(), Level: int32(answers[i].GetLevel())})
		data = min(data, level.Level(answers[i].GetDataLevel()))
	}
	return list, data, nil
}

// versionOf returns nil if the member does not answer.
func (s *versionSurvey) versionOf(ctx context.Context, id, address string) *internalv1.VersionResponse {
	if id == s.self {
		return s.own()
	}
	ctx, cancel := context.WithTimeout(ctx, decideTimeout)
	defer cancel()
	v, err := s.fetchVersion(ctx, address)
	if err != nil {
		s.log.Info("a member did not report its version", "member", id, "address", address, "err", err)
		return nil
	}
	return v
}

// nodeVersions returns the versions with which the nodes registered last.
func nodeVersions(snap *store.Snapshot) ([]*wherryv1.ProgramVersion, error) {
	var list []*wherryv1.ProgramVersion
	for r := range snap.Scan("nodes", "", api.Key{}) {
		n, err := store.Decode[*corev1.Node](snap, r)
		if err != nil {
			return nil, err
		}
		list = append(list, &wherryv1.ProgramVersion{
			Name: n.Name, Version: n.Status.NodeInfo.KubeletVersion, Level: int32(level.Parse(n.Annotations[level.Annotation])),
		})
	}
	return list, nil
}

// marked waits until all members have marked their data directories with the level, so that no
// older version opens them.
func (s *versionSurvey) marked(ctx context.Context, l level.Level) error {
	ctx, cancel := context.WithTimeout(ctx, markTimeout)
	defer cancel()
	for {
		snap, err := s.store.Snapshot(ctx, store.At{Level: store.Any})
		if err != nil {
			return err
		}
		_, data, err := s.versions(ctx, snap)
		if err != nil || data >= l {
			return err
		}
		select {
		case <-ctx.Done():
			return apierr.New(apierr.ErrTimeout,
				"the cluster has level %d now, but not all members have marked their data with it; run the command again", l)
		case <-time.After(markInterval):
		}
	}
}

// programs returns the current state, and the versions of all members and nodes.
func (v *versionSurvey) programs(ctx context.Context) (*store.Snapshot, *wherryv1.GetVersionsResponse, error) {
	snap, err := v.store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, nil, err
	}
	resp := &wherryv1.GetVersionsResponse{Level: int32(snap.Level())}
	if resp.Members, _, err = v.versions(ctx, snap); err != nil {
		return nil, nil, err
	}
	resp.Nodes, err = nodeVersions(snap)
	return snap, resp, err
}
