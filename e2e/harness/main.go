// Package harness has what the end-to-end tests share: the cluster of a package (Shared), clusters of single tests (Cluster),
// and commands and waits on both. The tests use only the built programs; CONTRIBUTING.md says which package a test belongs to.
//
// Functions such as Wherry, Apply and Namespace act on Shared, and need Main. The methods of Cluster act on its own testbed.
package harness

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// The surroundings of the shared cluster.
const (
	HelloImage   = "example.test/hello:1"   // on every node; see e2e/images/hello
	BusyboxImage = "example.test/busybox:1" // on every node
	RegistryHost = "client:5000"            // serves the images pushed to Shared.Registry
	Upstream     = "10.98.0.2:5353"         // the nodes' upstream resolver, which tests run on the client host
	NodeGrace    = 10 * time.Second         // after which an unresponsive node is NotReady
)

// memberConfig is the controlds' configuration. On a very busy machine, heartbeats of the
// leader can be late by more than the default of 450 ms, and each election may take away
// the response of a write.
const memberConfig = "heartbeat-timeout: 3s\nelection-timeout: 3s\n"

// nodeConfig allows the nodes to pull from the registry on the client host.
const nodeConfig = "registries:\n  " + RegistryHost + ":\n    plain-http: true\n"

// The hosts of the shared cluster.
var (
	Members = []string{"c1", "c2", "c3"}
	Nodes   = []string{"n1", "n2"}
)

// Shared is the cluster of three members and two nodes that the tests of a package share. Main sets it.
var Shared struct {
	*testbed.Testbed
	// Registry serves images to the nodes at RegistryHost.
	Registry *testimage.Registry
	// Providers is the path of the members' authentication-config.
	Providers string
}

// Hello is the image of e2e/images/hello. Main and MainWithoutCluster set it.
var Hello *testimage.Image

// runDir contains the testbeds of this process.
var runDir string

// creating is held for reading while a testbed is created. After a signal it is locked for good, because the tests go on
// and would create testbeds that the cleanup has not listed.
var creating sync.RWMutex

// up creates a testbed.
func up(ctx context.Context, o testbed.Options) (*testbed.Testbed, error) {
	creating.RLock()
	defer creating.RUnlock()
	return testbed.Up(ctx, o)
}

// Main runs the tests of a package with the cluster Shared, and returns the exit code for TestMain.
func Main(m *testing.M) int {
	return run(func(ctx context.Context) (int, error) { return runWithCluster(ctx, m) })
}

// MainWithoutCluster is Main for a package in which each test creates its own cluster.
func MainWithoutCluster(m *testing.M) int {
	return run(func(context.Context) (int, error) { return m.Run(), nil })
}

func run(tests func(context.Context) (int, error)) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	code, err := runUntilSignal(ctx, tests)
	if err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
		return 1
	}
	return code
}

// runUntilSignal runs the tests, and removes their testbeds afterwards. Package testing cannot stop its tests, so when ctx ends
// it abandons them to the exit of the process.
func runUntilSignal(ctx context.Context, tests func(context.Context) (int, error)) (code int, err error) {
	if err := prepare(ctx); err != nil {
		return 1, err
	}
	defer func() { err = errors.Join(err, removeRunDir(context.WithoutCancel(ctx), runDir)) }()
	type outcome struct {
		code int
		err  error
	}
	done := make(chan outcome, 1)
	go func() {
		code, err := tests(ctx)
		done <- outcome{code, err}
	}()
	select {
	case o := <-done:
		return o.code, o.err
	case <-ctx.Done():
		creating.Lock()
		return 1, errors.New("interrupted")
	}
}

// prepare checks the inputs, and sets Hello and runDir.
func prepare(ctx context.Context) (err error) {
	if os.Getenv("WHERRY_BIN") == "" {
		return errors.New("$WHERRY_BIN must name the directory of the built programs; `make test-e2e` builds them and sets it")
	}
	if os.Geteuid() != 0 {
		return errors.New("the hosts of these tests are made of namespaces: run them as root")
	}
	// Parallel tests mostly wait for work in the hosts, so run more of them than there are processors.
	parallel := min(2*runtime.NumCPU(), 6)
	// The suite cgroup2 sets this in its guest, where three members would take half of the emulated processor.
	if os.Getenv("WHERRY_ONE_CORE") != "" {
		parallel = 1
		Members = Members[:1]
	}
	flag.Parse()
	if err := flag.Set("test.parallel", strconv.Itoa(parallel)); err != nil {
		return err
	}
	if Hello, err = testimage.Hello(); err != nil {
		return err
	}
	runDir, err = createRunDir(ctx)
	return err
}

