package health

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// maxProblems limits the problems in a response, and also the notes, the certificates and the paths.
	maxProblems = 500
	// maxListBytes limits each list that tenants fill, besides the problems. Clients refuse a response of more than 4 MiB.
	maxListBytes = 512 << 10
)

// GetStatus implements wherryv1.StatusServer.
func (s *Server) GetStatus(
	ctx context.Context, request *wherryv1.GetStatusRequest,
) (*wherryv1.GetStatusResponse, error) {
	may, err := s.rights(ctx)
	if err != nil {
		return nil, err
	}
	found, _, err := s.find(ctx)
	if err != nil {
		return nil, err
	}
	snap, err := s.localSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	v := statusView{report: found, may: may, namespace: request.GetNamespace()}
	namespaces, err := v.namespaces(snap)
	if err != nil {
		return nil, err
	}
	resp := &wherryv1.GetStatusResponse{
		HasLeader:    !found.NoLeader,
		Nodes:        v.count("nodes"),
		Pods:         v.count("pods"),
		Claims:       v.count(claimsResource),
		Certificates: truncated(v.certificates()),
		Namespaces:   namespaces,
		Projects:     v.projects(),
	}
	resp.ComposeContainers = found.ComposeContainers(func(key api.Key) bool { return v.shows(key.Resource, key.Namespace) })
	resp.Problems, resp.ProblemCount = v.problems()
	notes := found.Notes(may, v.namespace)
	resp.Notes = truncated(notes[:min(len(notes), maxProblems-1)])
	if note := found.IgnoredNote(may, v.namespace); note != nil {
		resp.Notes = append(resp.Notes, note)
	}
	found.CheckRestores(ctx, slices.Concat(resp.Problems, resp.Notes), s.planner(ctx))
	if resp.HasLeader {
		resp.OmittedPaths = omittedPaths(snap, namespaces)
	}
	if resp.ImageUpdates, err = v.imageUpdates(snap); err != nil { // a note must not hide the problems
		s.Log.Warn("read the results of image checks failed", "err", err)
	}
	resp.ImageUpdates = truncated(resp.ImageUpdates)
	if may(api.Key{Resource: problems.Members}) {
		resp.Members = v.members()
		resp.LastBackupTime = prototime.Stamp(found.LastBackup)
		resp.UnprotectedClaimCount = found.ClaimsWithoutBackup
		resp.UnprotectedDirectoryCount = found.DirectoriesWithoutBackup
	}
	return resp, nil
}

// truncated returns the first entries of a list that fit into maxListBytes.
func truncated[T proto.Message](list []T) []T {
	size := 0
	for i, entry := range list {
		size += proto.Size(entry)
		if size > maxListBytes {
			return list[:i]
		}
	}
	return list
}

// omittedPaths returns the paths that the backups of some namespaces leave out. It decodes their pods, so it is no part of a search.
func omittedPaths(snap *store.Snapshot, namespaces []string) (paths []*wherryv1.OmittedPath) {
	for _, namespace := range namespaces {
		paths = append(paths, backupcatalog.Omitted(snap, namespace)...)
	}
	paths = problems.InTurns(paths, (*wherryv1.OmittedPath).GetNamespace)
	paths = truncated(paths[:min(len(paths), maxProblems)])
	slices.SortStableFunc(paths, func(a, b *wherryv1.OmittedPath) int { return cmp.Compare(a.GetNamespace(), b.GetNamespace()) })
	return paths
}

// statusView is a report as one user sees it.
type statusView struct {
	report *problems.Report
	may    problems.MayRead
	// namespace is "" for all namespaces.
	namespace string
}

// shows reports whether the view includes the objects of a resource in a namespace.
func (v statusView) shows(resource, namespace string) bool {
	selected := v.namespace == "" || namespace == "" || namespace == v.namespace
	return selected && v.may(api.Key{Resource: resource, Namespace: namespace})
}

// problems returns the first problems, and the number of all that are not silenced.
func (v statusView) problems() (first []*wherryv1.Problem, count int32) {
	all := v.report.Problems(v.may, v.namespace)
	for _, p := range problems.Limit(all, maxProblems) {
		first = append(first, p.Problem)
	}
	for _, p := range all {
		if !p.Silenced {
			count++
		}
	}
	return first, count
}

func (v statusView) count(resource string) *wherryv1.Count {
	sum := &wherryv1.Count{}
	for key, c := range v.report.Counts {
		if key.Resource == resource && v.shows(resource, key.Namespace) {
			sum.Ready += c.GetReady()
			sum.Total += c.GetTotal()
		}
	}
	return sum
}

func (v statusView) projects() (shown []*wherryv1.ComposeProject) {
	for _, namespace := range slices.Sorted(maps.Keys(v.report.Projects)) {
		if len(shown) < maxProblems && v.shows("pods", namespace) {
			shown = append(shown, v.report.Projects[namespace])
		}
	}
	return shown
}

func (v statusView) members() []*wherryv1.MemberState {
	var members []*wherryv1.MemberState
	for _, m := range v.report.Members {
		members = append(members, &wherryv1.MemberState{
			Name:      m.Name,
			Address:   m.Address,
			Leader:    m.Leader && !v.report.NoLeader,
			Reachable: m.Answers,
			Standby:   m.Standby,
		})
	}
	return members
}

func (v statusView) certificates() []*wherryv1.ServedCertificate {
	var shown []*wherryv1.ServedCertificate
	for _, c := range v.report.Certificates {
		owner := c.GetSource()
		if len(shown) < maxProblems && v.shows(problems.RoutingResource(owner.GetKind()), owner.GetNamespace()) {
			shown = append(shown, c)
		}
	}
	return shown
}

// namespaces returns the namespaces whose pods the user may list; "" stands for all. It refuses a
// namespace that is missing or unreadable, since that would seem to have no problems.
func (v statusView) namespaces(snap *store.Snapshot) ([]string, error) {
	mayListPods := func(namespace string) bool { return v.may(api.Key{Resource: "pods", Namespace: namespace}) }
	if v.namespace != "" {
		if !mayListPods(v.namespace) {
			return nil, apierr.Forbidden("namespaces", v.namespace, errors.New("you may not list its pods"))
		}
		if _, exists := snap.Get(api.Key{Resource: "namespaces", Name: v.namespace}); !exists {
			return nil, apierr.NotFound("namespaces", v.namespace)
		}
		return []string{v.namespace}, nil
	}
	if mayListPods("") {
		return []string{""}, nil
	}
	var names []string
	for r := range snap.Scan("namespaces", "", api.Key{}) {
		if mayListPods(r.Name) {
			names = append(names, r.Name)
		}
	}
	return names, nil
}
