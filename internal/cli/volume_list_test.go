package cli

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/wherry-project/wherry/client/wherryv1"
)

func TestDeletedRowHasTheClaimsOwnName(t *testing.T) {
	pointsOf := func(string) []*wherryv1.RestorePoint {
		return []*wherryv1.RestorePoint{{Copies: []*wherryv1.DataCopy{{Source: "v", Data: &wherryv1.DataCopy_Claim{Claim: "we-moved"}}}}}
	}
	for _, tt := range []struct{ listed, want string }{
		{"db", "db: deleted, kept until"},
		{"db-replaced", "db: before restore, kept until"},
		{"db-moved", "db: before move, kept until"},
		{"db-second-copy", "db: before move (a secondary's copy), kept until"},
		{"we-moved", "we-moved: deleted, kept until"},
	} {
		row := deletedRow(&wherryv1.DeletedVolume{Claim: tt.listed, Volume: "v", ExpireTime: timestamppb.Now()}, pointsOf)
		if got := row.claim + ": " + row.status; !strings.HasPrefix(got, tt.want) {
			t.Errorf("the row of %s is %q, want %q", tt.listed, got, tt.want)
		}
	}
}
