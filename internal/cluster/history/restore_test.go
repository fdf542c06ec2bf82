package history

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

func (b *bed) wantError(err error, words string) {
	b.Helper()
	if err == nil || !strings.Contains(err.Error(), words) {
		b.Errorf("got the error %v, want %q", err, words)
	}
}

type request = wherryv1.RestoreApplicationRequest

func requestFor(point string) *request {
	return &request{
		Namespace: "shop",
		Subject:   &wherryv1.HistorySubject{Kind: claimKind, Name: "data"},
		Moment:    &wherryv1.RestoreApplicationRequest_Point{Point: point},
	}
}

// call hangs up after the plan.
func (b *bed) call(r *request) (plan *wherryv1.RestorePlan, err error) {
	err = b.server.restore(b.Context(), r, func(resp *wherryv1.RestoreApplicationResponse) error {
		plan = resp.GetPlan()
		if plan == nil {
			return nil
		}
		return context.Canceled
	})
	if plan != nil {
		return plan, nil
	}
	return nil, statusError(err, "shop")
}

func (b *bed) accepts(r *request) *wherryv1.RestorePlan {
	b.Helper()
	plan, err := b.call(r)
	b.no(err)
	return plan
}

func (b *bed) refuses(r *request, words string) {
	b.Helper()
	defer b.wantRevision(b.state().Revision())
	_, err := b.call(r)
	b.wantError(err, words)
}

// enters stands in for the leader.
func (b *bed) enters(phase restorerecord.Phase) {
	b.no(restorerecord.Change(b.Context(), b.store, "shop", false, func(log *restorerecord.Log) error {
		log.Restores[0].Enter(phase, time.Now())
		return nil
	}))
}

func (b *bed) wantPhases(want ...restorerecord.Phase) {
	b.Helper()
	log, err := restorerecord.Load(b.state(), "shop")
	b.no(err)
	var got []restorerecord.Phase
	for _, r := range log.Restores {
		got = append(got, r.Phase)
	}
	if !slices.Equal(got, want) {
		b.Errorf("the restores are in the phases %v, want %v", got, want)
	}
}

func runWithBackup(t *testing.T, name string, test func(*bed, *request)) {
	runWithData(t, name, func(b *bed) {
		b.live(backup("data"))
		test(b, requestFor(points.LastBackup))
	})
}

func TestRestore(t *testing.T) {
	runWithBackup(t, "the etag stands for the plan that a person has seen", func(b *bed, r *request) {
		b.live(purged("v")) // each plan has a new volume with a random name
		dry := requestFor(points.LastBackup)
		dry.ValidateOnly = true
		r.Etag = b.accepts(dry).GetEtag()
		dry.Etag = r.GetEtag()
		b.accepts(dry)
		b.live(bound("data", "w"))
		b.refuses(r, "the plan has changed")
		b.wantPhases()
		b.live(purged("w"))
		b.accepts(r)
		b.wantPhases(restorerecord.Preparing)
	})
	runWithBackup(t, "a request_id restores once", func(b *bed, r *request) {
		r.RequestId = "id"
		b.accepts(r)
		b.enters(restorerecord.Done)
		b.accepts(r)
		b.wantPhases(restorerecord.Done)
		r.DataOnly = true
		b.refuses(r, "was used with other arguments")
	})
	runWithBackup(t, "the same arguments follow a running restore", func(b *bed, r *request) {
		if first, second := b.accepts(r), b.accepts(r); first.GetRunning() || !second.GetRunning() {
			b.Errorf("got the plans %v and %v, want only the second to be running", first, second)
		}
		b.refuses(requestFor("00000001"), "another restore")
		b.enters(restorerecord.Done)
		r.FollowOnly = true
		b.refuses(r, "has ended meanwhile")
	})
	runWithBackup(t, "the error has the choices", func(b *bed, _ *request) {
		_, err := b.call(requestFor(""))
		got := apierr.Violations(err)
		if len(got) != 2 || got[0].Type != "CHOICE" || got[0].Subject != "points/00000001" || got[1].Type != "NOTHING_MISSING" {
			b.Errorf("got %v with the violations %v, want the choice of the backup, and that nothing is missing", err, got)
		}
	})
	runWithBackup(t, "only for administrators", func(b *bed, r *request) {
		b.accepts(r)
		b.user = api.User{Name: "editor"}
		b.refuses(r, "only cluster administrators")
		_, err := b.server.CancelRestore(b.Context(), &wherryv1.CancelRestoreRequest{Namespace: "shop"})
		b.wantError(err, "only cluster administrators")
	})
	runWithBackup(t, "bad input changes nothing", func(b *bed, r *request) {
		b.refuses(&request{Namespace: "a/b"}, "namespace")
		b.refuses(&request{Namespace: "shop", RequestId: strings.Repeat("a", maxRequestID+1)}, "request_id")
		b.refuses(&request{Namespace: "shop", TargetClaim: "old"}, "needs a claim as the subject")
		b.refuses(&request{Namespace: "shop", Subject: r.GetSubject(), TargetClaim: "a/b"}, "must be the name of a claim")
		b.refuses(&request{Namespace: "shop", Node: "a/b"}, "must be the name of a node")
		b.refuses(requestFor(strings.Repeat("a", maxPointName+1)), "at most 512 bytes")
	})
}

