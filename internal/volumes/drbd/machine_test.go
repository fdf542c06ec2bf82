package drbd

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// fakeProgram logs its arguments. It prints the file out/COMMAND, or fails with the message in the file error/COMMAND.
// COMMAND is its first argument. The file then/COMMAND becomes the device's state. It uses only the shell's built-in commands.
const fakeProgram = `#!/bin/sh
root=${0%/bin/*}
show() { while IFS= read -r line; do printf '%s\n' "$line"; done <"$1"; }
printf '%s\n' "${0##*/} $*" >>"$root/log"
if [ -e "$root/error/$1" ]; then show "$root/error/$1" >&2; exit 1; fi
if [ -e "$root/out/$1" ]; then show "$root/out/$1"; fi
if [ -e "$root/then/$1" ]; then show "$root/then/$1" >"$root/out/events2"; fi
if [ "${0##*/}" = modprobe ]; then echo "${2#*=}" >"$root/sys/module/drbd/parameters/usermode_helper"; fi
`

const (
	releaseFile = "/proc/sys/kernel/osrelease"
	noEvents    = "exists -\n"
)

// fakeMachine is a directory with /proc, /sys and the programs of a machine that has loaded DRBD, and has no device.
type fakeMachine struct {
	t    *testing.T
	root string
}

func newFakeMachine(t *testing.T) fakeMachine {
	m := fakeMachine{t: t, root: t.TempDir()}
	for _, program := range []string{"modprobe", "drbdsetup", "drbdmeta"} {
		m.write("bin/"+program, fakeProgram)
	}
	t.Setenv("PATH", filepath.Join(m.root, "bin"))
	m.write(releaseFile, "6.1.0-30-amd64\n")
	m.write(procFile, "version: 8.4.11 (api:1/proto:86-101)\n")
	m.write(helperParameter, idleHelper+"\n")
	m.write("out/events2", noEvents)
	return m
}

func (m fakeMachine) module() Module { return Module{root: m.root} }

func (m fakeMachine) write(file, text string) {
	m.t.Helper()
	file = filepath.Join(m.root, file)
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(text), 0o700)); err != nil {
		m.t.Fatal(err)
	}
}

func (m fakeMachine) remove(file string) {
	m.t.Helper()
	if err := os.Remove(filepath.Join(m.root, file)); err != nil {
		m.t.Fatal(err)
	}
}

// read returns the content of a file, or "" if the file is missing.
func (m fakeMachine) read(file string) string {
	m.t.Helper()
	text, err := readLine(filepath.Join(m.root, file))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.t.Fatal(err)
	}
	return text
}

// changes returns the commands that have run, except those that only read.
func (m fakeMachine) changes() []string {
	var commands []string
	for line := range strings.Lines(m.read("log")) {
		if !strings.HasPrefix(line, "drbdsetup events2") && !strings.HasPrefix(line, "drbdsetup show") {
			commands = append(commands, strings.TrimSpace(line))
		}
	}
	return commands
}

// expectError checks that an error has a part of a message, or is nil if want is "".
func expectError(t *testing.T, err error, want string) {
	t.Helper()
	if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
		t.Errorf("the error is %v, want %q", err, want)
	}
}
