package history

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/restoreplan"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

const (
	// The limits of a request_id and of the name of a point, in bytes.
	maxRequestID = 128
	maxPointName = 512
	// maxCalls limits the open calls of RestoreApplication on one member.
	maxCalls = 64
	// planTimeout limits the making of a plan.
	planTimeout = 15 * time.Minute
	// trashTimeout is how long a plan waits for the data of deleted claims to arrive in the trash.
	trashTimeout = 30 * time.Second
)

// isAdmin reports whether a user is a cluster administrator.
func (s *Server) isAdmin(user api.User) bool {
	return user.Constraint == "" && s.Authorize(user, restorerecord.Everything, "*") == nil
}

// admitAdmin checks the caller of a restore, and returns the key of the subject, which is zero for a namespace.
func (s *Server) admitAdmin(ctx context.Context, namespace string, subject *wherryv1.HistorySubject) (api.User, api.Key, error) {
	user, err := s.Identify(ctx)
	if err != nil {
		return user, api.Key{}, err
	}
	if !s.isAdmin(user) {
		return user, api.Key{}, apierr.Forbidden("", "", fmt.Errorf("user %q may not restore: only cluster administrators may", user.Name))
	}
	key, err := s.admit(user, namespace, subject)
	return user, key, err
}

// RestoreApplication implements wherryv1.HistoryServer.
func (s *Server) RestoreApplication(r *wherryv1.RestoreApplicationRequest, out wherryv1.History_RestoreApplicationServer) error {
	return statusError(s.restore(out.Context(), r, out.Send), r.GetNamespace())
}

// sender sends a response to the caller of a restore.
type sender func(*wherryv1.RestoreApplicationResponse) error

func (s *Server) restore(ctx context.Context, r *wherryv1.RestoreApplicationRequest, send sender) error {
	user, subject, err := s.admitAdmin(ctx, r.GetNamespace(), r.GetSubject())
	if err != nil {
		return err
	}
	request, err := parseRequest(r, subject)
	if err != nil {
		return err
	}
	defer s.calls.Add(-1)
	if s.calls.Add(1) > maxCalls {
		return apierr.TooManyRequests(fmt.Sprintf("a member serves %d restores at a time: end one call first", maxCalls), time.Second)
	}
	wanted := restorerecord.Restore{
		ID:        restorerecord.NewID(),
		User:      user,
		Request:   r.GetRequestId(),
		Arguments: fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%#v", request))),
	}
	restore, err := s.findOrBegin(ctx, r, request, wanted, send)
	if err != nil {
		return err
	}
	plan := describePlan(restore.Plan)
	plan.Running = restore.ID != wanted.ID
	if err := send(&wherryv1.RestoreApplicationResponse{Plan: plan}); err != nil || r.GetValidateOnly() {
		return err
	}
	f := follower{Server: s, namespace: request.Namespace, id: restore.ID, send: send}
	return f.follow(ctx)
}

func parseRequest(r *wherryv1.RestoreApplicationRequest, subject api.Key) (restoreplan.Request, error) {
	request := restoreplan.Request{
		Namespace: r.GetNamespace(),
		Subject:   subject,
		Point:     r.GetPoint(),
		Time:      prototime.Time(r.GetLatestTime()).UTC(),
		As:        r.GetTargetClaim(),
		Node:      r.GetNode(),
		DataOnly:  r.GetDataOnly(),
	}
	isBadName := func(name string) bool { return name != "" && len(validation.IsDNS1123Subdomain(name)) > 0 }
	switch {
	case len(r.GetRequestId()) > maxRequestID:
		return request, apierr.BadField("request_id", "must have at most %d bytes", maxRequestID)
	case len(request.Point) > maxPointName:
		return request, apierr.BadField("point", "must have at most %d bytes", maxPointName)
	case request.As != "" && subject.Resource != claimsResource:
		return request, apierr.BadField("target_claim", "needs a claim as the subject")
	case isBadName(request.As):
		return request, apierr.BadField("target_claim", "must be the name of a claim, not %q", request.As)
	case isBadName(request.Node):
		return request, apierr.BadField("node", "must be the name of a node, not %q", request.Node)
	case r.GetTargetPath() != "" && subject.Resource != restoreplan.DirectoryResource:
		return request, apierr.BadField("target_path", "needs a directory as the subject")
	case r.GetTargetPath() != "":
		request.As = r.GetTargetPath()
		if err := podspec.CheckDirectory(request.As); err != nil {
			return request, apierr.BadField("target_path", "%v", err)
		}
	case request.As == subject.Name:
		request.As = ""
	}
	return request, nil
}

