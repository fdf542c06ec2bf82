package restore

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/cluster/backupscheduler"
)

var (
	noon = time.Date(2030, 1, 2, 12, 0, 0, 0, time.Local)
	// threeStates ends with two backups of the same second.
	threeStates = []backupscheduler.StateBackup{
		{ID: "0000000a", Time: noon.Add(-33 * time.Hour), Bytes: 2000},
		{ID: "0000000b", Time: noon.Add(-9 * time.Hour)},
		{ID: "0000000c", Time: noon.Add(-9 * time.Hour), Bytes: 300 << 10},
	}
)

func TestSelection(t *testing.T) {
	for _, tt := range []struct {
		name, at, want string
		volumesUpTo    time.Time
	}{
		{name: "the newest", want: "0000000c"},
		{name: "an age", at: "10h", want: "0000000a", volumesUpTo: noon.Add(-10 * time.Hour)},
		{name: "the limit is inclusive", at: "9h", want: "0000000c", volumesUpTo: noon.Add(-9 * time.Hour)},
		{name: "an ID wins", at: "0000000b", want: "0000000b", volumesUpTo: noon.Add(-9 * time.Hour)},
		{name: "an unknown ID", at: "0000000d"},
		{name: "before the first", at: "2000-01-01"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s, err := parseSelection(tt.at, noon)
			must(t, err)
			got, upTo, found := s.choose(threeStates)
			if got.ID != tt.want || found != (tt.want != "") || !upTo.Equal(tt.volumesUpTo) {
				t.Errorf("--at %q: got %q, %v, volumes up to %v; want %q, %v", tt.at, got.ID, found, upTo, tt.want, tt.volumesUpTo)
			}
		})
	}
}

func TestDescribeStates(t *testing.T) {
	const want = `copies of the cluster's state:
  COPY       AGE   SIZE      TIME
  0000000c   9h    300Ki     2030-01-02 03:00:00
  0000000b   9h    unknown   2030-01-02 03:00:00 (selected)
  0000000a   33h   2Ki       2030-01-01 03:00:00
`
	if diff := cmp.Diff(want, describeStates(threeStates, "0000000b", noon)); diff != "" {
		t.Errorf("table (-want +got):\n%s", diff)
	}
}
