package main

import (
	"bytes"
	"cmp"
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/wherry-project/wherry/internal/testbed"
)

// suite is one run: its selection of tests, and the directory with the suite's programs
// and images, where the results go too.
type suite struct {
	dir, focus, skip, labels string
	families                 testbed.Families
	nodes, parallel          int
}

func (s *suite) program(name string) string { return filepath.Join(s.dir, name) }

// focusOrAll returns a pattern. Without a pattern, the suite leaves out some of its tests.
func (s *suite) focusOrAll() string { return cmp.Or(s.focus, ".") }

// junit returns the path of the report; the suite chooses its name.
func (s *suite) junit() string { return filepath.Join(s.dir, "report", "junit_01.xml") }

// version returns the version of Kubernetes that the suite was built from.
func (s *suite) version() (string, error) {
	info, err := buildinfo.ReadFile(s.program("e2e.test"))
	if err != nil {
		return "", err
	}
	return info.Main.Version, nil
}

// selected returns the names of the selected tests.
func (s *suite) selected(ctx context.Context) ([]string, error) {
	for _, pattern := range []string{s.focus, s.skip} { // the suite would panic
		if _, err := regexp.Compile(pattern); err != nil {
			return nil, err
		}
	}
	list, err := os.MkdirTemp("", "wherry-conformance-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(list)
	cmd := exec.CommandContext(ctx, s.program("e2e.test"), "--ginkgo.dry-run", "--ginkgo.focus="+s.focusOrAll(),
		"--ginkgo.skip="+s.skip, "--ginkgo.label-filter="+s.labels, "--report-dir="+list)
	if said, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("list the selected tests: %w: %s", err, bytes.TrimSpace(said))
	}
	tests, err := readJUnit(filepath.Join(list, "junit_01.xml"))
	if err != nil {
		return nil, err
	}
	var names []string
	for name, t := range tests {
		if t.Status == "passed" { // what a dry run reports of tests that would run
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("no test matches FOCUS=%q SKIP=%q LABELS=%q", s.focus, s.skip, s.labels)
	}
	slices.Sort(names)
	return names, nil
}

// test runs the tests on a new testbed, and returns a result for each name.
func (s *suite) test(ctx context.Context, bin string, names []string) (tests []test, err error) {
	for _, file := range []string{s.junit(), s.program("log")} {
		if err := os.Remove(file); err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, err
		}
	}
	abandoned, err := testbed.Abandoned("", prefix)
	if err != nil {
		return nil, err
	}
	for _, name := range abandoned {
		if err := testbed.Down(ctx, "", name); err != nil {
			return nil, err
		}
	}
	name := prefix + strconv.Itoa(os.Getpid())
	defer func() {
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Minute)
		defer cancel()
		err = errors.Join(err, testbed.Down(end, "", name))
	}()
	begun := time.Now()
	say := func(step string) { fmt.Printf("%8.1fs  %s\n", time.Since(begun).Seconds(), step) }
	bed, err := testbed.Up(ctx, testbed.Options{Name: name, Bin: bin, Members: 1, Nodes: s.nodes, Families: s.families, Progress: say})
	if err != nil {
		return nil, err
	}
	if err := bed.Load(ctx, s.program("images.tar")); err != nil {
		return nil, err
	}
	if err := systemPods(ctx, bed, s.nodes); err != nil {
		return nil, err
	}
	// Many tests create a load balancer at port 80, so each needs an address of its own. Other tests name
	// addresses for documentation in externalIPs.
	if _, err := bed.Exec(ctx, testbed.Client, "wherry", "--namespace=kube-system", "create", "configmap", "wherry",
		"--from-literal=load-balancer-addresses=10.99.200.0/24,fd00:99::200:0/120",
		"--from-literal=external-ips=203.0.113.0/24,2001:db8::/32"); err != nil {
		return nil, err
	}
	skip := s.skip
	if s.focus == "" { // tests of missing parts wait for minutes before they fail
		skip = unbuilt.skip(s.skip)
	}
	say(fmt.Sprintf("run the tests; %s has the details", s.program("log")))
	if err := s.ginkgo(ctx, bed, skip); err != nil {
		return nil, err
	}
	ran, err := readJUnit(s.junit())
	if err != nil {
		return nil, fmt.Errorf("the suite has not finished: %w; see %s", err, s.program("log"))
	}
	return evaluate(names, ran, unbuilt), nil
}

// systemPods creates a pod on each node whose name matches the patterns of three system
// pods. Without them, each test that needs all nodes waits for a minute.
func systemPods(ctx context.Context, bed *testbed.Testbed, nodes int) error {
	for n := range nodes {
		overrides := fmt.Sprintf(`{"spec": {"nodeSelector": {"kubernetes.io/hostname": "n%d"}, "tolerations": [{"operator": "Exists"}]}}`,
			n+1)
		if _, err := bed.Exec(ctx, testbed.Client, "wherry", "--namespace=kube-system", "run", "--image=registry.k8s.io/pause:3.10.1",
			"--overrides="+overrides, fmt.Sprintf("kube-proxy-fluentd-elasticsearch-node-problem-detector-%d", n+1)); err != nil {
			return err
		}
	}
	return nil
}

// ginkgo runs the suite on the client host. It is no error if tests fail.
func (s *suite) ginkgo(ctx context.Context, bed *testbed.Testbed, skip string) error {
	log, err := os.Create(s.program("log"))
	if err != nil {
		return err
	}
	defer log.Close()
	err = bed.Run(ctx, testbed.Client, testbed.Command{Stdout: log, Stderr: log, Argv: []string{
		s.program("ginkgo"), "--procs=" + strconv.Itoa(s.parallel), "--timeout=" + (limit * 9 / 10).String(),
		"-v", "--no-color", "--silence-skips",
		"--label-filter=" + s.labels, "--focus=" + s.focusOrAll(), "--skip=" + skip, s.program("e2e.test"), "--",
		"--kubeconfig=/root/.kube/config",
		"--kubectl-path=" + s.program("kubectl"), "--provider=skeleton", "--report-dir=" + s.program("report"),
		"--num-nodes=" + strconv.Itoa(s.nodes), "--disable-log-dump", "--minStartupPods=-1", "--system-pods-startup-timeout=10s",
		"--node-schedulable-timeout=20s",
	}})
	if ctx.Err() != nil {
		return fmt.Errorf("the suite has not finished: %w", ctx.Err())
	}
	if exit := (*testbed.ExitError)(nil); errors.As(err, &exit) {
		return nil
	}
	return err
}
