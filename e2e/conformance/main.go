// Conformance runs Kubernetes' own end-to-end suite against a new testbed, prints how many
// tests pass, and removes the testbed. After a run of all conformance tests, or of whole areas
// of the suite, it updates docs/reference/conformance.md. `make conformance` builds all that it needs.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/testbed"
)

const (
	page     = "docs/reference/conformance.md"
	standard = "Conformance" // the label that selects the tests of a conforming cluster
	// claimSpace is the size of each node's sparse file system in a run of the whole suite, whose claims reserve 10 GiB each.
	claimSpace = 256 << 30
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "conformance:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	s := suite{bin: os.Getenv("WHERRY_BIN")}
	all := flag.Bool("all", false, "run the whole suite instead of the conformance tests, each area on a new testbed")
	areas := flag.String("areas", "", "with -all, run only these areas, such as 'sig-apps sig-cli'")
	flag.StringVar(&s.focus, "focus", "", "run only tests whose name matches this regular expression")
	flag.StringVar(&s.skip, "skip", "", "run no tests whose name matches this regular expression")
	flag.StringVar(&s.labels, "labels", standard, "run only tests with these labels, a filter of ginkgo; empty: all tests")
	flag.StringVar(&s.dir, "dir", "", "the directory with the suite's programs and images")
	imageDir := flag.String("images", "", "a directory with further image archives for the nodes")
	flag.StringVar(&s.driver, "driver", "", "the absolute path of a file for the suite's flag -storage.testdriver")
	flag.StringVar(&s.settings, "settings", "", "further settings of the cluster, such as 'ingress=false alert-grace-period=1h'")
	flag.StringVar(&s.out, "out", "", "the directory for the log and the JUnit report; the default is report in -dir")
	flag.StringVar((*string)(&s.families), "families", string(testbed.IPv4), "the testbed's address families: ipv4, ipv6 or dual")
	flag.IntVar(&s.nodes, "nodes", 2, "the number of nodes; the suite requires two, and a few tests outside Conformance three")
	flag.IntVar(&s.parallel, "parallel", 6, "the number of tests that run at the same time")
	flag.StringVar(&s.kubeconfig, "kubeconfig", "", "test this cluster, whose nodes have the images, instead of a new testbed")
	flag.IntVar(&s.oneIn, "sample", 1, "with -all, run only one in so many tests of each area")
	flag.Parse()
	switch {
	case s.bin == "" || s.dir == "":
		return errors.New("$WHERRY_BIN and -dir must name the directories of the programs; `make conformance` builds them and sets both")
	case *all && s.labels != standard:
		return errors.New("ALL=1 has its own labels; leave out LABELS")
	case !*all && *areas != "":
		return errors.New("AREAS needs ALL=1")
	case s.oneIn < 1:
		return errors.New("SAMPLE must be at least 1")
	}
	if s.dir, err = filepath.Abs(s.dir); err != nil {
		return err
	}
	if s.out, err = filepath.Abs(cmp.Or(s.out, s.program("report"))); err != nil {
		return err
	}
	if s.archives, s.further, err = readImages(*imageDir); err != nil {
		return err
	}
	update := s.focus == "" && s.skip == "" && s.settings == "" && s.labels == standard && s.families == testbed.IPv4
	if *all {
		return runAreas(ctx, s, strings.Fields(*areas), update)
	}
	if !update {
		defer fmt.Printf("%s was not updated: only a run without FOCUS, SKIP, LABELS, SETTINGS and FAMILIES updates it\n", page)
	}
	names, err := s.selected(ctx)
	if err != nil {
		return err
	}
	r, err := s.report(ctx, names)
	if err == nil && update {
		err = rewrite(page, "report", func(string) string { return r.markdown() })
	}
	return errors.Join(err, r.verdict())
}

// runAreas runs the wanted areas of the whole suite, or all areas that need no virtual machine. It updates the page after
// each: complete is false if only some tests of an area are selected.
func runAreas(ctx context.Context, s suite, wanted []string, complete bool) error {
	s.labels = fullLabels
	s.disk = claimSpace
	s.excluded = known.given(s.further)
	s.skip = strings.TrimSuffix(fullSkip+"|"+s.skip, "|")
	names, err := s.selected(ctx)
	if err != nil {
		return err
	}
	byArea := map[string][]string{}
	for _, name := range names {
		byArea[areaOf(name)] = append(byArea[areaOf(name)], name)
		if e, excluded := s.excluded.find(name); excluded && strings.Contains(name, "["+standard+"]") {
			return fmt.Errorf("the conformance test %q must not be excluded (%s)", name, e.reason)
		}
	}
	areas := slices.Sorted(maps.Keys(byArea))
	for _, area := range wanted {
		if byArea[area] == nil {
			return fmt.Errorf("no selected test is in the area %s; the areas are %s", area, strings.Join(areas, " "))
		}
	}
	switch {
	case len(wanted) > 0:
		areas = wanted
	case s.focus == "":
		areas = slices.DeleteFunc(areas, func(area string) bool { return machineAreas[area] != nil })
	}
	var failures error
	for _, area := range areas {
		r, err := s.only(area, byArea[area]).report(ctx, byArea[area])
		if err == nil {
			err = rewrite(page, "suite", func(old string) string { return r.merged(old, area, complete) })
		}
		if err = errors.Join(err, r.verdict()); err != nil {
			failures = errors.Join(failures, fmt.Errorf("%s: %w", area, err))
		}
		if ctx.Err() != nil {
			break
		}
	}
	return failures
}

// only returns the run of one area, whose tests are names, on the testbed that these tests need.
func (s suite) only(area string, names []string) *suite {
	s.out = filepath.Join(s.out, area)
	s.excluded = slices.Concat(s.excluded, sample(names, s.oneIn))
	if s.focus == "" { // excluded tests wait for minutes before they fail
		s.skip = s.excluded.skip(s.skip)
	}
	if machineAreas[area] != nil {
		s.focus = exactly(names).String()
		return &s
	}
	s.labels = s.labels + " && " + area
	for _, tests := range machineAreas {
		s.skip += "|" + tests.String()
	}
	switch area {
	case "sig-network":
		if s.families == testbed.IPv4 {
			s.families = testbed.DualStack
		}
	case "sig-storage":
		s.snapshotter = s.further["snapshot-controller"]
	case "sig-autoscaling": // a test's pods request up to four processors, and must really get most of one
		s.parallel = min(s.parallel, runtime.NumCPU()*3/2)
		s.nodes = max(s.nodes, 4*s.parallel/runtime.NumCPU())
	}
	return &s
}

// report runs the named tests and prints their results.
func (s *suite) report(ctx context.Context, names []string) (r report, err error) {
	r = report{labels: s.labels, begun: time.Now()}
	if r.version, err = s.version(); err != nil {
		return r, err
	}
	if r.wherry, err = s.wherryVersion(ctx); err != nil {
		return r, err
	}
	r.tests, r.stuck, err = s.test(ctx, names)
	r.took = time.Since(r.begun)
	if r.tests != nil {
		fmt.Printf("\n%s\nJUnit report: %s\n", r.markdown(), s.junit())
	}
	return r, err
}
