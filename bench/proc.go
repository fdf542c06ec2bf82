package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// pss returns a process's proportional set size: a page shared by n processes counts as
// one nth.
func pss(pid int) (int64, error) {
	kib, err := procNumber(pid, "smaps_rollup", "Pss:")
	return kib << 10, err
}

// procNumber returns the number after a label in one of a process's files in /proc.
func procNumber(pid int, file, label string) (int64, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(b)) {
		if rest, ok := strings.CutPrefix(line, label); ok {
			return strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(rest), " kB"), 10, 64)
		}
	}
	return 0, fmt.Errorf("/proc/%d/%s has no line %q", pid, file, label)
}

// processesIn returns the processes with a name in a namespace, which is of a kind such as "net".
func processesIn(namespace, kind, name string) ([]int, error) {
	own, err := os.Stat(namespace)
	if err != nil {
		return nil, err
	}
	all, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return nil, err
	}
	var found []int
	for _, dir := range all {
		comm, err := os.ReadFile(filepath.Join(dir, "comm"))
		if err != nil || strings.TrimSpace(string(comm)) != name {
			continue // or the process has exited
		}
		if ns, err := os.Stat(filepath.Join(dir, "ns", kind)); err == nil && os.SameFile(ns, own) {
			n, err := strconv.Atoi(filepath.Base(dir))
			if err != nil {
				return nil, err
			}
			found = append(found, n)
		}
	}
	return found, nil
}
