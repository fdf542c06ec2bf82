// Package e2e tests the built programs. Most tests share one testbed. The name of a
// file begins with its subject; the harness files have the code that all subjects use.
package e2e

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

const (
	helloImage   = "example.test/hello:1"   // on every node; see e2e/images/hello
	busyboxImage = "example.test/busybox:1" // on every node
	registryHost = "client:5000"            // serves the images pushed to suite.registry
	upstream     = "10.98.0.2:5353"         // the nodes' upstream resolver, which tests run on the client host
	nodeGrace    = 10 * time.Second         // after which an unresponsive node is NotReady
)

// memberConfig is the controlds' configuration. On a very busy machine, heartbeats of the
// leader can be late by more than the default of 450 ms, and each election may take away
// the response of a write.
const memberConfig = "heartbeat-timeout: 3s\nelection-timeout: 3s\n"

// nodeConfig allows the nodes to pull from the registry on the client host.
const nodeConfig = "registries:\n  " + registryHost + ":\n    plain-http: true\n"

var members, nodes = []string{"c1", "c2", "c3"}, []string{"n1", "n2"}

// suite holds what all tests share: one cluster of three members and two nodes.
var suite struct {
	*testbed.Testbed
	registry *testimage.Registry
	hello    *testimage.Image
	// providers is the members' authentication-config.
	providers string
}

func TestMain(m *testing.M) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// Parallel tests mostly wait for work in the hosts, so run more of them than there
	// are processors.
	flag.Parse()
	if err := flag.Set("test.parallel", "6"); err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
		os.Exit(1)
	}
	code, err := runSuite(ctx, m)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
		code = 1
	}
	os.Exit(code)
}

func runSuite(ctx context.Context, m *testing.M) (code int, err error) {
	bin := os.Getenv("WHERRY_BIN")
	if bin == "" {
		return 1, errors.New("$WHERRY_BIN must name the directory of the built programs; `make test-e2e` builds them and sets it")
	}
	if os.Geteuid() != 0 {
		return 1, errors.New("the hosts of these tests are made of namespaces: run them as root")
	}
	dir, err := suiteDir(ctx)
	if err != nil {
		return 1, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	suite.providers = filepath.Join(dir, "authentication.yaml")
	if err := os.WriteFile(suite.providers, []byte(noProviders), 0o600); err != nil {
		return 1, err
	}
	begun := time.Now()
	bed, err := testbed.Up(ctx, testbed.Options{
		Name: "e2e", Dir: dir, Bin: bin, Members: 3, Nodes: 2, ReadyTimeout: patience,
		MemberConfig: memberConfig + "authentication-config: " + suite.providers + "\n",
		NodeConfig:   nodeConfig + "dns-upstream: [" + upstream + "]\n",
		Progress:     func(step string) { fmt.Printf("%6.2fs  %s\n", time.Since(begun).Seconds(), step) },
	})
	defer func() {
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
		defer cancel()
		if bed != nil && code != 0 {
			err = errors.Join(err, keepLogs(bed))
		}
		err = errors.Join(err, testbed.Down(end, dir, "e2e"))
	}()
	if err != nil {
		return 1, err
	}
	suite.Testbed = bed.WithProgress(func(string) {})
	if out, err := on(ctx, testbed.Client, "", "wherry", "create", "configmap", "wherry", "--namespace=kube-system",
		"--from-literal=ingress=false", // or a test's Ingress would take port 80 from the load balancers of other tests
		fmt.Sprintf("--from-literal=node-monitor-grace-period=%v", nodeGrace)); err != nil {
		return 1, fmt.Errorf("%w %s", err, out)
	}
	if err := loadImages(ctx, dir); err != nil {
		return 1, err
	}
	suite.registry = testimage.NewRegistry()
	closeRegistry, err := serveRegistry(ctx, suite.Testbed, suite.registry)
	if err != nil {
		return 1, err
	}
	defer closeRegistry()
	return m.Run(), nil
}

// suiteDir creates this run's directory. It first removes the remains of killed runs;
// go test kills a run when its time limit expires.
func suiteDir(ctx context.Context) (string, error) {
	base := filepath.Join(cmp.Or(os.Getenv("WHERRY_E2E_DIR"), os.TempDir()), "wherry-e2e-of-")
	old, err := filepath.Glob(base + "*")
	if err != nil {
		return "", err
	}
	for _, dir := range old {
		pid, err := strconv.Atoi(strings.TrimPrefix(dir, base))
		if err != nil {
			continue // not the directory of a test run
		}
		if _, err := os.Stat(fmt.Sprintf("/proc/%d", pid)); err == nil {
			continue // still running, or the process ID has been reused
		}
		fmt.Println("e2e: removing the remains of a killed run in", dir)
		if err := errors.Join(testbed.Down(ctx, dir, "e2e"), os.RemoveAll(dir)); err != nil {
			return "", err
		}
	}
	dir := base + strconv.Itoa(os.Getpid())
	return dir, os.Mkdir(dir, 0o700)
}

// loadImages loads the test images on every node.
func loadImages(ctx context.Context, dir string) error {
	hello, err := testimage.Hello(ctx)
	if err != nil {
		return err
	}
	suite.hello = hello
	busybox, err := testimage.Busybox()
	if err != nil {
		return err
	}
	file := filepath.Join(dir, "images.tar")
	err = testimage.WriteFile(file, testimage.WriteOCI, map[string]*testimage.Image{helloImage: hello, busyboxImage: busybox})
	if err != nil {
		return err
	}
	return errors.Join(suite.Load(ctx, file), os.Remove(file))
}

// serveRegistry serves an image registry on a testbed's client host, which the nodes can reach.
func serveRegistry(ctx context.Context, bed *testbed.Testbed, r *testimage.Registry) (stop func(), err error) {
	_, port, err := net.SplitHostPort(registryHost)
	if err != nil {
		return nil, err
	}
	l, err := bed.Listen(ctx, testbed.Client, "tcp", ":"+port)
	if err != nil {
		return nil, err
	}
	srv := &http.Server{Handler: r, ReadHeaderTimeout: 10 * time.Second}
	done := make(chan struct{})
	go func() { defer close(done); _ = srv.Serve(l) }()
	return func() { srv.Close(); <-done }, nil
}

// keepLogs copies the daemons' logs to $WHERRY_E2E_LOGS, or prints their last lines.
func keepLogs(bed *testbed.Testbed) error {
	machines, err := bed.Machines()
	if err != nil {
		return err
	}
	keep := os.Getenv("WHERRY_E2E_LOGS")
	for _, m := range machines {
		daemon := m.Role.Daemon()
		b, readErr := os.ReadFile(bed.LogFile(m.Name, daemon))
		switch {
		case daemon == "" || readErr != nil:
		case keep == "":
			lines := strings.Split(strings.TrimSpace(string(b)), "\n")
			fmt.Printf("--- the end of %s's log on %s of testbed %s (for the full logs, set $WHERRY_E2E_LOGS to a folder)\n%s\n",
				daemon, m.Name, bed.Name(), strings.Join(lines[max(0, len(lines)-20):], "\n"))
		default:
			err = errors.Join(err, os.MkdirAll(keep, 0o755),
				os.WriteFile(filepath.Join(keep, bed.Name()+"-"+m.Name+"-"+daemon+".log"), b, 0o644))
		}
	}
	return err
}
