package history

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/restoreplan"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// maxCause limits the error of a node or of the repository in a message, in bytes.
const maxCause = 500

// Server implements wherryv1.HistoryServer on any member.
type Server struct {
	wherryv1.UnimplementedHistoryServer

	Store      store.Store
	Nodes      Nodes
	Repository Repository
	// As returns the API for a user.
	As func(api.User) transfers.Objects
	// Identify authenticates the caller.
	Identify func(context.Context) (api.User, error)
	// Authorize returns an error unless the user may perform verb on the target.
	Authorize func(u api.User, t api.Target, verb string) error

	inventory inventory
	// calls counts the open calls of RestoreApplication.
	calls atomic.Int32
}

// ListRestorePoints implements wherryv1.HistoryServer. It never opens the repository, and waits for no node that is away.
func (s *Server) ListRestorePoints(
	ctx context.Context, r *wherryv1.ListRestorePointsRequest,
) (*wherryv1.ListRestorePointsResponse, error) {
	user, err := s.Identify(ctx)
	if err != nil {
		return nil, err
	}
	subject, err := s.admit(user, r.GetNamespace(), r.GetSubject())
	if err != nil {
		return nil, err
	}
	isAdmin := s.isAdmin(user)
	c, unavailable, err := s.load(ctx, r, isAdmin)
	if err != nil {
		return nil, err
	}
	history, err := c.history(subject)
	if err != nil {
		return nil, err
	}
	resp := &wherryv1.ListRestorePointsResponse{UnavailablePlaces: unavailable, OmittedPaths: backupcatalog.Omitted(c.snap, c.namespace)}
	for _, p := range history.Candidates() {
		if former := c.isFormer(p.NamespaceUID); isAdmin || !former { // the name may have passed to another owner
			resp.Points = append(resp.Points, describe(p, former))
		}
	}
	return resp, nil
}

// admit checks a request and the caller's rights, and returns the subject, if there is one. The points name claims and images, and
// the subject's points show which claims it uses.
func (s *Server) admit(user api.User, namespace string, subject *wherryv1.HistorySubject) (api.Key, error) {
	for _, resource := range []string{claimsResource, "pods"} {
		if err := s.Authorize(user, api.Target{Version: "v1", Resource: resource, Namespace: namespace}, "list"); err != nil {
			return api.Key{}, err
		}
	}
	if len(validation.IsDNS1123Label(namespace)) > 0 {
		return api.Key{}, apierr.BadField("namespace", "must be the name of a namespace, not %q", namespace)
	}
	if subject == nil {
		return api.Key{}, nil
	}
	if subject.GetKind() == directoryKind {
		if _, valid := hostdirs.Parse(subject.GetName()); !valid {
			return api.Key{}, apierr.BadField("subject.name", "must be an absolute PATH or NODE:PATH, not %q", subject.GetName())
		}
		return api.Key{Resource: restoreplan.DirectoryResource, Namespace: namespace, Name: path.Clean(subject.GetName())}, nil
	}
	target, err := targetOf(namespace, subject)
	if err != nil {
		return api.Key{}, err
	}
	resource := strings.TrimSuffix(target.Resource+"."+target.Group, ".")
	return api.Key{Resource: resource, Namespace: namespace, Name: target.Name}, s.Authorize(user, target, "get")
}

// load returns the catalog of a namespace, and the places that are away. Only with details do the messages quote errors.
func (s *Server) load(
	ctx context.Context, r *wherryv1.ListRestorePointsRequest, details bool,
) (catalog, []*wherryv1.UnavailablePlace, error) {
	snap, err := s.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return catalog{}, nil, err
	}
	c, err := newCatalog(snap, r.GetNamespace())
	if err != nil {
		return catalog{}, nil, err
	}
	known, err := s.inventory.refresh(ctx, s.Nodes, &c, r.GetAwaitNodes())
	if err != nil {
		return catalog{}, nil, err
	}
	var unavailable []*wherryv1.UnavailablePlace
	for _, name := range c.nodes() {
		c.add(known[name].copies)
		if known[name].err != nil {
			unavailable = append(unavailable, &wherryv1.UnavailablePlace{Node: name, Message: nodeProblem(name, known[name], details)})
		}
	}
	if problem := s.repositoryProblem(c.backups, details); problem != "" {
		unavailable = append(unavailable, &wherryv1.UnavailablePlace{Message: problem})
	}
	return c, unavailable, nil
}