// findOrBegin returns the restore that an earlier call has begun for the request, or plans and stores wanted.
func (s *Server) findOrBegin(
	ctx context.Context, r *wherryv1.RestoreApplicationRequest, request restoreplan.Request, wanted restorerecord.Restore, send sender,
) (*restorerecord.Restore, error) {
	snap, log, err := s.loadLog(ctx, request.Namespace, store.Linearizable)
	if err != nil {
		return nil, err
	}
	if found, err := earlier(log, wanted, r.GetFollowOnly()); found != nil || err != nil {
		return found, err
	}
	wanted.Line = cluster.Rewound(snap)
	if wanted.Plan, err = s.plan(ctx, wanted.User, request); err != nil {
		return nil, err
	}
	if r.GetEtag() != "" && r.GetEtag() != wanted.Plan.ETag() {
		return nil, errPlanChanged
	}
	if !r.GetValidateOnly() {
		if wanted.Plan, err = s.verified(ctx, wanted.User, request, wanted.Plan, send); err != nil {
			return nil, err
		}
	}
	wanted.Began = time.Now()
	wanted.Enter(restorerecord.Preparing, wanted.Began)
	var result *restorerecord.Restore
	err = restorerecord.Change(ctx, s.Store, request.Namespace, r.GetValidateOnly(), func(log *restorerecord.Log) (err error) {
		if result, err = earlier(log, wanted, false); result != nil || err != nil {
			return err
		}
		result = new(wanted)
		return log.Add(result)
	})
	return result, err
}

// earlier returns the restore with the request_id of wanted, or a running restore with its arguments, or nil.
func earlier(log *restorerecord.Log, wanted restorerecord.Restore, followOnly bool) (*restorerecord.Restore, error) {
	found := log.Find(func(r *restorerecord.Restore) bool {
		return r.Request != "" && r.Request == wanted.Request && r.User.Name == wanted.User.Name
	})
	if found != nil && found.Arguments != wanted.Arguments {
		return nil, apierr.New(apierr.ErrAlreadyExists, "the request_id was used with other arguments: choose a new ID")
	}
	found = cmp.Or(found, log.Find(func(r *restorerecord.Restore) bool {
		return r.Arguments == wanted.Arguments && r.Running() && r.Phase != restorerecord.Cancelling
	}))
	if found == nil && followOnly {
		return nil, transfers.Refuse(transfers.Busy, "the restore has ended meanwhile: `wherry status` reports if it has failed")
	}
	return found, nil
}

func (s *Server) loadLog(ctx context.Context, namespace string, level store.Level) (*store.Snapshot, *restorerecord.Log, error) {
	snap, err := s.Store.Snapshot(ctx, store.At{Level: level})
	if err != nil {
		return nil, nil, err
	}
	log, err := restorerecord.Load(snap, namespace)
	return snap, log, err
}

// statusError returns an error as a gRPC client should get it.
func statusError(err error, namespace string) error {
	ambiguity, mustChoose := errors.AsType[*points.Ambiguity](err)
	if !mustChoose {
		return transfers.StatusError(err, "namespaces/"+namespace)
	}
	var choices []apierr.Violation
	for _, p := range ambiguity.Choices[:min(len(ambiguity.Choices), restoreplan.MaxChoices)] {
		choices = append(choices, apierr.Violation{Type: "CHOICE", Subject: "points/" + p.ID(), Description: summarize(p)})
	}
	if _, complete := errors.AsType[restoreplan.NothingMissingError](err); complete {
		choices = append(choices,
			apierr.Violation{Type: "NOTHING_MISSING", Subject: "namespaces/" + namespace, Description: "nothing is missing"})
	}
	return apierr.FailedPrecondition(errors.New(ambiguity.Why), choices...)
}

// summarize describes a point in one short line.
func summarize(p points.Point) string {
	age := "of unknown age"
	if !p.Time().IsZero() {
		age = duration.HumanDuration(max(time.Since(p.Time()), 0)) + " old"
	}
	var data []string
	for _, c := range p.Copies {
		place := string(c.Form)
		if c.Form != points.Backup {
			place += " on " + c.Node
		}
		if c.Inconsistent {
			place += ", not consistent"
		}
		data = append(data, fmt.Sprintf("%s (%s, %s)", c.Name(), claims.FormatSize(c.Bytes), place))
	}
	return messages.ShortenBytes(fmt.Sprintf("%s, %s: %s", age, p.Reason, cmp.Or(strings.Join(data, ", "), "only objects")), 160)
}

func describePlan(p restorerecord.Plan) *wherryv1.RestorePlan {
	described := &wherryv1.RestorePlan{
		Etag:        p.ETag(),
		ObjectsTime: prototime.Stamp(p.Source.Time),
		StoppedPods: p.Stops,
		Warnings:    p.Warnings,
	}
	for _, step := range p.Steps {
		if step.Directory != nil {
			described.Directories = append(described.Directories, &wherryv1.DirectoryRestore{
				Path:         step.Directory.Path,
				Copy:         describeCopy(step.Copy),
				Node:         step.Target.Node,
				ReplacesData: step.Target.Replaces,
			})
			continue
		}
		described.Claims = append(described.Claims, &wherryv1.ClaimRestore{
			Claim:        step.Claim,
			Copy:         describeCopy(step.Copy),
			Node:         step.Target.Node,
			ReplacesData: step.Target.Replaces,
		})
	}
	for _, ref := range p.Create {
		described.CreatedObjects = append(described.CreatedObjects, ref.Name)
	}
	for _, ref := range p.Update {
		described.UpdatedObjects = append(described.UpdatedObjects, ref.Name)
	}
	return described
}
