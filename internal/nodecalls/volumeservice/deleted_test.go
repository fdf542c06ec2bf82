package volumeservice

import (
	"cmp"
	"errors"
	"fmt"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func TestVolumePurge(t *testing.T) {
	foreign := trashed("foreign", "data", time.Hour)
	foreign.Spec.ClaimRef.Namespace = "other"
	nameless := trashed("nameless", "", time.Hour)
	nameless.Spec.ClaimRef = nil
	full := trash(trashed("one", "data", time.Hour), trashed("two", "logs", time.Hour), trashed("kept", "data", 0),
		foreign, nameless)
	for _, tt := range []struct {
		name      string
		namespace string
		names     []string
		err       string
		writes    []string
	}{
		{name: "a claim", namespace: "default", names: []string{"data"}, writes: []string{"purge one"}},
		{name: "a volume", namespace: "default", names: []string{"nameless"}, writes: []string{"purge nameless"}},
		{name: "a volume on a node", namespace: "default", names: []string{"one@n1"}, writes: []string{"purge one"}},
		{name: "retained data on a node", namespace: "default", names: []string{"kept@n1"}, writes: []string{"discard kept"}},
		{name: "a volume of another node", namespace: "default", names: []string{"one@n2"}, err: "no node has"},
		{name: "a released volume on a node", namespace: "default", names: []string{"pvc-b@n1"}, err: "wherry delete pv pvc-b"},
		{name: "a namespace", namespace: "default", writes: []string{"purge one", "purge two"}},
		{name: "all namespaces",
			writes: []string{"purge one", "purge two", "purge foreign", "purge nameless"}},
		{name: "retained data go to the trash", namespace: "default", names: []string{"kept"}, writes: []string{"discard kept"}},
		{name: "a known and an unknown name", namespace: "default", names: []string{"data", "typo"}, err: "no node has"},
		{name: "a released volume", namespace: "default", names: []string{"pvc-b"}, err: "wherry delete pv pvc-b"},
		{name: "a volume of another namespace", namespace: "default", names: []string{"foreign"}, err: "no node has"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newBed(t, full, releasedVolume())
			r := &wherryv1.PurgeVolumesRequest{Namespace: tt.namespace, AllNamespaces: tt.namespace == "", Names: tt.names,
				ValidateOnly: true}
			planned, err := all(b.PurgeVolumes(t.Context(), r))
			wantRefusal(t, err, tt.err)
			b.wantWrites()
			if len(planned) != len(tt.writes) {
				t.Errorf("validate_only reports %v, want %q", planned, tt.writes)
			}
			r.ValidateOnly = false
			_, err = all(b.PurgeVolumes(t.Context(), r))
			wantRefusal(t, err, tt.err)
			b.wantWrites(tt.writes...)
		})
	}
}

func TestPurgeOfClaimSparesItsWayBack(t *testing.T) {
	namesake := trashed("namesake", "data-moved", time.Hour)
	namesake.Annotations = map[string]string{claims.StampAnnotation: claims.Stamp{Claim: "data-moved"}.Sign([]byte("key"))}
	full := trash(trashed("last", "data", time.Hour), trashed("old", "data-replaced", time.Hour), trashed("left", "data-moved", time.Hour),
		trashed("second", "logs-second-copy", time.Hour), namesake)
	for _, tt := range []struct {
		name, err string
		writes    []string
	}{
		{name: "data", writes: []string{"purge last"}},
		{name: "old", writes: []string{"purge old"}},
		{name: "data-moved", writes: []string{"purge namesake"}},
		{name: "data-replaced", err: "no node has"},
		{name: "logs", err: "only by the name of their volume"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newBed(t, full)
			_, err := all(b.PurgeVolumes(t.Context(), &wherryv1.PurgeVolumesRequest{Namespace: "default", Names: []string{tt.name}}))
			wantRefusal(t, err, tt.err)
			b.wantWrites(tt.writes...)
		})
	}
}

func TestPurgeRefusals(t *testing.T) {
	gone := trash(trashed("one", "data", time.Hour))
	for _, tt := range []struct {
		name, denied string
		cluster      answers
		request      *wherryv1.PurgeVolumesRequest
		err          string
	}{
		{"an empty request", "", gone, &wherryv1.PurgeVolumesRequest{}, "namespace"},
		{"a namespace and all", "", gone, &wherryv1.PurgeVolumesRequest{Namespace: "other", AllNamespaces: true}, "all_namespaces"},
		{"an empty name", "", gone, &wherryv1.PurgeVolumesRequest{Namespace: "default", Names: []string{""}}, "names"},
		{"no right", "delete nodes/proxy", gone, &wherryv1.PurgeVolumesRequest{Namespace: "default"}, "denied"},
		{"a missing disk", "", answers{trashPath: apierr.Unavailable("the disk of the volumes is missing")},
			&wherryv1.PurgeVolumesRequest{Namespace: "default", Names: []string{"data"}}, "may be on node n1"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newBed(t, tt.cluster)
			b.denied = tt.denied
			_, err := all(b.PurgeVolumes(t.Context(), tt.request))
			wantRefusal(t, err, tt.err)
			b.wantWrites()
		})
	}
}

func TestListDeletedVolumes(t *testing.T) {
	lying := answers{"n2:trash": apierr.Forbidden("nodes", "n2", errors.New("no"))}
	b := newBed(t, releasedVolume(), trash(trashed("one", "data", time.Hour), trashed("a$(reboot)", "data", 0)), lying)
	responses, err := all(b.ListDeletedVolumes(t.Context(), &wherryv1.ListDeletedVolumesRequest{Namespace: "default"}))
	wantError(t, err, "")
	var got []string
	for _, r := range responses {
		d := r.GetVolume()
		got = append(got, cmp.Or(r.GetUnlisted().GetNode(), fmt.Sprintf("%s %s %t", d.GetClaim(), d.GetVolume(), d.GetExpireTime() != nil)))
	}
	if diff := gocmp.Diff([]string{"n1", "n2", "data pvc-b false", "data one true"}, got); diff != "" {
		t.Errorf("entries (-want +got):\n%s", diff)
	}
}