func nodeProblem(node string, h holdings, details bool) string {
	problem := fmt.Sprintf("node %s does not list its data, so restore points may be missing", node)
	if !h.listed.IsZero() {
		problem = fmt.Sprintf("node %s does not list its data, so its restore points are as of %s ago", node,
			duration.HumanDuration(time.Since(h.listed)))
	}
	if details {
		problem += ": " + messages.ShortenBytes(h.err.Error(), maxCause)
	}
	return problem
}

// repositoryProblem says why the backups may not be available, or returns "". The last backup of the state is the last certain
// news of the repository.
func (s *Server) repositoryProblem(backups *backupcatalog.Catalog, details bool) string {
	if backups == nil {
		return ""
	}
	if node, _ := backups.Location.Directory(); node != "" && !s.Nodes.Responsive(node) {
		return "the repository is on node " + node + ", which does not answer, so its restore points cannot be restored now"
	}
	failure := backups.State().Backup.Error
	if failure == "" {
		return ""
	}
	problem := "the last backup to the repository has failed, so its restore points may not be available"
	if details {
		problem += ": " + messages.ShortenBytes(failure, maxCause)
	}
	return problem
}

func describe(p points.Point, former bool) *wherryv1.RestorePoint {
	described := &wherryv1.RestorePoint{
		Id:              p.ID(),
		CreateTime:      prototime.Stamp(p.Time()),
		Reason:          reasons[p.Reason],
		ObjectsTime:     prototime.Stamp(p.Objects.Time),
		FormerNamespace: former,
	}
	for _, c := range p.Copies {
		described.Copies = append(described.Copies, describeCopy(c))
	}
	return described
}

func describeCopy(c points.Copy) *wherryv1.DataCopy {
	described := &wherryv1.DataCopy{
		Id:           c.ID,
		Data:         &wherryv1.DataCopy_Claim{Claim: c.Claim},
		Form:         forms[c.Form],
		Node:         c.Node,
		Source:       c.Handle,
		CreateTime:   prototime.Stamp(c.Time),
		SizeBytes:    c.Bytes,
		Inconsistent: c.Inconsistent,
	}
	if c.Directory != "" {
		described.Data = &wherryv1.DataCopy_Directory{Directory: c.Name()}
		if c.Form != points.Backup {
			described.Source = hostdirs.FormerPath(c.Directory, c.Handle)
		}
	}
	switch c.Form {
	case points.Backup:
		described.Node = ""
	case points.Snapshot:
		described.Source = c.Snapshot
	case points.Trash:
		described.ExpireTime = prototime.Stamp(c.Time.Add(claims.KeepDeleted))
	}
	for _, entry := range c.Images {
		if _, image := claims.SplitImage(entry); !slices.Contains(described.Images, image) {
			described.Images = append(described.Images, image)
		}
	}
	return described
}

var reasons = map[points.Reason]wherryv1.RestorePointReason{
	points.Scheduled:     wherryv1.RestorePointReason_RESTORE_POINT_REASON_SCHEDULED,
	points.Requested:     wherryv1.RestorePointReason_RESTORE_POINT_REASON_REQUESTED,
	points.BeforeUpdate:  wherryv1.RestorePointReason_RESTORE_POINT_REASON_BEFORE_UPDATE,
	points.BeforeRestore: wherryv1.RestorePointReason_RESTORE_POINT_REASON_BEFORE_RESTORE,
	points.BeforeMove:    wherryv1.RestorePointReason_RESTORE_POINT_REASON_BEFORE_MOVE,
	points.Deleted:       wherryv1.RestorePointReason_RESTORE_POINT_REASON_DELETED,
	points.Unclaimed:     wherryv1.RestorePointReason_RESTORE_POINT_REASON_UNCLAIMED,
}

var forms = map[points.Form]wherryv1.DataCopyForm{
	points.Volume:   wherryv1.DataCopyForm_DATA_COPY_FORM_VOLUME,
	points.Trash:    wherryv1.DataCopyForm_DATA_COPY_FORM_TRASH,
	points.Snapshot: wherryv1.DataCopyForm_DATA_COPY_FORM_SNAPSHOT,
	points.Backup:   wherryv1.DataCopyForm_DATA_COPY_FORM_BACKUP,
}
