package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/testbed"
)

const (
	// stepLimit bounds each request and each wait of the comparison.
	stepLimit = 10 * time.Minute
	// systemConnections is the number of HTTP/2 connections that the clients share.
	systemConnections = 4
)

// system is Wherry or a peer, alone on one host of a testbed, and its client, which speaks JSON over HTTP/2.
// The methods return no errors. The first error cancels their context, with the error as the cause, and the calls that
// follow return at once.
type system struct {
	product
	bed           *testbed.Testbed
	host, address string
	images        string // the repository
	fail          func(error)
	round         int
	readings      []*reading

	// These belong to one boot.
	background sync.WaitGroup
	stops      []context.CancelFunc
	booted     time.Time
	kubeconfig string // the administrator's, on the host
	config     *rest.Config
	tls        *tls.Config
	clients    [systemConnections]*http.Transport

	mu      sync.Mutex
	seen    map[string]time.Time // when each "EVENT NAME" was first seen
	changed chan struct{}        // closed and replaced when seen grows
}

func (s *system) check(err error) {
	if err != nil {
		s.fail(err)
	}
}

// untilPowerOff returns a context for background work.
func (s *system) untilPowerOff(ctx context.Context) context.Context {
	ctx, stop := context.WithCancel(ctx)
	s.stops = append(s.stops, stop)
	return ctx
}

// boot powers the host on and starts the system.
func (s *system) boot(ctx context.Context) {
	// No real machine is back within a second. Wherry would take its newest containers for crashed, and their start times,
	// which are whole seconds, would not tell the boots apart.
	s.check(pause(ctx, time.Second))
	ctx = s.untilPowerOff(ctx)
	s.seen = map[string]time.Time{}
	s.check(s.bed.PowerOn(ctx, s.host))
	packets, err := s.bed.ListenPacket(ctx, s.host, "udp", s.address+":9999")
	s.check(err)
	if err == nil {
		context.AfterFunc(ctx, func() { packets.Close() })
		s.background.Go(func() {
			for name := make([]byte, 256); ; {
				n, _, err := packets.ReadFrom(name)
				if err != nil {
					return
				}
				s.see("Program " + string(name[:n]))
			}
		})
	}
	s.booted = time.Now()
	s.start(s, ctx)
}

// readySinceBoot is the event for await at which the pod of an app is ready, and its container has started in this boot.
// After a power cut, the API still has the former status for a while.
const readySinceBoot = "ReadySinceBoot"

// powerOff ends a boot.
func (s *system) powerOff(ctx context.Context) {
	for _, stop := range s.stops {
		stop()
	}
	s.stops = nil
	s.check(s.bed.PowerOff(context.WithoutCancel(ctx), s.host))
	s.background.Wait()
	for _, c := range s.clients {
		if c != nil {
			c.CloseIdleConnections()
		}
	}
}

func (s *system) exec(ctx context.Context, argv ...string) string {
	out, err := s.bed.Exec(ctx, s.host, argv...)
	s.check(err)
	return out
}

// shell runs a script of bash after the product's prelude. $NODE is the host's address, and $IMAGES the images' repository.
func (s *system) shell(ctx context.Context, script string) string {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	return s.exec(ctx, "bash", "-ec", fmt.Sprintf("export NODE=%s IMAGES=%s\n%s\n%s", s.address, s.images, s.prelude, script))
}

// timed returns the time that a script takes, without the time to enter the host. The script must print want.
func (s *system) timed(ctx context.Context, script, want string) time.Duration {
	out := s.shell(ctx, "began=$EPOCHREALTIME\n"+script+"\necho microseconds $((${EPOCHREALTIME/./} - ${began/./}))")
	out, number, _ := strings.Cut(out, "microseconds")
	var micros time.Duration
	if _, err := fmt.Sscan(number, &micros); err != nil || !strings.Contains(out, want) {
		s.fail(errors.Join(fmt.Errorf("%s printed %q, want %q", script, out, want), err))
	}
	return micros * time.Microsecond
}

// spawn runs a daemon until the boot ends. The daemon finds its helpers in dir.
func (s *system) spawn(ctx context.Context, dir, program string, args ...string) {
	s.background.Go(func() {
		log, err := os.Create(s.bed.LogFile(s.host, filepath.Base(program)))
		s.check(err)
		if err != nil {
			return
		}
		defer log.Close()
		err = s.bed.Run(ctx, s.host, testbed.Command{
			Argv: append([]string{program}, args...), Stdout: log, Stderr: log,
			Env: []string{"PATH=" + dir + ":/usr/sbin:/usr/bin:/sbin:/bin", "SSL_CERT_FILE=" + benchConfig + "ca.crt"},
		})
		if ctx.Err() == nil {
			said, readErr := os.ReadFile(log.Name())
			s.fail(errors.Join(fmt.Errorf("%s has ended: %s", program, said[max(0, len(said)-2000):]), err, readErr))
		}
	})
}

