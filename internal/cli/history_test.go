package cli

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestParseSubject(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	for arg, want := range map[string]string{
		"photos":               "PersistentVolumeClaim photos",
		"pvc/photos":           "PersistentVolumeClaim photos",
		"sts/db":               "StatefulSet db",
		"deployments.apps/web": "Deployment web",
		"./data/":              "Directory " + dir + "/data",
		"/srv//data":           "Directory /srv/data",
		"n1:/srv/data":         "Directory n1:/srv/data",
		"service/web":          " ",
	} {
		subject, err := parseSubject([]string{arg})
		if got := subject.GetKind() + " " + subject.GetName(); got != want || (err == nil) != (subject != nil) {
			t.Errorf("%s: got %q, %v, want %q", arg, got, err, want)
		}
	}
}

func TestPrintPoints(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		in := func(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(time.Now().Add(d)) }
		of := func(claim string) *wherryv1.DataCopy {
			return &wherryv1.DataCopy{Data: &wherryv1.DataCopy_Claim{Claim: claim}, Images: []string{"gitea:1.25\x1b"}}
		}
		deleted := of("db")
		deleted.Node = "n1"
		deleted.ExpireTime = in(6 * 24 * time.Hour)
		var out strings.Builder
		printPoints(&out, []*wherryv1.RestorePoint{
			{
				Id:         "7f3a",
				CreateTime: in(-time.Hour),
				Reason:     wherryv1.RestorePointReason_RESTORE_POINT_REASON_BEFORE_RESTORE,
				Copies:     []*wherryv1.DataCopy{deleted},
			},
			{
				Id:              "5d0c",
				CreateTime:      in(-9 * time.Hour),
				Reason:          wherryv1.RestorePointReason_RESTORE_POINT_REASON_REQUESTED,
				Copies:          []*wherryv1.DataCopy{of("db"), of("files")},
				FormerNamespace: true,
			},
		}, strings.Clone)
		image := oneLine("gitea:1.25\x1b")
		want := "POINT\tAGE\tREASON\tWHERE\tDATA\tIMAGES\n" +
			"7f3a\t60m\tbefore restore\tn1 for 6d\tdb\t" + image + "\n" +
			"5d0c\t9h\tby hand (former namespace)\trepository\tdb, files\t" + image + "\n"
		if diff := cmp.Diff(want, out.String()); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	})
}

func (fakeRestores) ListRestorePoints(context.Context, *wherryv1.ListRestorePointsRequest) (*wherryv1.ListRestorePointsResponse, error) {
	data := &wherryv1.DataCopy{Data: &wherryv1.DataCopy_Directory{Directory: "n1:/srv/shop"}}
	return &wherryv1.ListRestorePointsResponse{
		Points:       []*wherryv1.RestorePoint{{Copies: []*wherryv1.DataCopy{data}}},
		OmittedPaths: []*wherryv1.OmittedPath{{Namespace: "shop", Path: "/srv/media"}},
	}, nil
}

func TestHistoryNamesDirectoriesAndOmittedPaths(t *testing.T) {
	for _, output := range []string{"", "wide"} {
		var out strings.Builder
		c := newConsole(genericiooptions.IOStreams{Out: &out, ErrOut: &out})
		wantError(t, c.printHistory(t.Context(), fakeRestores{}.serve(t), "shop", nil, output), "")
		wantPrinted(t, &out, "n1:/srv/shop")
		wantPrinted(t, &out, "/srv/media, to which namespace shop writes, is not backed up")
	}
}
