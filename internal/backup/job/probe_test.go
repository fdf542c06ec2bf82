package job

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/backup/restserver"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestProbe(t *testing.T) {
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	empty := httptest.NewServer(restserver.Server(dir))
	defer empty.Close()
	at := func(address string) restic.Location { return restic.Location{Address: address} }
	for _, c := range []struct {
		name    string
		job     Job
		failure string
	}{
		{"a directory of this node", Job{Location: at("n1:" + dir)}, ""},
		{"a missing directory of this node", Job{Location: at("n1:" + dir + "/missing")}, "mount its disk"},
		{"a directory of another node", Job{Location: at("n2:" + dir + "/missing")}, ""},
		{
			"a shared directory without the marker", Job{Location: at(dir), Marker: "marker"},
			"is not the directory",
		},
		{"a new server", Job{Location: at("rest:" + empty.URL)}, ""},
		{
			"a server that lacks the repository", Job{Location: at("rest:" + empty.URL), Exists: true},
			"is missing",
		},
	} {
		got := c.job.Probe(t.Context(), "n1").Error
		if !strings.Contains(got, c.failure) || c.failure == "" && got != "" {
			t.Errorf("%s: got the error %q, want %q", c.name, got, c.failure)
		}
	}
}
