package kubelethttp

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLogQueries(t *testing.T) {
	dir := t.TempDir()
	logs := filepath.Join(dir, "log")
	for file, text := range map[string]string{"log/syslog": "a line", "secret": "hidden"} {
		if err := os.MkdirAll(logs, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	free, busy := make(chan struct{}, 1), make(chan struct{})
	echo := nodeLogs{logs, "echo", "", free} // prints its arguments
	toFile := nodeLogs{logs, "echo", filepath.Join(dir, "secret"), free}
	for _, c := range []struct {
		l           nodeLogs
		query, want string
	}{
		{echo, "query=noded", "200 --utc --no-pager --output=short-precise --unit=noded\n"},
		{echo, "query=a&query=-f&sinceTime=2030-01-02T03:04:05%2B01:00&tailLines=3&boot=-1&pattern=--root+x",
			"--unit=a --unit=-f --since=2030-01-02 02:04:05 UTC --lines=3 --boot=-1 --grep=--root x\n"},
		{echo, "query=kubelet", "--unit=noded\n"},
		{toFile, "query=kubelet&boot=0", "200 hidden"},
		{toFile, "query=noded&tailLines=1", "cannot be filtered"},
		{toFile, "query=controld", "--unit=controld\n"},
		{nodeLogs{logs, "", toFile.stderr, free}, "query=kubelet", "journal-queries: true"},
		{echo, "query=/syslog", "200 a line"},
		{echo, "query=../secret", "404"},
		{echo, "query=/syslog&tailLines=1", "takes no other parameters"},
		{echo, "query", "must be the name of a systemd unit"},
		{echo, "query=*", "must be the name of a systemd unit"},
		{echo, "query=a" + strings.Repeat("&query=a", maxUnits), "at most 4 units"},
		{echo, "query=a&untilTime=now", "untilTime"},
		{echo, "query=a&boot=1", "boot"},
		{echo, "query=a&tailLines=all", "tailLines"},
		{echo, "query=a&pattern=(", "pattern"},
		{nodeLogs{logs, "", "", free}, "query=a", "journal-queries: true"},
		{nodeLogs{logs, "echo", "", busy}, "query=a", "503"},
		{nodeLogs{logs, filepath.Join(dir, "missing"), "", free}, "query=a", "500"},
	} {
		w := httptest.NewRecorder()
		c.l.serve(w, httptest.NewRequest(http.MethodGet, "/logs/?"+c.query, nil))
		if got := fmt.Sprint(w.Code, " ", w.Body); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", c.query, got, c.want)
		}
	}
}