func runWithCluster(ctx context.Context, m *testing.M) (code int, err error) {
	Shared.Providers = filepath.Join(runDir, "authentication.yaml")
	if err := os.WriteFile(Shared.Providers, []byte(NoProviders), 0o600); err != nil {
		return 1, err
	}
	begun := time.Now()
	bed, err := up(ctx, testbed.Options{
		Name: "e2e", Dir: runDir, Bin: os.Getenv("WHERRY_BIN"), Members: len(Members), Nodes: len(Nodes), ReadyTimeout: Patience,
		MemberConfig: memberConfig + "authentication-config: " + Shared.Providers + "\n",
		NodeConfig:   nodeConfig + "dns-upstream: [" + Upstream + "]\n",
		Progress:     func(step string) { fmt.Printf("%6.2fs  %s\n", time.Since(begun).Seconds(), step) },
	})
	defer func() {
		if bed != nil && code != 0 {
			err = errors.Join(err, keepLogs(bed))
		}
	}()
	if err != nil {
		return 1, err
	}
	Shared.Testbed = bed.WithProgress(func(string) {})
	if out, err := On(ctx, testbed.Client, "", "wherry", "create", "configmap", "wherry", "--namespace=kube-system",
		"--from-literal=ingress=false", // or a test's Ingress would take port 80 from the load balancers of other tests
		fmt.Sprintf("--from-literal=node-monitor-grace-period=%v", NodeGrace)); err != nil {
		return 1, fmt.Errorf("%w %s", err, out)
	}
	if err := loadImages(ctx); err != nil {
		return 1, err
	}
	Shared.Registry = testimage.NewRegistry()
	closeRegistry, err := ServeRegistry(ctx, Shared.Testbed, Shared.Registry)
	if err != nil {
		return 1, err
	}
	defer closeRegistry()
	return m.Run(), nil
}

// removeRunDir removes the testbeds of a run, and then its directory.
func removeRunDir(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	names, err := testbed.Names(dir)
	for _, name := range names {
		err = errors.Join(err, testbed.Down(ctx, dir, name))
	}
	if err != nil {
		return err // a testbed may still have mounts
	}
	return os.RemoveAll(dir)
}

// createRunDir creates this run's directory. It first removes the remains of killed runs;
// go test kills a run when its time limit expires.
func createRunDir(ctx context.Context) (string, error) {
	base := filepath.Join(os.TempDir(), "wherry-e2e-of-")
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
		if err := removeRunDir(ctx, dir); err != nil {
			return "", err
		}
	}
	dir := base + strconv.Itoa(os.Getpid())
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", err
	}
	// testbed.Down removes an empty directory together with its last testbed, while another test may be creating the next.
	return dir, os.WriteFile(filepath.Join(dir, "in-use"), nil, 0o600)
}

// loadImages loads the test images on every node.
func loadImages(ctx context.Context) error {
	busybox, err := testimage.Busybox()
	if err != nil {
		return err
	}
	file := filepath.Join(runDir, "images.tar")
	err = testimage.WriteFile(file, testimage.WriteOCI, map[string]*testimage.Image{HelloImage: Hello, BusyboxImage: busybox})
	if err != nil {
		return err
	}
	return errors.Join(Shared.Load(ctx, file), os.Remove(file))
}

// ServeRegistry serves an image registry on a testbed's client host, which the nodes can reach.
func ServeRegistry(ctx context.Context, bed *testbed.Testbed, r *testimage.Registry) (stop func(), err error) {
	_, port, err := net.SplitHostPort(RegistryHost)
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

// NoProviders is an authentication-config without identity providers.
const NoProviders = "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\n"
