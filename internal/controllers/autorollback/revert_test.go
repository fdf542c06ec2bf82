package autorollback

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

func TestProceed(t *testing.T) {
	now := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	earlier := func() *rollback.Update {
		return &rollback.Update{ID: "earlier", Volumes: []rollback.Volume{{Snapshot: "earlier-0"}}}
	}
	// update returns an update that has started the pod 1, and that has a snapshot for each of two pods.
	update := func(phase rollback.Phase, change func(*rollback.Update)) *rollback.Update {
		u := &rollback.Update{
			ID: "u", From: "old", To: "new", Phase: phase, Started: []int{1},
			Volumes: []rollback.Volume{{Ordinal: 1, Snapshot: "u-1"}, {Ordinal: 0, Snapshot: "u-0"}},
		}
		if change != nil {
			change(u)
		}
		return u
	}
	completed := func(u *rollback.Update) { u.Since = now }
	forced := rollback.Record{Data: true, Current: "new", Last: update(rollback.Running, completed), Obsolete: []string{"earlier-0"}}
	tests := []struct {
		name, request string
		update        *rollback.Update
		want          rollback.Record // unless the request is refused
		wantRefusal   string
	}{
		{name: "no update has begun", request: "proceed:new", want: rollback.Record{Data: true, Current: "new", Last: earlier()}},
		{name: "the new pods run", request: "proceed:new", update: update(rollback.Running, nil), want: forced},
		{name: "the request names the update", request: "proceed:u", update: update(rollback.Running, nil), want: forced},
		{
			name: "the first pod is stopping", request: "proceed:new",
			update: update(rollback.Stopping, func(u *rollback.Update) {
				u.Ordinal = 1
				u.Started = nil
				u.Volumes = u.Volumes[:1]
			}),
			want: rollback.Record{Data: true, Current: "new", Last: earlier(), Obsolete: []string{"u-1"}},
		},
		{
			name: "the second snapshot is being taken", request: "proceed:new", update: update(rollback.Snapshotting, nil),
			want: rollback.Record{
				Data: true, Current: "new", Obsolete: []string{"u-0", "earlier-0"},
				Last: update(rollback.Running, func(u *rollback.Update) {
					completed(u)
					u.Volumes = u.Volumes[:1]
				}),
			},
		},
		{
			name: "a revert is stuck halfway", request: "proceed:new", want: forced,
			update: update(rollback.Reverting, func(u *rollback.Update) {
				u.Cause = rollback.Requested
				u.Problem = "the node is gone"
				u.Volumes[0].Reverted = true
			}),
		},
		{
			name: "a revert is under way", request: "proceed:new", update: update(rollback.Reverting, nil),
			wantRefusal: "the claims are being reverted: wait for the end",
		},
		{
			name: "the template has changed since", request: "proceed:other", update: update(rollback.Running, nil),
			wantRefusal: "the template is not that of revision other",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			set := &appsv1.StatefulSet{}
			set.Annotations = map[string]string{rollback.RequestAnnotation: tt.request, podspec.RolledBack: "new"}
			w, _ := rollback.Of(set)
			p := newPlanner(&observation{Workload: w, now: now, wanted: "new"})
			p.next.record = rollback.Record{Data: true, Current: "old", Update: tt.update, Last: earlier(), Delay: &rollback.Delay{}}
			want := tt.want
			wantEvent := "UpdateForced"
			if tt.wantRefusal != "" {
				want = p.next.record
				want.Update = update(tt.update.Phase, nil)
				want.Last = earlier()
				want.Refusal = tt.wantRefusal
				wantEvent = "RollbackRefused"
			}

			p.answer()

			if diff := cmp.Diff(want, p.next.record); diff != "" {
				t.Errorf("the record differs (-want +got):\n%s", diff)
			}
			if !p.next.answered || len(p.next.events) != 1 || p.next.events[0].reason != wantEvent {
				t.Errorf("answered: %v, with the events %v; want true, and %s", p.next.answered, p.next.events, wantEvent)
			}
			if remains := p.next.rolledBack != ""; remains != (tt.wantRefusal != "") {
				t.Errorf("the annotation %s is %q; only a refusal may keep it", podspec.RolledBack, p.next.rolledBack)
			}
		})
	}
}
