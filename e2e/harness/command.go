package harness

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit"
)

// Wherry runs a wherry command on the client host and returns its output. The command
// must succeed.
func Wherry(t testing.TB, args ...string) string {
	t.Helper()
	out, err := TryWherry(t, "", args...)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return out
}

// TryWherry is like Wherry, with standard input, for commands that may fail: the error
// is then a *testbed.ExitError.
func TryWherry(t testing.TB, stdin string, args ...string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*Patience)
	defer cancel()
	return On(ctx, testbed.Client, stdin, append([]string{"wherry"}, args...)...)
}

// On runs a command with standard input on a host.
func On(ctx context.Context, host, stdin string, argv ...string) (string, error) {
	var out, errs strings.Builder
	err := Shared.Run(ctx, host, testbed.Command{Argv: argv, Stdin: strings.NewReader(stdin), Stdout: &out, Stderr: &errs})
	if exit := (*testbed.ExitError)(nil); errors.As(err, &exit) {
		exit.Stderr = errs.String()
	}
	return out.String(), err
}

// Refused runs a command that must fail and print all the given texts.
func Refused(t testing.TB, stdin string, args []string, says ...string) {
	t.Helper()
	out, err := TryWherry(t, stdin, args...)
	CheckRefused(t, out, err, says...)
}

// CheckRefused is Refused for a command that has run already.
func CheckRefused(t testing.TB, out string, err error, says ...string) {
	t.Helper()
	exit := (*testbed.ExitError)(nil)
	if !errors.As(err, &exit) {
		t.Errorf("the command succeeded: %v\n%s", err, out)
		return
	}
	for _, s := range says {
		if !strings.Contains(exit.Stderr, s) {
			t.Errorf("%s said\n%s\nwithout %q", strings.Join(exit.Argv, " "), exit.Stderr, s)
		}
	}
}

const (
	// Patience is the time limit for most conditions. It allows for a busy machine and
	// for a leader election.
	Patience = 5 * time.Minute
	// Attempt is the time limit for one request of several, so that a connection to a
	// host that is gone does not use up Patience.
	Attempt = time.Minute
)

// Eventually waits for a condition.
func Eventually(t testing.TB, ok func() error) {
	t.Helper()
	EventuallyWithin(t, Patience, ok)
}

// EventuallyWithin is Eventually with another time limit.
func EventuallyWithin(t testing.TB, limit time.Duration, ok func() error) {
	t.Helper()
	testkit.Eventually(t, limit, paced(t, ok))
}

// paced adds a pause before each repetition of an attempt. Many attempts start a program, and without a pause each waiting test
// would occupy a processor. The pause grows with the cost of an attempt and with the time waited, up to a second.
func paced(t testing.TB, try func() error) func() error {
	first := time.Now()
	var pause time.Duration
	return func() error {
		wake.Sleep(t.Context(), pause)
		begun := time.Now()
		err := try()
		pause = min(4*time.Since(begun), time.Since(first)/2, time.Second)
		return err
	}
}

// Says waits until a command succeeds and prints the text, for effects of controllers
// and nodes that appear after the command that caused them has returned.
func Says(t testing.TB, want string, args ...string) (out string) {
	t.Helper()
	Eventually(t, func() (err error) {
		if out, err = TryWherry(t, "", args...); err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("the output is\n%s\nwithout %q", out, want)
		}
		return err
	})
	return out
}

// Outage reports whether a request of client-go got no response, or a response that the cluster is unavailable
// for now. That is how a leader election or the loss of a member shows.
func Outage(err error) bool {
	if response := apierrors.APIStatus(nil); !errors.As(err, &response) {
		return true
	}
	return apierrors.IsServiceUnavailable(err) || apierrors.IsTimeout(err) || apierrors.IsServerTimeout(err)
}

// Mentions returns a function that reports whether the error of a command contains the text.
func Mentions(text string) func(error) bool {
	return func(err error) bool { return strings.Contains(err.Error(), text) }
}

// Created creates an object with the method Create of a client. It repeats the request only during an outage,
// which may take away the response of an attempt that has created the object.
func Created[T any](t testing.TB, create func(context.Context, T, metav1.CreateOptions) (T, error), obj T) {
	t.Helper()
	testkit.Retry(t, Patience, Outage, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), Attempt)
		defer cancel()
		_, err := create(ctx, obj, metav1.CreateOptions{})
		if apierrors.IsAlreadyExists(err) {
			return nil
		}
		return err
	})
}

// CleanUp deletes objects after a test. It repeats the command until it succeeds, since
// the test may have killed the member that responds.
func CleanUp(t testing.TB, stdin string, deletion ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*Patience)
	defer cancel()
	for {
		out, err := On(ctx, testbed.Client, stdin,
			append([]string{"wherry"}, append(deletion, "--ignore-not-found", "--timeout=100s")...)...)
		if err == nil {
			return
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			t.Errorf("%v\n%s", err, out)
			return
		}
	}
}

