// Conformance runs Kubernetes' own end-to-end suite against a new testbed, prints how many
// tests pass, and removes the testbed. After a run of the whole default selection it
// updates docs/conformance.md. `make conformance` builds all that it needs.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/testbed"
)

const (
	page     = "docs/conformance.md"
	standard = "Conformance"  // the label that selects the tests of a conforming cluster
	limit    = 3 * time.Hour  // for the whole run
	prefix   = "conformance-" // the testbed's name is this and the process ID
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

func run(ctx context.Context) error {
	var s suite
	flag.StringVar(&s.focus, "focus", "", "run only tests whose name matches this regular expression")
	flag.StringVar(&s.skip, "skip", "", "run no tests whose name matches this regular expression")
	flag.StringVar(&s.labels, "labels", standard, "run only tests with these labels, a filter of ginkgo; empty: all tests")
	flag.StringVar(&s.dir, "dir", "", "the directory with the suite's programs and images")
	flag.StringVar((*string)(&s.families), "families", string(testbed.IPv4), "the testbed's address families: ipv4, ipv6 or dual")
	flag.IntVar(&s.nodes, "nodes", 2, "the number of nodes; the suite requires two, and a few tests outside Conformance three")
	flag.IntVar(&s.parallel, "parallel", 6, "the number of tests that run at the same time")
	flag.Parse()
	bin := os.Getenv("WHERRY_BIN")
	if bin == "" || s.dir == "" {
		return errors.New("$WHERRY_BIN and -dir must name the directories of the programs; `make conformance` builds them and sets both")
	}
	dir, err := filepath.Abs(s.dir)
	if err != nil {
		return err
	}
	s.dir = dir
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	version, err := s.version()
	if err != nil {
		return err
	}
	selected, err := s.selected(ctx)
	if err != nil {
		return err
	}
	r := report{version: version, labels: s.labels, begun: time.Now(), missing: unbuilt}
	if r.tests, err = s.test(ctx, bin, selected); err != nil {
		return err
	}
	r.took = time.Since(r.begun)
	for i := range r.tests {
		r.tests[i].why = strings.ReplaceAll(r.tests[i].why, s.dir+"/", "") // the page names no path of this machine
	}
	fmt.Printf("\n%s\nJUnit report: %s\n", r.markdown(), s.junit())
	if s.focus != "" || s.skip != "" || s.labels != standard || s.families != testbed.IPv4 {
		fmt.Printf("%s was not updated: only a run without FOCUS, SKIP, LABELS and FAMILIES updates it\n", page)
	} else if err := r.write(page); err != nil {
		return err
	}
	if n := len(r.with(failed)); n > 0 {
		return fmt.Errorf("%d tests failed although Wherry has the parts that they need", n)
	}
	return nil
}
