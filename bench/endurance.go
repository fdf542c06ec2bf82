package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// enduranceLimit is the memory of the whole host: the daemons, the shims, the pods, their page cache and their kernel memory.
	enduranceLimit = 512 << 20
	// enduranceSamples is how often the memory is measured.
	enduranceSamples = 12
	// gatewayGrowthGoal is how much the Gateway API's definitions may add to controld's anonymous memory.
	gatewayGrowthGoal = 8 << 20
)

// endurance runs Wherry alone with the lived-in scene, within a memory limit.
func (b *bench) endurance(ctx context.Context) error {
	n := b.counts()
	images, err := b.newRegistry(ctx, "lib", 0)
	if err != nil {
		return err
	}
	if err := dropCachedPrograms(b.bin); err != nil {
		return err
	}
	t := &table{
		title: "Lived in, within " + mebi(enduranceLimit),
		about: fmt.Sprintf("One host has %v. The limit includes the pods, the page cache and the kernel's memory. The columns of the "+
			"daemons have their anonymous memory, and processor time is that of the whole host.", n.household),
		head: []string{"after", "PSS of Wherry", "controld", "noded", "processor time"},
	}
	err = b.withSystems(ctx, images, []product{wherryIn(b.bin)}, func(ctx context.Context, systems []*system) {
		s := systems[0]
		s.boot(ctx)
		s.limitMemory(ctx, enduranceLimit)
		s.firstPod(ctx, "first", "serve0")
		t.note("%s", s.gatewayGrowth(ctx, n.rest))
		s.moveIn(ctx, n.household)
		s.sampleMemory(ctx, b.length, t)
		s.checkApps(ctx, n.apps)
		if b.profiles != "" {
			s.saveProfiles(ctx, b.profiles)
		}
	})
	b.out.show(t)
	return err
}

// gatewayGrowth installs the Gateway API's definitions, and describes what they add to controld's memory: soon, and when the caches
// and the store's history have expired.
func (s *system) gatewayGrowth(ctx context.Context, rest time.Duration) string {
	s.check(pause(ctx, rest))
	before := s.anonymous(ctx, "controld")
	s.installGatewayAPI(ctx)
	s.check(pause(ctx, 2*rest))
	soon := s.anonymous(ctx, "controld") - before
	s.check(pause(ctx, 18*rest))
	later := s.anonymous(ctx, "controld") - before
	return fmt.Sprintf("The Gateway API's definitions added %s to the %s of controld after %v, and %s after %v, %s.",
		mebi(soon), mebi(before), 2*rest, mebi(later), 20*rest, goal(later <= gatewayGrowthGoal, "≤ "+mebi(gatewayGrowthGoal)))
}

// sampleMemory adds rows to t at even intervals.
func (s *system) sampleMemory(ctx context.Context, length time.Duration, t *table) {
	interval := length / enduranceSamples
	for i := 1; i <= enduranceSamples && ctx.Err() == nil; i++ {
		share := s.processorShare(ctx, interval)
		t.add((time.Duration(i) * interval).String(), mebi(s.memory(ctx)), mebi(s.anonymous(ctx, "controld")),
			mebi(s.anonymous(ctx, "noded")), percent(share))
	}
}

// limitMemory limits the host's cgroup until the boot ends.
func (s *system) limitMemory(ctx context.Context, bytes int) {
	file := "memory/memory.limit_in_bytes"
	if cgroups() == "v2" {
		file = "memory.max"
	}
	s.exec(ctx, "sh", "-c", fmt.Sprintf("echo %d >/sys/fs/cgroup/%s", bytes, file))
}

// anonymous returns the anonymous memory of a daemon in bytes.
func (s *system) anonymous(ctx context.Context, daemon string) int64 {
	var kib int64
	_, err := fmt.Sscanf(s.exec(ctx, "sh", "-ec", "grep ^RssAnon: /proc/$(pidof "+daemon+")/status"), "RssAnon: %d", &kib)
	s.check(err)
	return kib << 10
}

// checkApps fails unless all pods are ready and have never been restarted, as after a failed probe or an OOM kill. An evicted
// pod would be listed beside its replacement.
func (s *system) checkApps(ctx context.Context, apps int) {
	got := s.exec(ctx, "wherry", "--kubeconfig", s.kubeconfig, "get", "pods", "-o",
		"jsonpath={range .items[*]}{.status.containerStatuses[*].ready}/{.status.containerStatuses[*].restartCount},{end}")
	if got != strings.Repeat("true/0,", apps) {
		s.fail(fmt.Errorf("the pods have these ready/restarts, want %d times true/0: %s", apps, got))
	}
}

// dropCachedPrograms removes the programs from the page cache. A page is charged to the cgroup that reads it first, so pages
// that the build has left would not count against the host's limit.
func dropCachedPrograms(dir string) error {
	for _, name := range []string{"controld", "noded", "podshim", "podrun"} {
		f, err := os.Open(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		if err := errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close()); err != nil {
			return fmt.Errorf("drop %s from the page cache: %w", name, err)
		}
	}
	return nil
}

// saveProfiles writes Go's profiles of both daemons, and the memory of each process, into dir.
func (s *system) saveProfiles(ctx context.Context, dir string) {
	save := func(name, content string) { s.check(os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644)) }
	s.check(os.MkdirAll(dir, 0o755))
	save("processes.txt", s.exec(ctx, "sh", "-c", `for p in /proc/[0-9]*; do echo $(cat $p/comm; grep ^Pss_[AF] $p/smaps_rollup); done`))
	daemons := []string{"controld", "noded"}
	parallel(len(daemons), len(daemons), func(_, i int) {
		for _, profile := range []string{"heap?gc=1", "goroutine", "profile?seconds=20"} {
			name, _, _ := strings.Cut(profile, "?")
			save(daemons[i]+"."+name, s.exec(ctx, "curl", "-fsS", "--unix-socket", "/run/wherry/"+daemons[i]+"-debug.sock",
				"http://localhost/debug/pprof/"+profile))
		}
	})
}
