package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

const (
	limit   = time.Hour // for one testbed
	project = "https://github.com/wherry-project/wherry"
	// The load balancer assigns addresses from the low end of the pool, so the usable address stays free.
	pool, usableAddress, unusableAddress = "10.99.200.0/24", "10.99.200.250", "203.0.113.1"
)

// suite has the inputs of a run.
type suite struct {
	bin, dir, module string
	version, pattern string
	keep             bool
	args             []string
}

func (s *suite) images() string { return filepath.Join(s.dir, "images.tar") }

// writeImages builds the images that the suite's manifests name, since a testbed cannot reach a registry.
func (s *suite) writeImages() error {
	program, err := os.ReadFile(filepath.Join(s.dir, "echo-basic"))
	if err != nil {
		return err
	}
	echo, err := testimage.Build(testimage.Spec{
		Layers:     []testimage.Layer{{{Name: "echo-basic", Body: program, Mode: 0o755}}},
		Entrypoint: []string{"/echo-basic"},
		User:       "65532:65532",
		Plain:      true,
	})
	if err != nil {
		return err
	}
	// Only the tests of UDPRoute talk to CoreDNS, but the suite waits for its pod.
	spec, err := testimage.BusyboxSpec()
	if err != nil {
		return err
	}
	spec.Entrypoint = []string{"sh", "-c", "exec sleep 86400", "sh"}
	idle, err := testimage.Build(spec)
	if err != nil {
		return err
	}
	images := map[string]*testimage.Image{"registry.k8s.io/coredns/coredns:v1.12.2": idle}
	for _, tag := range []string{"v1.5.1", "v1.6.0-dev.2", "v1.6.0-dev.3"} {
		images["registry.k8s.io/gateway-api/echo-basic:"+tag] = echo
	}
	if err := os.RemoveAll(s.images()); err != nil {
		return err
	}
	return testimage.WriteFile(s.images(), testimage.WriteOCI, images)
}

// run runs the tests on a new testbed, and judges the results.
func (s *suite) run(ctx context.Context, c channel) (err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	begun := time.Now()
	say := func(step string) { fmt.Printf("%8.1fs  %s: %s\n", time.Since(begun).Seconds(), c.name, step) }
	out := filepath.Join(s.dir, c.name)
	if err := errors.Join(os.RemoveAll(out), os.Mkdir(out, 0o755)); err != nil {
		return err
	}
	name := c.bedPrefix() + strconv.Itoa(os.Getpid())
	defer func() {
		if s.keep {
			say("the testbed " + name + " remains until the next run")
			return
		}
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Minute)
		defer cancel()
		err = errors.Join(err, testbed.Down(end, "", name))
	}()
	say("make a testbed")
	bed, err := testbed.Up(ctx, testbed.Options{Name: name, Bin: s.bin, Members: 1, Nodes: 2})
	if err != nil {
		return err
	}
	if err := s.prepare(ctx, bed, c); err != nil {
		return err
	}
	say("run the tests; " + out + " gets the logs")
	ended := errors.Join(s.test(ctx, bed, c, out), saveLogs(ctx, bed, out))
	log, err := os.ReadFile(filepath.Join(out, "log"))
	if err != nil {
		return errors.Join(ended, err)
	}
	passed, failed := results(string(log))
	say(fmt.Sprintf("%d tests passed, and %d failed %s", len(passed), len(failed), strings.Join(failed, " ")))
	switch {
	case ended != nil:
		return ended
	case len(passed) == 0:
		return fmt.Errorf("no test that applies to these definitions matches RUN=%q", s.pattern)
	case s.pattern != "":
		return nil
	}
	report, err := os.ReadFile(filepath.Join(out, "report.yaml"))
	if err != nil {
		return err
	}
	if err := c.check(report); err != nil {
		return err
	}
	say("write " + c.page)
	return os.WriteFile(c.page, report, 0o644)
}

// prepare loads the images and installs the definitions. It returns when the GatewayClass lists its features.
func (s *suite) prepare(ctx context.Context, bed *testbed.Testbed, c channel) error {
	if err := bed.Load(ctx, s.images()); err != nil {
		return err
	}
	install := []string{"ingress", "install-gateway-api"}
	if c.name != "standard" {
		files, err := filepath.Glob(filepath.Join(s.module, "config", "crd", c.name, "gateway.*.yaml"))
		if err != nil {
			return err
		}
		install = []string{"apply", "--server-side", "--filename=" + strings.Join(files, ",")}
	}
	for _, args := range [][]string{
		{"--namespace=kube-system", "create", "configmap", "wherry", "--from-literal=load-balancer-addresses=" + pool},
		install,
		{"wait", "--timeout=5m", "--for=condition=Established", "customresourcedefinitions", "--all"},
		{"wait", "--timeout=5m", "--for=create", "gatewayclass/wherry"},
		{"wait", "--timeout=5m", "--for=condition=Accepted", "gatewayclass/wherry"},
	} {
		if _, err := bed.Exec(ctx, testbed.Client, append([]string{"wherry"}, args...)...); err != nil {
			return err
		}
	}
	return nil
}

// test runs the suite on the client host.
func (s *suite) test(ctx context.Context, bed *testbed.Testbed, c channel, out string) error {
	log, err := os.Create(filepath.Join(out, "log"))
	if err != nil {
		return err
	}
	argv := []string{
		filepath.Join(s.dir, "conformance.test"), "-test.v", "-test.parallel=8", "-test.timeout=" + (limit * 9 / 10).String(),
		"-test.run=TestConformance/(" + s.pattern + ")", "-gateway-class=wherry", "-cleanup-base-resources=false",
		"-conformance-profiles=" + strings.Join(slices.Sorted(maps.Keys(c.tests)), ","),
		"-usable-address=" + usableAddress, "-unusable-address=" + unusableAddress,
		"-report-output=" + filepath.Join(out, "report.yaml"), "-organization=wherry-project", "-project=wherry",
		"-url=" + project, "-contact=" + project + "/issues", "-version=" + s.version,
	}
	err = bed.Run(ctx, testbed.Client, testbed.Command{
		Argv: append(argv, s.args...), Env: []string{"KUBECONFIG=/root/.kube/config"}, Stdout: log, Stderr: log,
	})
	if exit, ok := errors.AsType[*testbed.ExitError](err); ok {
		err = fmt.Errorf("the suite ended with code %d; see %s", exit.Code, log.Name())
	}
	return errors.Join(err, log.Close())
}

// saveLogs copies the logs of the daemons and of ingressd.
func saveLogs(ctx context.Context, bed *testbed.Testbed, out string) error {
	machines, err := bed.Machines()
	if err != nil {
		return err
	}
	for _, m := range machines {
		if daemon := m.Role.Daemon(); daemon != "" {
			log, readErr := os.ReadFile(bed.LogFile(m.Name, daemon))
			err = errors.Join(err, readErr, os.WriteFile(filepath.Join(out, m.Name+".log"), log, 0o644))
		}
	}
	log, readErr := bed.Exec(ctx, testbed.Client, "wherry", "--namespace=wherry-ingress", "logs", "--prefix", "--tail=-1",
		"--selector=app.kubernetes.io/name=ingressd")
	return errors.Join(err, readErr, os.WriteFile(filepath.Join(out, "ingressd.log"), []byte(log), 0o644))
}
