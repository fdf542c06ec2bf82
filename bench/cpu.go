package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/testbed"
)

// settle is how long a daemon is left alone before it is considered idle.
const settle = 15 * time.Second

// cpuTime returns the CPU time used by a testbed's hosts, by role. Unlike elapsed time,
// it is hardly affected by other work on the machine.
func (d *bed) cpuTime(ctx context.Context) (map[testbed.Role]time.Duration, error) {
	machines, err := d.Machines()
	if err != nil {
		return nil, err
	}
	sum := map[testbed.Role]time.Duration{}
	for _, m := range machines {
		if m.Role == testbed.RoleClient {
			continue
		}
		pid, err := d.Pid(ctx, m.Name)
		if err != nil {
			return nil, err
		}
		t, err := hostTime(pid, m.Name)
		if err != nil {
			return nil, fmt.Errorf("processor time of %s: %w", m.Name, err)
		}
		sum[m.Role] += t
	}
	return sum, nil
}

// idleCPU waits until the daemons are idle, and returns the share of a processor that the daemons of each role
// then use.
func (d *bed) idleCPU(ctx context.Context) (map[testbed.Role]float64, error) {
	if err := pause(ctx, settle); err != nil {
		return nil, err
	}
	before, err := d.cpuTime(ctx)
	if err != nil {
		return nil, err
	}
	if err := pause(ctx, settle); err != nil {
		return nil, err
	}
	after, err := d.cpuTime(ctx)
	if err != nil {
		return nil, err
	}
	share := map[testbed.Role]float64{}
	for role, t := range after {
		share[role] = (t - before[role]).Seconds() / settle.Seconds()
	}
	return share, nil
}

// hostTime returns the CPU time of the host's cgroup, which contains its daemon.
func hostTime(pid int, host string) (time.Duration, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(b)) {
		part := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(part) != 3 {
			continue
		}
		before, _, ok := strings.Cut(part[2]+"/", "/"+host+"/")
		if !ok {
			continue
		}
		switch path := before + "/" + host; {
		case part[1] == "": // cgroup v2; in hybrid mode without controllers it does not record CPU time
			if t, err := usageV2(filepath.Join("/sys/fs/cgroup", path, "cpu.stat")); err == nil {
				return t, nil
			}
		case strings.Contains(","+part[1]+",", ",cpuacct,"):
			return usageV1(filepath.Join("/sys/fs/cgroup", part[1], path, "cpuacct.usage"))
		}
	}
	return 0, errors.New("no cgroup records the CPU time")
}

func usageV1(file string) (time.Duration, error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return 0, err
	}
	ns, err := strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64)
	return time.Duration(ns), err
}

func usageV2(file string) (time.Duration, error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(b)) {
		if rest, ok := strings.CutPrefix(line, "usage_usec "); ok {
			us, err := strconv.ParseInt(strings.TrimSpace(rest), 10, 64)
			return time.Duration(us) * time.Microsecond, err
		}
	}
	return 0, errors.New(file + " has no usage_usec")
}

// awaitIdle waits until the controllers have dealt with the new objects.
func (d *bed) awaitIdle(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	var before time.Duration
	return until(ctx, func() (bool, error) {
		now, err := d.cpuTime(ctx)
		used := now[testbed.RoleMember] - before
		before += used
		return used < 40*time.Millisecond, errors.Join(err, pause(ctx, time.Second))
	})
}
