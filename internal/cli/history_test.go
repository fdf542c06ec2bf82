package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestParseSubject(t *testing.T) {
	for arg, want := range map[string]string{
		"photos":               "PersistentVolumeClaim photos",
		"pvc/photos":           "PersistentVolumeClaim photos",
		"sts/db":               "StatefulSet db",
		"deployments.apps/web": "Deployment web",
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
		})
		image := oneLine("gitea:1.25\x1b")
		want := "POINT\tAGE\tREASON\tWHERE\tDATA\tIMAGES\n" +
			"7f3a\t60m\tbefore restore\tn1 for 6d\tdb\t" + image + "\n" +
			"5d0c\t9h\tby hand (former namespace)\trepository\tdb, files\t" + image + "\n"
		if diff := cmp.Diff(want, out.String()); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	})
}
