package shim

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// noLimit and larger values mean that a cgroup has no memory limit. cgroup v1 shows the largest multiple of the page size.
const noLimit = math.MaxInt64 / 2

// Children returns the names of the cgroups directly below path, in any hierarchy.
func (g Cgroups) Children(path string) ([]string, error) {
	var all []string
	for _, h := range g.Hierarchies {
		names, err := children(filepath.Join(h.Mount, path))
		if err != nil {
			return nil, err
		}
		all = append(all, names...)
	}
	slices.Sort(all)
	return slices.Compact(all), nil
}

// SumWeights sets the CPU weight of the cgroup at path to the sum of its children's weights. The children then get the same
// processor time as if they were next to the cgroup.
func (g Cgroups) SumWeights(path string) error {
	for _, h := range g.Hierarchies {
		if !h.has("cpu") {
			continue
		}
		dir := filepath.Join(h.Mount, path)
		file := "cpu.shares" // the kernel clamps the value
		largest := int64(math.MaxInt32)
		if h.V2 {
			file = "cpu.weight"
			largest = 10000
		}
		sum, err := sumOfChildren(dir, file)
		if err != nil || sum == 0 {
			return err
		}
		return writeCgroup(dir, file, strconv.FormatInt(min(sum, largest), 10))
	}
	return nil
}

// CoverMemoryLimits makes the memory limit of the cgroup at path at least the sum of its children's limits plus slack bytes. It
// never lowers an existing limit, because cgroup v2 kills processes if the kernel cannot reclaim the difference at once.
func (g Cgroups) CoverMemoryLimits(path string, slack int64) error {
	for _, h := range g.Hierarchies {
		if !h.has("memory") {
			continue
		}
		dir := filepath.Join(h.Mount, path)
		file := "memory.limit_in_bytes"
		if h.V2 {
			file = "memory.max"
		}
		sum, err := sumOfChildren(dir, file)
		if err != nil {
			return err
		}
		current, err := readNumber(dir, file)
		if err != nil {
			return err
		}
		if current < noLimit && current >= sum+slack {
			return nil
		}
		return writeCgroup(dir, file, strconv.FormatInt(sum+slack, 10))
	}
	return nil
}

// sumOfChildren adds up a file of the cgroups directly below dir. The result is at most noLimit.
func sumOfChildren(dir, file string) (int64, error) {
	names, err := children(dir)
	if err != nil {
		return 0, err
	}
	var sum int64
	for _, name := range names {
		n, err := readNumber(filepath.Join(dir, name), file)
		if err != nil && !gone(err) {
			return 0, err
		}
		sum = min(sum+n, noLimit)
	}
	return sum, nil
}

// readNumber reads a file of a cgroup. The result is at most noLimit.
func readNumber(dir, file string) (int64, error) {
	b, err := os.ReadFile(filepath.Join(dir, file))
	if err != nil {
		return 0, err
	}
	text := strings.TrimSpace(string(b))
	if text == "max" {
		return noLimit, nil
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s of cgroup %s: %w", file, dir, err)
	}
	return min(n, noLimit), nil
}

func children(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !gone(err) {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		if e.IsDir() {
			names = append(names, e.Name())
		}
	}
	return names, nil
}
