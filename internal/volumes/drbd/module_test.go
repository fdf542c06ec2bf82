package drbd

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestCheckRelease(t *testing.T) {
	for release, usable := range map[string]bool{"5.15.0-91-generic": false, "6.0.7": false, "6.1.0-9": true, "10.0": true, "": false} {
		if err := CheckRelease(release); (err == nil) != usable {
			t.Errorf("CheckRelease(%q) = %v, want usable: %v", release, err, usable)
		}
	}
}

func TestParseStatus(t *testing.T) {
	const counters = "    ns:0 nr:0 dw:0 dr:0 al:8 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:d oos:0\n"
	const text = "version: 8.4.11 (api:1/proto:86-101)\nsrcversion: 0\n" +
		" 0: cs:Unconfigured\n" +
		" 1: cs:StandAlone ro:Primary/Unknown ds:UpToDate/DUnknown   s-----\n" + counters +
		" 2: cs:SyncTarget ro:Secondary/Primary ds:Inconsistent/UpToDate C r-----\n" + counters +
		"\t[>...................] sync'ed:  7.5% (15168/16384)K\n\tfinish: 0:00:12 speed: 1,216 (1,216) K/sec\n\n" +
		"401: cs:Connected ro:Primary/Secondary ds:Diskless/UpToDate C r-----\n" + counters
	for minor, want := range map[int]Status{
		0:   {},
		1:   {Promoted: true, Suspended: true, UpToDate: true},
		2:   {Percent: 7},
		40:  {},
		401: {Promoted: true},
	} {
		if got := parseStatus(text, minor); got != want {
			t.Errorf("minor %d is %+v, want %+v", minor, got, want)
		}
	}
}

func TestForeignResource(t *testing.T) {
	for name, foreign := range map[string]bool{"wherry-0": false, "wherry-499": false, "r0": true, "7": true, "wherry-data": true} {
		events := "exists resource name:wherry-3 role:Primary\nexists resource name:" + name + " role:Secondary\nexists -\n"
		if got := foreignResource(events); (got == name) != foreign {
			t.Errorf("the foreign resource beside %s is %q", name, got)
		}
	}
}

// A new noded gets the lock only when no command of a killed noded is left.
func TestCommandsInheritTheLock(t *testing.T) {
	file := filepath.Join(t.TempDir(), "lock")
	lock, err := os.Create(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	out, err := Kernel{Lock: lock}.command(t.Context(), "sh", "-c", "sleep 3600 >/dev/null 2>&1 & echo $!")
	pid, parseErr := strconv.Atoi(strings.TrimSpace(out))
	if err := errors.Join(err, parseErr, lock.Close()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Kill(pid, unix.SIGKILL) })
	next, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer next.Close()
	if err := unix.Flock(int(next.Fd()), unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EWOULDBLOCK) {
		t.Errorf("taking the lock beside a command returned %v, want EWOULDBLOCK", err)
	}
}
