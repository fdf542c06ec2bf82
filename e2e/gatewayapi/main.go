// Gatewayapi runs the conformance suite of the Gateway API on a new testbed for each channel of the definitions. After a
// run in which all tests pass, it copies the suite's reports into docs/. `make suite NAME=gateway` builds all that it needs.
//
// Arguments after the flags and -- go to the suite.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/wherry-project/wherry/internal/testbed"
)

// channel is a variant of the definitions.
type channel struct {
	name, page string
	// tests is the number of core and extended tests that must pass, by profile. The suite leaves out the tests of
	// features that the GatewayClass does not claim, and still reports success.
	tests map[string]int
}

// channels differ in the test of retries, whose field only the experimental definitions have.
func channels() []channel {
	return []channel{
		{"standard", "docs/reference/gateway-conformance.yaml",
			map[string]int{"GATEWAY-HTTP": 93, "GATEWAY-GRPC": 25, "GATEWAY-TLS": 35, "GATEWAY-TCP": 29}},
		{"experimental", "docs/reference/gateway-conformance-experimental.yaml",
			map[string]int{"GATEWAY-HTTP": 94, "GATEWAY-GRPC": 25, "GATEWAY-TLS": 35, "GATEWAY-TCP": 29}},
	}
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "gatewayapi:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	s := suite{bin: os.Getenv("WHERRY_BIN")}
	only := flag.String("channel", "", "run only on the standard or the experimental definitions")
	flag.StringVar(&s.dir, "dir", "", "the directory with conformance.test and echo-basic; it gets the logs")
	flag.StringVar(&s.module, "module", "", "the directory of the module sigs.k8s.io/gateway-api")
	flag.StringVar(&s.version, "version", "", "Wherry's version, for the report")
	flag.StringVar(&s.pattern, "run", "", "run only tests whose name matches this regular expression, and write no report")
	flag.BoolVar(&s.keep, "keep", false, "keep the testbeds until the next run")
	flag.Parse()
	s.args = flag.Args()
	if s.bin == "" || s.dir == "" || s.module == "" || s.version == "" {
		return errors.New("$WHERRY_BIN, -dir, -module and -version are required; `make suite NAME=gateway` sets them")
	}
	chosen := slices.DeleteFunc(channels(), func(c channel) bool { return *only != "" && c.name != *only })
	if len(chosen) == 0 {
		return fmt.Errorf("there is no channel %q; choose standard or experimental", *only)
	}
	if s.dir, err = filepath.Abs(s.dir); err != nil {
		return err
	}
	if err := errors.Join(removeAbandoned(ctx), s.writeImages()); err != nil {
		return err
	}
	var running sync.WaitGroup
	failures := make([]error, len(chosen))
	for i, c := range chosen {
		running.Go(func() {
			if err := s.run(ctx, c); err != nil {
				failures[i] = fmt.Errorf("%s definitions: %w", c.name, err)
			}
		})
	}
	running.Wait()
	return errors.Join(failures...)
}

// removeAbandoned removes the testbeds that earlier runs have left.
func removeAbandoned(ctx context.Context) (failures error) {
	for _, c := range channels() {
		names, err := testbed.Abandoned("", c.bedPrefix())
		failures = errors.Join(failures, err)
		for _, name := range names {
			failures = errors.Join(failures, testbed.Down(ctx, "", name))
		}
	}
	return failures
}

func (c channel) bedPrefix() string { return "gateway-" + c.name + "-" }
