// Bench measures Wherry. It prints each result beside its goal and beside a lower bound
// or another product's result, measured in the same run. `make bench` builds the
// programs and runs it. It stops all processes that it starts, and writes only to one
// directory, which it removes.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/paired"
)

// bench is one run.
type bench struct {
	bin      string // the built programs
	dir      string // all files are written below it
	cell     time.Duration
	rounds   int
	procs    *spawner
	out      *report
	beds     map[[2]int]*bed // by the numbers of members and nodes
	nodes    []int           // numbers of simulated nodes
	root     string          // of the repository, if its pages and charts are to be written
	upstream string          // directory of Kubernetes' programs
	engine   string          // directory of Docker's programs
	against  string          // directory of the build of Wherry that replaces the peer; "" for none
	steps    *regexp.Regexp
	quick    bool
	scene    string        // of the comparison; "" for all
	idle     time.Duration // for which the lived-in scene is idle in each round
	length   time.Duration // of the part endurance
	profiles string        // directory for the profiles of the part endurance; "" for none
	traefik  string        // the program; "" if it is not installed
}

// part is one group of measurements.
type part struct {
	name, about string
	run         func(*bench, context.Context) error
}

const (
	// defaultParts are measured if no part is selected.
	defaultParts = "pods,scale,ingress"
	// defaultIdle is the value of -idle for published figures. It also sets the wait for the caches of the lived-in scene to expire.
	defaultIdle = 30 * time.Second
)

func parts() []part {
	return []part{
		{"docker", "the commands that people type, volumes, the network and idle costs, beside Docker Compose", (*bench).docker},
		{"swarm", "the same beside Docker Swarm, as far as Swarm has such commands", (*bench).swarm},
		{"kubernetes", "what users wait for, and memory, beside Kubernetes on one node; needs -kubernetes", (*bench).kubernetes},
		{"endurance", "the memory of a cluster that is lived in, for an hour within 512 MiB", (*bench).endurance},
		{"pods", "pod created → Running, beside the kernel's and libcontainer's floor", (*bench).pods},
		{"ingress", "requests per second and memory of ingressd, beside nginx and Traefik; HTTPRoutes; changes of a route", (*bench).ingress},
		{"scale", "the control plane with simulated nodes and their pods", (*bench).scale},
	}
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	b := &bench{
		bin:   os.Getenv("WHERRY_BIN"),
		out:   &report{to: os.Stdout},
		beds:  map[[2]int]*bed{},
		steps: regexp.MustCompile(""),
		nodes: []int{100, 300, 1000},
	}
	var only, write, parent string
	flag.StringVar(&only, "only", "", "parts to measure, separated by commas; default "+defaultParts)
	flag.StringVar(&parent, "dir", "/var/tmp", "directory for all data, on the disk to be measured")
	flag.StringVar(&write, "write", "", "path of bench/results.md, to replace the results of these parts in the repository")
	flag.DurationVar(&b.cell, "cell", 3*time.Second, "duration of each measurement of the ingress")
	flag.IntVar(&b.rounds, "rounds", paired.MinRounds, "rounds of each comparison; an interval needs 6, and more rounds narrow it")
	installed, _ := exec.LookPath("traefik") // Traefik is optional
	flag.StringVar(&b.traefik, "traefik", installed, "absolute path of Traefik, a peer in the part ingress")
	flag.StringVar(&b.upstream, "kubernetes", "", "directory with "+upstreamPrograms)
	flag.BoolVar(&b.quick, "quick", false, "use tiny counts in the parts docker, swarm, kubernetes and endurance, to try them out")
	flag.StringVar(&b.engine, "docker", "", "absolute path of the directory that scripts/docker.sh has written")
	flag.StringVar(&b.against, "against", "", "absolute path of another build's bin, which replaces Docker or Kubernetes as the peer")
	flag.StringVar(&b.scene, "scene", "", "measure only this scene of a comparison")
	flag.TextVar(b.steps, "steps", b.steps, "measure only the steps of a comparison that match this regular expression")
	flag.DurationVar(&b.idle, "idle", defaultIdle, "how long the lived-in cluster is idle in each round")
	flag.DurationVar(&b.length, "length", time.Hour, "duration of the part endurance without -quick, such as 10m")
	flag.StringVar(&b.profiles, "profiles", "", "absolute path of a directory for the daemons' profiles at the end of the part endurance")
	flag.Func("nodes", "numbers of simulated nodes, separated by commas; default 100,300,1000", numbers(&b.nodes))
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, "usage: bench [flags]    (make bench builds what it needs)")
		flag.PrintDefaults()
		for _, p := range parts() {
			fmt.Fprintf(os.Stderr, "part %-10s %s\n", p.name, p.about)
		}
	}
	flag.Parse()
	if b.quick {
		b.length = 6 * time.Second
	}
	chosen, err := choose(only)
	if err != nil {
		return err
	}
	selective := b.scene != "" || b.steps.String() != "" || b.against != ""
	shortened := b.quick || b.rounds < paired.MinRounds || b.idle < defaultIdle
	switch {
	case flag.NArg() > 0:
		return fmt.Errorf("%q is not a flag; see -help", flag.Arg(0))
	case b.rounds < 1 || b.cell < 100*time.Millisecond:
		return errors.New("-rounds must be 1 or more, -cell 100ms or more")
	case b.against != "" && !isVisibleToHosts(b.against):
		return errors.New("-against needs an absolute path outside /var and /run")
	case write != "" && (len(chosen) > 1 || selective):
		return errors.New("-write needs a single part in -only, without -scene, -steps and -against")
	case write != "" && shortened:
		return fmt.Errorf("-write needs at least %d rounds and an -idle of at least %v, without -quick", paired.MinRounds, defaultIdle)
	case os.Geteuid() != 0:
		return errors.New("the benchmarks create pods, namespaces and cgroups: run them as root")
	case b.bin == "":
		return errors.New("$WHERRY_BIN must name the directory of the programs; `make bench` builds them and sets it")
	}
	if write != "" {
		// Fail before the measurements if the file has no section for them.
		if _, _, err := around(write, only); err != nil {
			return err
		}
		b.root = filepath.Join(filepath.Dir(write), "..")
	}
	if b.bin, err = filepath.Abs(b.bin); err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp(parent, "wherry-bench-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(b.dir)) }()
	b.procs = newSpawner()
	defer func() { err = errors.Join(err, b.procs.close()) }()
	defer func() { err = errors.Join(err, b.closeBeds(ctx)) }()
	if err := b.describeMachine(); err != nil {
		return err
	}
	for _, p := range chosen {
		// If one part fails, the others are still measured.
		if e := p.run(b, ctx); e != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", p.name, e))
		}
		if ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
	}
	if err == nil && write != "" {
		err = b.out.save(write, only)
	}
	return err
}

// numbers returns a flag function that parses a comma-separated list of numbers.
func numbers(into *[]int) func(string) error {
	return func(s string) error {
		*into = nil
		for _, text := range strings.Split(s, ",") {
			n, err := strconv.Atoi(text)
			if err != nil || n < 1 {
				return fmt.Errorf("%q is not a number of 1 or more", text)
			}
			*into = append(*into, n)
		}
		return nil
	}
}

func choose(only string) ([]part, error) {
	all := parts()
	var chosen []part
	for _, name := range strings.Split(cmp.Or(only, defaultParts), ",") {
		i := slices.IndexFunc(all, func(p part) bool { return p.name == name })
		if i < 0 {
			return nil, fmt.Errorf("there is no part %q; see -help", name)
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}
