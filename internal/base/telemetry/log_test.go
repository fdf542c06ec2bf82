package telemetry

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLongValuesAreShortened(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	long := strings.Repeat("x", 1<<20)
	for _, log := range []*slog.Logger{NewLogger(f, slog.LevelInfo), slog.New(NewJournal(f, slog.LevelInfo))} {
		log.Warn("failed", "name", long, "err", errors.New(long), "last", 1)
	}
	written, err := os.ReadFile(f.Name())
	if err != nil {
		t.Fatal(err)
	}
	if len(written) > 5*maxValue || strings.Count(string(written), "x... last=1\n") != 2 {
		t.Errorf("the log has %d bytes, and ends with %q", len(written), written[len(written)-20:])
	}
}
