// Package script defines the file in which the walk records its steps. The file is a shell script with the commands that the walk
// has run. Its comments that begin with "#:" name the steps and their random choices, so that the walk can replay them.
package script

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

// Script is one life of a testbed.
type Script struct {
	// Comment says what the script shows. Parse ignores it.
	Comment string
	// Setup creates the cluster and the applications. Its choices are the surroundings.
	Setup  *Call
	Rounds []Round
}

// Round has calls that run side by side.
type Round struct {
	Calls []*Call
	// Recovery has the commands that ran after the calls, such as remedies. Parse ignores them.
	Recovery []string
}

// Call is one run of an action or a fault.
type Call struct {
	// Subject is the name of an application, or a word for the cluster.
	Subject string
	Name    string
	// Choices has the result of each random choice by its name.
	Choices map[string]string
	// Commands are the shell commands that the call has run. Parse ignores them.
	Commands []string
}

// Choose returns the recorded choice with a name if it is among the options. Otherwise it records and returns a random option.
// An option that is listed twice is twice as likely.
func (c *Call) Choose(r *rand.Rand, name string, options ...string) string {
	if !slices.Contains(options, c.Choices[name]) {
		c.Set(name, options[r.IntN(len(options))])
	}
	return c.Choices[name]
}

// Set records a choice. Neither string may contain white space.
func (c *Call) Set(name, value string) {
	if c.Choices == nil {
		c.Choices = map[string]string{}
	}
	c.Choices[name] = value
}

// String returns the call as in a script, such as "shop move claim=orders node=n2".
func (c *Call) String() string {
	words := []string{c.Subject, c.Name}
	for _, name := range slices.Sorted(maps.Keys(c.Choices)) {
		words = append(words, name+"="+c.Choices[name])
	}
	return strings.Join(words, " ")
}

const (
	directive  = "#: "
	roundStart = "round"
)

// prelude makes the commands work in a shell. The walk itself runs them on the hosts.
const prelude = `#
# To replay the steps with their checks:  make suite NAME=walk SCRIPT=FILE
# To run only the commands:               run FILE as root, in a copy of the directory that the failed walk has left.
# The commands alone write no rows, and leave the testbed for you to look at. The names of volumes and backups differ in each run.
testbed() { command wherry testbed "$@"; }
wherry() { testbed exec client -- wherry "$@"; }
`

// String returns the text of the file.
func (s Script) String() string {
	lines := []string{"#!/bin/bash"}
	for line := range strings.Lines(s.Comment) {
		lines = append(lines, strings.TrimSpace("# "+line))
	}
	lines = append(lines, prelude, directive+s.Setup.String())
	lines = append(lines, s.Setup.Commands...)
	for _, r := range s.Rounds {
		lines = append(lines, "", directive+roundStart)
		lines = append(lines, r.lines()...)
	}
	return strings.Join(lines, "\n") + "\n"
}

func (r Round) lines() (lines []string) {
	for _, c := range r.Calls {
		lines = append(lines, directive+c.String())
		if len(r.Calls) == 1 {
			lines = append(lines, c.Commands...)
		} else if len(c.Commands) > 0 {
			lines = append(lines, "(", "  "+strings.Join(c.Commands, "\n  "), ") &")
		}
	}
	if len(r.Calls) > 1 {
		lines = append(lines, "wait")
	}
	lines = append(lines, r.Recovery...)
	return append(lines, "sleep 10")
}

// Parse reads the steps of a script. The first call is the setup.
func Parse(text string) (Script, error) {
	var s Script
	for i, line := range strings.Split(text, "\n") {
		if rest, found := strings.CutPrefix(line, directive); found {
			if err := s.add(strings.Fields(rest)); err != nil {
				return Script{}, fmt.Errorf("line %d: %w", i+1, err)
			}
		}
	}
	if s.Setup == nil {
		return Script{}, fmt.Errorf("no line begins with %q: the file is not a script of the walk", directive)
	}
	return s, nil
}

func (s *Script) add(words []string) error {
	if s.Setup != nil && slices.Equal(words, []string{roundStart}) {
		s.Rounds = append(s.Rounds, Round{})
		return nil
	}
	if len(words) < 2 {
		return errors.New("want a subject and an action")
	}
	c := &Call{Subject: words[0], Name: words[1]}
	for _, word := range words[2:] {
		name, value, found := strings.Cut(word, "=")
		if !found {
			return fmt.Errorf("want NAME=VALUE instead of %q", word)
		}
		c.Set(name, value)
	}
	switch {
	case s.Setup == nil:
		s.Setup = c
	case len(s.Rounds) == 0:
		return fmt.Errorf("want the line %q before the first action", directive+roundStart)
	default:
		last := &s.Rounds[len(s.Rounds)-1]
		last.Calls = append(last.Calls, c)
	}
	return nil
}

// Calls returns the calls of all rounds.
func (s Script) Calls() (all []*Call) {
	for _, r := range s.Rounds {
		all = append(all, r.Calls...)
	}
	return all
}

// Select returns a copy of the script with the wanted calls. It has no commands and no empty rounds.
func (s Script) Select(wanted func(*Call) bool) Script {
	selected := Script{Setup: s.Setup.bare()}
	for _, r := range s.Rounds {
		var calls []*Call
		for _, c := range r.Calls {
			if wanted(c) {
				calls = append(calls, c.bare())
			}
		}
		if len(calls) > 0 {
			selected.Rounds = append(selected.Rounds, Round{Calls: calls})
		}
	}
	return selected
}

func (c *Call) bare() *Call {
	return &Call{Subject: c.Subject, Name: c.Name, Choices: maps.Clone(c.Choices)}
}
