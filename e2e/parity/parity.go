// Package parity runs the same scenarios under Docker and under Wherry. docs/reference/compose-differences.md explains it.
//
// A file in scenarios/ is one project. Its sections run in order, and begin with one of these lines:
//
//	--- file PATH                  a file of the project
//	--- setup                      a script that must succeed
//	--- scenario NAME              a script whose standard output is the answer
//	--- scenario NAME from client  the same on another machine
//	--- reboot                     a power cut
//	--- renumber                   a power cut, after which the machine has another address
//
// Scripts have the functions of prelude.sh. An answer must not depend on the machine or on its load. answers/PROJECT.docker has
// Docker's answers, and answers/PROJECT.wherry has Wherry's where they differ, so that a known difference hides no new one.
package parity

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/reference"
)

// Cgroups is the project whose scenarios take other paths with cgroup v2. It needs only busybox and one machine.
const Cgroups = "cgroups"

// Reboot is the project that restarts the machine, and so cannot run beside others.
const Reboot = "reboot"

// WherryCompose is Machine.Compose for Wherry. Its volumes are small, because they reserve their size. Garbage collection
// would be a third of the cost of a short command.
const WherryCompose = `[ "$1" != up ] || { shift; set -- up --size 32Mi "$@"; }; GOGC=off GOMEMLIMIT=256MiB exec wherry compose "$@"`

// failed ends the answer of a script that has failed.
const failed = "(failed)"

// Machine runs Compose projects.
type Machine struct {
	// Compose is the shell script behind the command `compose`.
	Compose string
	// Bash and ClientBash run a script on the machine and on its client. They return the standard output even with an error.
	Bash, ClientBash func(script string) (string, error)
	Reboot           func(t *testing.T, renumber bool)
	// Patience limits each wait of a script.
	Patience time.Duration
}

// Answer is the outcome of a scenario.
type Answer struct {
	Scenario, Text string
	// Err is set if the script has failed. Text then says so too.
	Err error
}

// Projects returns the names of all projects.
func Projects(t *testing.T) []string {
	t.Helper()
	files, err := os.ReadDir(path(t, "scenarios"))
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, f := range files {
		names = append(names, strings.TrimSuffix(f.Name(), ".txt"))
	}
	return names
}

// Run runs the scenarios of a project, and then takes it down.
func (m Machine) Run(t *testing.T, project string) []Answer {
	t.Helper()
	prelude := fmt.Sprintf("PROJECT=%s PATIENCE=%.0f\n%s", project, m.Patience.Seconds(), read(t, "prelude.sh"))
	must := func(script string) {
		t.Helper()
		if _, err := m.Bash(prelude + script); err != nil {
			t.Fatalf("%s: %v", script, err)
		}
	}
	must(writeFile("bin/compose", "#!/bin/sh\n"+m.Compose+"\n"))
	var answers []Answer
	for _, s := range sections(read(t, "scenarios/"+project+".txt")) {
		begun := time.Now()
		switch s.kind {
		case "file":
			must(writeFile(s.name, s.body))
		case "setup":
			must(s.body)
		case "reboot", "renumber":
			m.Reboot(t, s.kind == "renumber")
		case "scenario":
			answers = append(answers, m.answer(prelude, s))
		default:
			t.Fatalf("%s has a section of the unknown kind %q", project, s.kind)
		}
		if took := time.Since(begun); took > 10*time.Second {
			t.Logf("%s %s took %.0f s", s.kind, s.name, took.Seconds())
		}
	}
	must("compose down -t 1 --remove-orphans")
	return answers
}

func (m Machine) answer(prelude string, s section) Answer {
	bash := m.Bash
	if s.fromClient {
		bash = m.ClientBash
	}
	text, err := bash(prelude + s.body)
	if err != nil {
		text += failed
	}
	return Answer{Scenario: s.name, Text: strings.TrimSpace(text), Err: err}
}

func writeFile(name, text string) string {
	return "install -D -m 755 /dev/stdin " + name + " <<'END OF FILE'\n" + text + "END OF FILE"
}

type section struct {
	kind, name, body string
	fromClient       bool
}

// sections splits a file. The text before the first section is a comment.
func sections(text string) []section {
	var all []section
	for _, part := range strings.Split("\n"+text, "\n--- ")[1:] {
		head, body, _ := strings.Cut(part, "\n")
		s := section{body: strings.TrimRight(body, "\n") + "\n"}
		head, s.fromClient = strings.CutSuffix(head, " from client")
		s.kind, s.name, _ = strings.Cut(head, " ")
		all = append(all, s)
	}
	return all
}

func path(t *testing.T, name string) string {
	return filepath.Join(reference.Root(t), "e2e", "parity", name)
}

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(path(t, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