// startWherry starts both daemons. The first call creates the cluster.
func (s *system) startWherry(ctx context.Context, bin string) {
	const kubeconfig = "/etc/wherry/admin.kubeconfig"
	first := s.tls == nil
	if first {
		both := fmt.Sprintf("name: %s\nadvertise-address: %s\n", s.host, s.address)
		s.check(s.bed.WriteFile(s.host, "/etc/wherry/controld.yaml", []byte(both), 0o600))
		s.check(s.bed.WriteFile(s.host, "/etc/wherry/noded.yaml", []byte(both+"max-pods: 250\n"), 0o600))
		s.exec(ctx, filepath.Join(bin, testbed.Controld), "init")
	}
	s.spawn(ctx, bin, filepath.Join(bin, testbed.Controld))
	s.connect(kubeconfig)
	if first {
		s.retry(ctx, func() error { _, err := s.try(ctx, 0, "GET", "/readyz", ""); return err })
		s.shell(ctx, "wherry cluster token create --role node >/run/token; noded join $NODE:7443 --token-file /run/token")
	}
	s.spawn(ctx, bin, filepath.Join(bin, testbed.Noded))
}

// connect prepares the clients from a kubeconfig of the host.
func (s *system) connect(kubeconfig string) {
	s.kubeconfig = kubeconfig
	text, err := s.bed.ReadFile(s.host, kubeconfig)
	if err == nil {
		s.config, err = clientcmd.RESTConfigFromKubeConfig(text)
	}
	if err == nil {
		s.tls, err = rest.TLSConfigFor(s.config)
	}
	s.check(err)
	for i := range s.clients {
		s.clients[i] = &http.Transport{
			TLSClientConfig: s.tls.Clone(), ForceAttemptHTTP2: true, DisableCompression: true,
			DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
				return s.bed.Dial(ctx, s.host, network, address)
			},
		}
	}
}

// open sends a request and returns the body of a successful answer. header has names and values in turn.
func (s *system) open(ctx context.Context, client int, method, path, body string, header ...string) (io.ReadCloser, error) {
	r, err := http.NewRequestWithContext(ctx, method, "https://"+s.address+":6443"+path, strings.NewReader(body))
	if err != nil || ctx.Err() != nil { // the clients may be missing after a failure
		return nil, errors.Join(err, ctx.Err())
	}
	r.Header.Set("Content-Type", "application/json")
	for ; len(header) > 1; header = header[2:] {
		r.Header.Set(header[0], header[1])
	}
	answer, err := s.clients[client%systemConnections].RoundTrip(r)
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", method, path, err)
	}
	if answer.StatusCode >= http.StatusMultipleChoices {
		defer answer.Body.Close()
		said, err := io.ReadAll(io.LimitReader(answer.Body, 1000))
		return nil, errors.Join(fmt.Errorf("%s %s: %s: %s", method, path, answer.Status, said), err)
	}
	return answer.Body, nil
}

// try makes a request, and returns the length of the answer.
func (s *system) try(ctx context.Context, client int, method, path, body string, header ...string) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	answer, err := s.open(ctx, client, method, path, body, header...)
	if err != nil {
		return 0, err
	}
	defer answer.Close()
	return io.Copy(io.Discard, answer)
}

func (s *system) do(ctx context.Context, method, path, body string, header ...string) {
	_, err := s.try(ctx, 0, method, path, body, header...)
	s.check(err)
}

// retry calls f until it succeeds.
func (s *system) retry(ctx context.Context, f func() error) {
	for began := time.Now(); ; {
		err := f()
		if err == nil || time.Since(began) > stepLimit || !wake.Sleep(ctx, 10*time.Millisecond+time.Since(began)/100) {
			s.check(err)
			return
		}
	}
}

// watched has the fields of pods, Jobs and Deployments that show their progress.
type watched struct {
	Metadata struct {
		Name, ResourceVersion string
		Labels                struct{ App string }
	}
	Spec   struct{ Replicas int }
	Status struct {
		Phase      string
		Conditions []struct{ Type, Status string }

		ContainerStatuses []struct {
			Ready bool
			State struct{ Running struct{ StartedAt time.Time } }
		}

		ObservedGeneration, Replicas, UpdatedReplicas, AvailableReplicas int
	}
}