func TestCancelRestore(t *testing.T) {
	cancel := func(b *bed, claim string, validateOnly bool) error {
		subject := &wherryv1.HistorySubject{Kind: claimKind, Name: claim}
		_, err := b.server.CancelRestore(b.Context(),
			&wherryv1.CancelRestoreRequest{Namespace: "shop", Subject: subject, ValidateOnly: validateOnly})
		return err
	}
	runWithBackup(t, "a running restore waits for the leader", func(b *bed, r *request) {
		b.live(bound("logs", "l"))
		b.accepts(r)
		b.wantError(cancel(b, "logs", false), "no such unfinished or failed restore")
		b.no(cancel(b, "data", true))
		b.wantPhases(restorerecord.Preparing)
		b.wantError(cancel(b, "data", false), "the cancellation is stored")
		b.wantPhases(restorerecord.Cancelling)
	})
	runWithBackup(t, "the client learns what the leader waits for", func(b *bed, r *request) {
		b.accepts(r)
		time.AfterFunc(time.Second, func() {
			b.no(restorerecord.Change(b.Context(), b.store, "shop", false, func(log *restorerecord.Log) error {
				log.Restores[0].Problem = "the claim has a finalizer"
				return nil
			}))
		})
		b.wantError(cancel(b, "data", false), "waits: the claim has a finalizer")
	})
	runWithBackup(t, "a failed restore ends at once", func(b *bed, r *request) {
		b.accepts(r)
		b.enters(restorerecord.Failed)
		b.no(cancel(b, "data", false))
		b.wantPhases(restorerecord.Dismissed)
	})
	runWithData(t, "a restore of the cluster's recovery, but no move", func(b *bed) {
		b.live(during(claims.Restore, "n1"))
		b.no(cancel(b, "data", false))
		if got := claims.TransferOf(b.volume("v")); got.State != claims.Failed {
			b.Errorf("got the transfer %+v, want it to be given up", got)
		}
		b.live(during(claims.Move, "n2"))
		b.wantError(cancel(b, "data", false), "no such unfinished or failed restore")
	})
}

func TestBackupsAreReadBeforeAnyIsRestored(t *testing.T) {
	runWithData(t, "a damaged backup is refused, and only the largest is not awaited", func(b *bed) {
		b.live(bound("logs", "l"), backup("data", "logs"))
		r := requestFor(points.LastBackup)
		r.Subject = nil
		b.backups.Damaged = "00000002"
		b.refuses(r, "of claim logs is damaged")
		b.backups.Damaged = ""
		b.backups.Endless = "00000001"
		b.refuses(r, "of claim data is damaged or out of reach")
		b.backups.Endless = "00000002"
		b.accepts(r)
	})
}

func TestLongCheckShowsItsBytes(t *testing.T) {
	runWithData(t, "before the plan", func(b *bed) {
		b.backups.Bytes = 1000
		b.live(bound("logs", "l"), backup("data", "logs"))
		b.backups.Endless = "00000001"
		r := requestFor(points.LastBackup)
		r.Subject = nil
		var first *wherryv1.RestoreApplicationResponse
		err := b.server.restore(b.Context(), r, func(resp *wherryv1.RestoreApplicationResponse) error {
			first = resp
			return context.Canceled
		})
		if err == nil || first.GetPlan() != nil || first.GetRestoredBytes() != 500 || first.GetTotalBytes() != 1000 {
			b.Errorf("got the response {%v} and %v, want 500 of 1000 bytes and an error", first, err)
		}
		b.wantPhases()
	})
}
