package logs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func (l *log) archiveTo(archive string) {
	l.t.Helper()
	if err := Archive(filepath.Dir(l.path), archive); err != nil {
		l.t.Fatal(err)
	}
}

func TestSinceReachesEarlierRuns(t *testing.T) {
	archive := filepath.Join(t.TempDir(), "archive")
	first, second := newLog(t, 0, 5), newLog(t, 0, 5)
	first.line("a", false)
	first.rotate()
	first.line("b", false)
	first.archiveTo(archive)
	first.archiveTo(archive)
	second.archiveTo(archive) // before its run
	second.line("c", false)
	check := func(what string, l *log, o Options, want string) {
		t.Helper()
		var got strings.Builder
		if err := Logs(t.Context(), l.path, nil, o, &got); err != nil || got.String() != want {
			t.Errorf("%s: got %q, %v; want %q", what, &got, err, want)
		}
	}
	since := Options{Since: time.Unix(1, 0), Tail: -1, Limit: -1}
	check("without a start time", second, all(), "c\n")
	check("while it runs", second, since, "a\nb\nc\n")
	second.archiveTo(archive)
	check("the first pod", first, since, "a\nb\n")
	if err := os.RemoveAll(filepath.Dir(first.path)); err != nil {
		t.Fatal(err)
	}
	check("after its end", second, since, "a\nb\nc\n")
	since.Tail = 2
	check("the tail", second, since, "b\nc\n")
}

func TestArchiveIsBounded(t *testing.T) {
	for size, want := range map[int64]int{1: maxArchiveFiles, maxArchiveSize / 2: 2} {
		archive := t.TempDir()
		for i := range want + 1 {
			name := filepath.Join(archive, fmt.Sprintf("%010d", i))
			if err := errors.Join(os.WriteFile(name, nil, 0o600), os.Truncate(name, size)); err != nil {
				t.Fatal(err)
			}
		}
		newLog(t, 0, 5).archiveTo(archive)
		if left, err := archived(archive); err != nil || len(left) != want || left[0].Name() != "0000000001" {
			t.Errorf("files of %d bytes: %d are left (%v), want the newest %d", size, len(left), err, want)
		}
	}
}
