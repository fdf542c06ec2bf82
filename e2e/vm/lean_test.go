package vm

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// lossyMount is where a lean machine mounts its second disk. The disk loses unflushed writes at a power cut, and can fail.
const lossyMount = "/srv/disk"

// leanParameters are further kernel parameters of lean machines.
const leanParameters = " loglevel=5 net.ifnames=0 audit=0 apparmor=0"

// hostClock returns kernel parameters with which an emulated machine reads the TSC of this machine. The TSC is far cheaper than any
// other clock, but a guest cannot calibrate it while this machine is busy.
func hostClock() string {
	info, _ := os.ReadFile("/proc/cpuinfo") // without it, the guest uses a slower clock
	match := regexp.MustCompile(`(?m)^bogomips\s*: (\d+)\.(\d\d)$`).FindSubmatch(info)
	if match == nil || !bytes.Contains(info, []byte(" constant_tsc ")) {
		return "tsc=unstable"
	}
	hundredths, _ := strconv.Atoi(string(match[1]) + string(match[2])) // only digits
	return "tsc=reliable tsc_early_khz=" + strconv.Itoa(hundredths*5)
}

var kernelTrouble = regexp.MustCompile(`.*(BUG|Oops|WARNING:|Out of memory|ASSERT|but unresolved).*`)

// checkConsole fails the test if the kernel has reported trouble since the machine's last boot.
func (m *machine) checkConsole() {
	m.t.Helper()
	console, err := os.ReadFile(m.file("console"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // a new machine has no console yet
		m.t.Fatal(err)
	}
	if lines := kernelTrouble.FindAllString(string(console), 20); len(lines) > 0 {
		m.t.Errorf("the kernel of %s reports:\n%s", m.name, strings.Join(lines, "\n"))
	}
}

func (l *lan) buildLossyDisk() {
	l.t.Helper()
	if err := command(l.t.Context(), "go", "build", "-o", l.dir, "./lossydisk"); err != nil {
		l.t.Fatal(err)
	}
}

// startLossyDisk serves the file NAME.raw, and returns QEMU's options for the drive.
func (m *machine) startLossyDisk() string {
	m.t.Helper()
	m.awaitLossyDisk()
	m.lossy = m.lan.start(m.name+".disk", filepath.Join(m.lan.dir, "lossydisk"), m.file("raw"), m.file("nbd"), m.file("faults"))
	m.lan.is("listening", "cat "+m.file("disk.log"))
	return "format=raw,cache=writeback,werror=report,rerror=report,file=nbd:unix:" + m.file("nbd")
}

// awaitLossyDisk waits until the disk has noticed that its machine is off.
func (m *machine) awaitLossyDisk() {
	m.t.Helper()
	if m.lossy == nil {
		return
	}
	eventually(m.t, func() error {
		if m.lossy.running() {
			return errors.New("the disk still runs")
		}
		return nil
	})
	m.lossy = nil
	m.t.Logf("the disk of %s has %s", m.name, m.lan.must("grep 'unflushed writes' "+m.file("disk.log")))
}

// must is like try, but fails the test on an error.
func (l *lan) must(script string) string {
	l.t.Helper()
	out, err := l.try(script)
	if err != nil {
		l.t.Fatal(err)
	}
	return out
}

// failDisk makes every read and write of the second disk fail.
func (m *machine) failDisk() {
	m.t.Helper()
	m.setFaults(fmt.Sprintln(0, int64(1)<<60))
}

var extentLine = regexp.MustCompile(`(?m)^ *\d+: +\d+\.\. *\d+: +(\d+)\.\. *\d+: +(\d+):`)

// failFile makes every read and write of a file's blocks on the second disk fail.
func (m *machine) failFile(path string) {
	m.t.Helper()
	extents := m.run("filefrag -e -b1 " + path)
	var faults strings.Builder
	for _, match := range extentLine.FindAllStringSubmatch(extents, -1) {
		fmt.Fprintln(&faults, match[1], match[2])
	}
	if faults.Len() == 0 {
		m.t.Fatalf("%s has no extents:\n%s", path, extents)
	}
	m.setFaults(faults.String())
}

func (m *machine) setFaults(ranges string) {
	m.t.Helper()
	err := os.WriteFile(m.file("faults.new"), []byte(ranges), 0o600)
	if err == nil {
		err = os.Rename(m.file("faults.new"), m.file("faults"))
	}
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) repairDisk() {
	m.t.Helper()
	if err := os.Remove(m.file("faults")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.t.Fatal(err)
	}
}

// adopt returns the process in the LAN whose command line contains all words, or nil. An earlier test run has started it.
func (l *lan) adopt(words ...string) *process {
	l.t.Helper()
	for field := range strings.FieldsSeq(l.must("ip netns pids " + l.namespace)) {
		line, _ := os.ReadFile("/proc/" + field + "/cmdline") // the process may have ended
		if !bytes.Contains(line, []byte(strings.Join(words, "\x00"))) {
			continue
		}
		pid, _ := strconv.Atoi(field) // /proc has this name
		handle, err := os.FindProcess(pid)
		if err != nil {
			l.t.Fatal(err)
		}
		fd, err := unix.PidfdOpen(pid, 0)
		if err != nil {
			l.t.Fatal(err)
		}
		p := &process{Process: handle, done: make(chan struct{})}
		go func() {
			defer close(p.done)
			defer unix.Close(fd)
			for {
				if _, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, -1); !errors.Is(err, unix.EINTR) {
					return
				}
			}
		}()
		return p
	}
	return nil
}

// TestLossyDisk shows with QEMU's own client that the second disk retains flushed writes, loses other writes, and can fail.
func TestLossyDisk(t *testing.T) {
	l := newLAN(t)
	l.buildLossyDisk()
	m := l.machine(system{}, 1)
	l.must("truncate -s 1M " + m.file("raw"))
	m.setFaults("524288 512\n")
	m.startLossyDisk()
	const unflushed = 100
	args := []string{"-f", "raw", "-t", "writeback", "-c", "write -P 1 0 4k", "-c", "flush", "-c", "write -P 3 512k 4k"}
	for i := 1; i <= unflushed; i++ {
		args = append(args, "-c", fmt.Sprintf("write -q -P 2 %dk 4k", 4*i))
	}
	out, err := exec.CommandContext(t.Context(), "qemu-io", append(args, "-c", "sigraise 9", "nbd:unix:"+m.file("nbd"))...).CombinedOutput()
	if !bytes.Contains(out, []byte("write failed: Input/output error")) {
		t.Errorf("a write to a faulty block has not failed: %v: %s", err, out)
	}
	m.awaitLossyDisk()
	content, err := os.ReadFile(m.file("raw"))
	if err != nil {
		t.Fatal(err)
	}
	if n := bytes.Count(content, []byte{1}); n != 4096 {
		t.Errorf("the disk has %d of 4096 flushed bytes", n)
	}
	if n := bytes.Count(content, []byte{2}) / 4096; n == 0 || n == unflushed {
		t.Errorf("the disk has %d of %d unflushed blocks, want some", n, unflushed)
	}
}
