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

const (
	memoryPods = 30
	// settle is how long a daemon is left alone before it is considered idle.
	settle = 15 * time.Second
)

// resident is the memory of Wherry's programs on a host.
type resident struct {
	controld, noded int64
	shims           int64
	count           int // number of shims
}

// memory measures one controld and one noded. In a larger testbed, memory pages shared
// by several processes of the same program would make each look smaller.
func (b *bench) memory(ctx context.Context) (err error) {
	// Use separate copies of the programs: pages shared with other testbeds would be
	// counted only in part.
	bin, err := copyPrograms(b.bin, b.dir)
	if err != nil {
		return err
	}
	d, err := b.newBed(ctx, 1, 1, bin)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.close(ctx)) }()
	cpu, err := d.idleCPU(ctx)
	if err != nil {
		return err
	}
	idle, err := d.resident(ctx)
	if err != nil {
		return err
	}
	full, err := b.memoryWithPods(ctx, d)
	if err != nil {
		return err
	}
	t := &table{
		title: "Resident memory",
		about: fmt.Sprintf("PSS of smaps_rollup, our programs only: one controld and one noded, %s after their start, "+
			"and %s after %d pods run.", 2*settle, settle, memoryPods),
		head: []string{"", "idle", fmt.Sprint(memoryPods, " pods"), "per pod", "goal"},
	}
	per := func(a, b int64) string { return fmt.Sprintf("%.2f MiB", float64(b-a)/memoryPods/(1<<20)) }
	t.add("controld", mebi(idle.controld), mebi(full.controld), per(idle.controld, full.controld), "")
	t.add("noded", mebi(idle.noded), mebi(full.noded), per(idle.noded, full.noded), "")
	t.add(fmt.Sprintf("podshim × %d", full.count), mebi(idle.shims), mebi(full.shims), per(idle.shims, full.shims), "")
	both := idle.controld + idle.noded
	ours := full.noded + full.shims - idle.noded - idle.shims
	t.add("both daemons", mebi(both), mebi(full.controld+full.noded), "", goal(both <= 80<<20, "≤ 80 MiB idle"))
	t.add("a pod on its node: noded's growth and the shim", "", "", per(0, ours), goal(ours/memoryPods <= 2<<20, "≤ 2 MiB"))
	t.note("Meanwhile, idle, controld took %.2f %% of a core and noded %.2f %%.", 100*cpu[testbed.RoleMember], 100*cpu[testbed.RoleNode])
	b.out.show(t)
	return nil
}

// copyPrograms copies the programs to a new directory.
func copyPrograms(bin, parent string) (string, error) {
	dir, err := os.MkdirTemp(parent, "bin-")
	if err != nil {
		return "", err
	}
	for _, p := range []string{"controld", "noded", "ingressd", "wherry", "podshim", "podrun"} {
		b, err := os.ReadFile(filepath.Join(bin, p))
		if err != nil {
			return "", err
		}
		if err := os.WriteFile(filepath.Join(dir, p), b, 0o755); err != nil {
			return "", err
		}
	}
	return dir, os.Chmod(dir, 0o755)
}

func (b *bench) memoryWithPods(ctx context.Context, d *bed) (r resident, err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	w, err := d.watchPods(ctx)
	if err != nil {
		return r, err
	}
	defer w.stop()
	if _, _, err := w.startMany(ctx, memoryPods, "n1"); err != nil {
		return r, err
	}
	if err := pause(ctx, settle); err != nil {
		return r, err
	}
	if r, err = d.resident(ctx); err == nil && r.count != memoryPods {
		err = fmt.Errorf("%d shims run for %d pods", r.count, memoryPods)
	}
	return r, errors.Join(err, w.clear(ctx))
}

// resident measures the hosts c1 and n1.
func (d *bed) resident(ctx context.Context) (r resident, err error) {
	pid, err := d.Pid(ctx, "c1")
	if err != nil {
		return r, err
	}
	node, err := d.Pid(ctx, "n1")
	if err != nil {
		return r, err
	}
	if r.controld, err = pss(pid); err != nil {
		return r, err
	}
	if r.noded, err = pss(node); err != nil {
		return r, err
	}
	shims, err := companions(node, "podshim")
	if err != nil {
		return r, err
	}
	for _, pid := range shims {
		one, err := pss(pid)
		if err != nil {
			return r, err
		}
		r.shims += one
		r.count++
	}
	return r, nil
}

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

// companions returns the processes with a name in the PID namespace of another process.
func companions(pid int, name string) ([]int, error) {
	return processesIn(fmt.Sprintf("/proc/%d/ns/pid", pid), "pid", name)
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