// watch follows a collection until the boot ends. Each type of event, phase and true condition becomes an event for await.
func (s *system) watch(ctx context.Context, path string) {
	ctx = s.untilPowerOff(ctx)
	from := path + "?watch=1&timeoutSeconds=604800&resourceVersion="
	body, err := s.open(ctx, 1, "GET", from+"0", "")
	s.background.Go(func() {
		for err == nil { // Kubernetes ends a watch that has fallen behind
			var version string
			if version, err = s.readEvents(body); err == nil {
				body, err = s.open(ctx, 1, "GET", from+version, "")
			}
		}
		if ctx.Err() == nil {
			s.fail(fmt.Errorf("watch %s: %w", path, err))
		}
	})
}

// readEvents reads and closes the body of a watch, and returns the resource version of its last event. A watch that ends without
// an event, or with an event of the type ERROR, is an error.
func (s *system) readEvents(body io.ReadCloser) (version string, err error) {
	defer body.Close()
	for in := json.NewDecoder(body); ; {
		var e struct {
			Type   string
			Object watched
		}
		err := in.Decode(&e)
		if errors.Is(err, io.EOF) && version != "" {
			return version, nil
		}
		if err != nil {
			return "", err
		}
		version = e.Object.Metadata.ResourceVersion
		s.seeObject(e.Type, e.Object)
	}
}

func (s *system) seeObject(eventType string, o watched) {
	name := " " + o.Metadata.Name
	st := o.Status
	want := o.Spec.Replicas
	s.see(eventType + name)
	s.see(st.Phase + name)
	for _, c := range st.Conditions {
		if c.Status == "True" {
			s.see(c.Type + name)
		}
	}
	for _, c := range st.ContainerStatuses {
		if c.Ready && !c.State.Running.StartedAt.Before(s.booted.Truncate(time.Second)) {
			s.see(readySinceBoot + " " + o.Metadata.Labels.App)
		}
	}
	if want > 0 && st.Replicas == want && st.UpdatedReplicas == want && st.AvailableReplicas == want {
		s.see(fmt.Sprint("Rolled", st.ObservedGeneration, name))
	}
}

func (s *system) see(event string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.seen[event].IsZero() {
		s.seen[event] = time.Now()
		close(s.changed)
		s.changed = make(chan struct{})
	}
}

// await returns the time at which an event has happened to all of the named objects.
func (s *system) await(ctx context.Context, event string, names ...string) (last time.Time) {
	within, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	for len(names) > 0 {
		s.mu.Lock()
		at := s.seen[event+" "+names[0]]
		changed := s.changed
		s.mu.Unlock()
		if at.After(last) {
			last = at
		}
		if !at.IsZero() {
			names = names[1:]
		} else if !wake.Wait(within, changed, nil) {
			s.fail(fmt.Errorf("no event %s for %s within %v", event, names[0], stepLimit))
			break
		}
	}
	return last
}

// processorShare waits for length, and returns the share of a processor that the host has used meanwhile.
func (s *system) processorShare(ctx context.Context, length time.Duration) float64 {
	before := s.cpuTime()
	s.check(pause(ctx, length))
	return (s.cpuTime() - before).Seconds() / length.Seconds()
}

// cpuTime returns the processor time of everything on the host.
func (s *system) cpuTime() time.Duration {
	file := "cpuacct/cpuacct.usage"
	format := "%d"
	unit := time.Nanosecond
	if cgroups() == "v2" {
		file = "cpu.stat"
		format = "usage_usec %d"
		unit = time.Microsecond
	}
	text, err := s.bed.ReadFile(s.host, "/sys/fs/cgroup/"+file)
	s.check(err)
	var n int64
	_, err = fmt.Sscanf(string(text), format, &n)
	s.check(err)
	return time.Duration(n) * unit
}

// memory returns the PSS in bytes of all processes of the host, except its init and the pods' own programs.
func (s *system) memory(ctx context.Context) (sum int64) {
	out := s.exec(ctx, "sh", "-c", `for p in /proc/[0-9]*; do
		case $p:$(tr '\0' ' ' <$p/cmdline) in /proc/1:* | /proc/$$:* | *':/serve ') ;; *) grep ^Pss: $p/smaps_rollup ;; esac
	done; true`) // a process may end meanwhile
	for line := range strings.Lines(out) {
		var kib int64
		_, err := fmt.Sscanf(line, "Pss: %d", &kib)
		s.check(err)
		sum += kib << 10
	}
	return sum
}
