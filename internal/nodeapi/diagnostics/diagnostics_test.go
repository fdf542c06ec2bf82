package diagnostics

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// scriptedReader returns the Reader of a noded on a machine whose programs are shell scripts.
func scriptedReader(t *testing.T, files map[string]string) *Reader {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	r := NewReader(Self{Daemon: Noded, Version: "v1", Settings: map[string]int{"max-pods": 7}, Stderr: filepath.Join(dir, "stderr")})
	r.programs, r.configs, r.journalctl = dir, dir, filepath.Join(dir, "journalctl")
	return r
}

func TestBothDaemons(t *testing.T) {
	r := scriptedReader(t, map[string]string{
		"wherry":        "#!/bin/sh\necho problem of $* >&2; exit 1",
		"controld":      "#!/bin/sh\necho controld version v2",
		"journalctl":    "#!/bin/sh\necho $1",
		"controld.yaml": "name: c1\n",
		"stderr":        "own log\n",
	})
	for daemon, want := range map[string]string{
		Noded:    "noded version v1\n|problem of doctor --skip=noded\n|{\"max-pods\":7}|own log\n",
		Controld: "controld version v2\n|problem of doctor --skip=noded\n|name: c1\n|--unit=controld.service\n",
	} {
		d, err := r.Read(t.Context(), daemon)
		got := fmt.Sprintf("%s|%s|%s|%s",
			d.GetVersion().GetText(), d.GetDoctor().GetText(), d.GetSettings().GetText(), d.GetLog().GetText())
		if err != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q", daemon, got, err, want)
		}
	}
	for _, daemon := range []string{"", "sshd", "../noded", "*"} {
		if _, err := r.Read(t.Context(), daemon); !errors.Is(err, apierr.ErrBadRequest) {
			t.Errorf("daemon %q: %v, want a refusal", daemon, err)
		}
	}
}

func TestLongLogsKeepTheirEnd(t *testing.T) {
	r := scriptedReader(t, map[string]string{
		"journalctl": "#!/bin/sh\nyes a line | head -n 500000; echo last",
		"stderr":     strings.Repeat("a line\n", 500_000) + "last\n",
	})
	for _, daemon := range []string{Noded, Controld} {
		d, err := r.Read(t.Context(), daemon)
		log := string(d.GetLog().GetText())
		if err != nil || len(log) > MaxLog || len(log) < MaxLog-10 || strings.ReplaceAll(log, "a line\n", "") != "last\n" {
			t.Errorf("%s: %d bytes that begin with %.20q, %v", daemon, len(log), log, err)
		}
	}
}

func TestHangingAndMissingParts(t *testing.T) {
	r := scriptedReader(t, map[string]string{"wherry": "#!/bin/sh\nexec sleep 1000", "stderr": "own log\n"})
	ctx, cancel := context.WithTimeout(t.Context(), 400*time.Millisecond)
	defer cancel()
	if _, err := r.doctor(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a doctor that hangs: %v", err)
	}
	d, err := scriptedReader(t, nil).Read(t.Context(), Controld)
	if err != nil || d.Version.Error == "" || d.Doctor.Error == "" || d.Settings.Error == "" || d.Log.Error == "" || d.System.Error != "" {
		t.Errorf("an empty machine: %v, %v", d, err)
	}
}