// Background is a wherry command that runs on the client host until
// the test ends. Its output so far can be read at any time.
type Background struct {
	stop func() error
	Out  LockedBuffer
}

// Start runs a wherry command in the background.
func Start(t testing.TB, args ...string) *Background {
	t.Helper()
	return StartProgram(t, append([]string{"wherry"}, args...)...)
}

// StartProgram is like Start, for any program.
func StartProgram(t testing.TB, argv ...string) *Background {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	b, done := &Background{}, make(chan error, 1)
	go func() {
		done <- Shared.Run(ctx, testbed.Client, testbed.Command{Argv: argv, Stdout: &b.Out, Stderr: &b.Out})
	}()
	b.stop = sync.OnceValue(func() error { cancel(); return <-done })
	t.Cleanup(func() { _ = b.stop() })
	return b
}

// Prints waits until the command has printed the text.
func (b *Background) Prints(t testing.TB, want string) {
	t.Helper()
	Eventually(t, func() error {
		if got := b.Out.String(); !strings.Contains(got, want) {
			return errors.New("the output is\n" + got + "\nwithout " + want)
		}
		return nil
	})
}

// LockedBuffer collects the output of a running command. It is safe for concurrent use.
type LockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

// Write implements io.Writer.
func (l *LockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

// String returns the output so far.
func (l *LockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// Apply applies manifests in the namespace.
func Apply(t testing.TB, namespace, manifests string) {
	t.Helper()
	if out, err := TryWherry(t, manifests, "-n", namespace, "apply", "-f", "-"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

var notInNames = regexp.MustCompile(`[^a-z0-9]+`)

// Namespace creates a namespace for the test and deletes it afterwards. If the test has
// failed, it first prints the objects in the namespace.
func Namespace(t testing.TB) string {
	t.Helper()
	name := strings.Trim(notInNames.ReplaceAllString(strings.ToLower(t.Name()), "-"), "-")
	Created(t, Kube(t, "").CoreV1().Namespaces().Create, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}})
	// Wait for the objects that controllers create in every namespace, so that they do
	// not interfere with the test's.
	Eventually(t, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), Attempt)
		defer cancel()
		if out, err := On(ctx, testbed.Client, "", "wherry", "-n", name, "get", "serviceaccount/default",
			"configmap/kube-root-ca.crt"); err != nil {
			return fmt.Errorf("%w %s", err, out)
		}
		return nil
	})
	t.Cleanup(func() {
		if t.Failed() {
			ctx, cancel := context.WithTimeout(context.Background(), Attempt)
			defer cancel()
			out, err := Shared.Exec(ctx, testbed.Client, "wherry", "-n", name, "get",
				"pods,deployments,replicasets,services,endpointslices,events",
				"-o", "wide")
			t.Logf("namespace %s: %v\n%s", name, err, out)
		}
		CleanUp(t, "", "delete", "namespace", name)
	})
	return name
}

// Kube returns a Kubernetes client that connects from the client host to one member,
// or to the name that all members share.
func Kube(t testing.TB, member string) *kubernetes.Clientset {
	return KubeFrom(t, testbed.Client, member)
}

// KubeFrom is like Kube, but connects from another host.
func KubeFrom(t testing.TB, host, member string) *kubernetes.Clientset {
	t.Helper()
	config, err := Shared.RESTConfig(host, member)
	if err != nil {
		t.Fatal(err)
	}
	k, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// MemberStatus is a line of `wherry cluster members`.
type MemberStatus struct {
	Name                     string
	Leader, Voter, Reachable bool
}

// ListMembers returns the members of the shared cluster.
func ListMembers(ctx context.Context) ([]MemberStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, Attempt)
	defer cancel()
	out, err := On(ctx, testbed.Client, "", "wherry", "cluster", "members", "-o", "json")
	var m struct{ Members []MemberStatus }
	if err == nil {
		err = json.Unmarshal([]byte(out), &m)
	}
	return m.Members, err
}

// Leader returns the name of the leader.
func Leader(t testing.TB) (name string) {
	t.Helper()
	Eventually(t, func() error {
		all, err := ListMembers(t.Context())
		for _, m := range all {
			if m.Leader && m.Name != "" {
				name = m.Name
				return nil
			}
		}
		return errors.Join(err, errors.New("there is no leader"))
	})
	return name
}

// Replaced waits until the member was is no longer listed as leader. The members learn of
// their new leader one after the other.
func Replaced(t testing.TB, was string) {
	t.Helper()
	Eventually(t, func() error {
		if now := Leader(t); now == was {
			return fmt.Errorf("%s was killed but is still listed as leader", now)
		}
		return nil
	})
}

// Follower returns the name of a member that is not the leader.
func Follower(t testing.TB) string {
	t.Helper()
	l := Leader(t)
	for _, c := range Members {
		if c != l {
			return c
		}
	}
	return ""
}
