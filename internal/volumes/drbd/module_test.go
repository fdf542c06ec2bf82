package drbd

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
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

func TestLoad(t *testing.T) {
	const drbdadm = "/sbin/drbdadm"
	for _, tt := range []struct {
		name                               string
		files                              map[string]string // "" removes a file
		wantError, wantHelper, wantCommand string
	}{
		{name: "loaded", wantHelper: idleHelper},
		{name: "not loaded", files: map[string]string{helperParameter: ""},
			wantHelper: idleHelper, wantCommand: "modprobe drbd usermode_helper=/bin/true"},
		{name: "loaded at boot", files: map[string]string{helperParameter: drbdadm}, wantHelper: idleHelper},
		{name: "an old kernel", files: map[string]string{helperParameter: "", releaseFile: "5.15.0"}, wantError: "need Linux 6.1"},
		{name: "no module", files: map[string]string{helperParameter: "", "error/drbd": "not found\n"},
			wantError: "not found: install a kernel", wantCommand: "modprobe drbd usermode_helper=/bin/true"},
		{name: "DRBD 9", files: map[string]string{helperParameter: drbdadm, procFile: "version: 9.2.1\n"},
			wantError: "remove the package drbd-dkms", wantHelper: drbdadm},
		{name: "no programs", files: map[string]string{helperParameter: drbdadm, "bin/drbdsetup": ""},
			wantError: "install the package drbd-utils", wantHelper: drbdadm},
		{name: "a foreign resource", files: map[string]string{helperParameter: drbdadm, "out/events2": "exists resource name:r0\n"},
			wantError: `the resource "r0"`, wantHelper: drbdadm},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := newFakeMachine(t)
			for file, text := range tt.files {
				if text == "" {
					m.remove(file)
				} else {
					m.write(file, text)
				}
			}
			expectError(t, m.module().Load(t.Context()), tt.wantError)
			if got := m.read(helperParameter); got != tt.wantHelper {
				t.Errorf("the helper is %q, want %q", got, tt.wantHelper)
			}
			if got := strings.Join(m.changes(), "\n"); got != tt.wantCommand {
				t.Errorf("the commands are %q, want %q", got, tt.wantCommand)
			}
		})
	}
}

func TestTune(t *testing.T) {
	const cache, ratio, strict = "/sys/block/drbd3/queue/write_cache", "/sys/block/dm-1/bdi/max_ratio", "/sys/block/dm-1/bdi/strict_limit"
	for _, tt := range []struct{ name, strict, wantStrict string }{
		{name: "Linux 6.1"},
		{name: "Linux 6.2", strict: "0", wantStrict: "1"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := newFakeMachine(t)
			expectError(t, m.module().Tune(3, "/dev/dm-1"), "no device 3")
			m.write(cache, "write back\n")
			m.write(ratio, "100\n")
			if tt.strict != "" {
				m.write(strict, tt.strict)
			}
			expectError(t, m.module().Tune(3, "/dev/dm-1"), "")
			got := []string{m.read(cache), m.read(ratio), m.read(strict)}
			if want := []string{"write through", "10", tt.wantStrict}; !slices.Equal(got, want) {
				t.Errorf("the attributes are %q, want %q", got, want)
			}
		})
	}
}

func TestModuleFindsADevice(t *testing.T) {
	m := newFakeMachine(t)
	module := m.module()
	m.remove(procFile)
	if status, err := module.Status(3); err != nil || status != (Status{}) || module.Path(3) != "" {
		t.Errorf("without the module, the status is %+v, %v, and the path %q", status, err, module.Path(3))
	}
	m.write("/sys/block/drbd3/queue/write_cache", "write back\n")
	m.write(procFile, " 3: cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C s---F-\n    ns:0\n")
	want := Status{Promoted: true, Suspended: true, UpToDate: true}
	if status, err := module.Status(3); err != nil || status != want {
		t.Errorf("the status is %+v, %v; want %+v", status, err, want)
	}
	if path, available := module.Path(3), module.Available(3); path != "/dev/drbd3" || available {
		t.Errorf("the path is %q, and Available reports %v", path, available)
	}
	expectError(t, module.Device(Resource{Minor: 3}).Attach(t.Context()), "")
	if got := m.changes(); !slices.Contains(got, "drbdsetup new-minor wherry-3 3 0") {
		t.Errorf("the commands %q do not create the device wherry-3", got)
	}
}

func TestWatchNamesTheMinors(t *testing.T) {
	m := newFakeMachine(t)
	m.write("out/events2", "exists resource name:wherry-3\nexists -\nchange device name:wherry-14 disk:Failed\n")
	var got []int
	expectError(t, m.module().Watch(t.Context(), func(minor int) { got = append(got, minor) }), "drbdsetup has ended")
	if want := []int{3, AllMinors, 14}; !slices.Equal(got, want) {
		t.Errorf("the changes concern %v, want %v", got, want)
	}
}
