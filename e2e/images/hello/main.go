// Hello is the program in the test images: a web server whose page names the pod that
// serves it, a client that fetches pages by name, and small tools for testing pods. It
// is static, needs only /etc/resolv.conf and /etc/hosts, and exits immediately on
// SIGTERM, even as process 1.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/reach"
)

const usage = `usage: hello COMMAND
  serve [PORT]             answer HTTP on PORT (8080): the host name and $PAGE;
                           on SIGTERM stop listening and finish the requests
  fetch URL [TIMEOUT]      print what URL answers; try until TIMEOUT (1m) is over
  api PATH                 print what the cluster's API answers, asked with the pod's token
  ask URL                  print what URL answers, ten times a second, until SIGTERM
  load URL DURATION [RATE] send RATE (400) requests per second to URL, half of them over
                           new connections, until DURATION is over or SIGTERM comes;
                           print "N answers, M failures"
  end COMMAND              send SIGTERM to the processes that run COMMAND here
  dial HOST:PORT           connect once, and print how that went and how long it took
  answer PORT              answer each byte, over TCP and UDP, with the host name and the
                           client's address; ignore SIGTERM
  knock ADDRESS:PORT       send the host name by UDP, and try briefly to connect
  reachable NAME ADDRESS... answer the probes of reach
  reach TIMEOUT            make the probes that standard input lists as JSON
  lookup NAME [TYPE]       print what NAME resolves to: A AAAA HOST CNAME SRV PTR TXT
  sleep [DURATION]         wait, for ever if no duration is given
  echo TEXT...             print TEXT
  exit CODE                end with CODE
`

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	code := run(ctx, os.Args[1:])
	stop()
	os.Exit(code)
}

func run(ctx context.Context, args []string) int {
	arg := func(i int, otherwise string) string {
		if i < len(args) {
			return args[i]
		}
		return otherwise
	}
	var err error
	switch arg(0, "") {
	case "serve":
		err = serve(ctx, arg(1, "8080"), os.Stdout)
	case "fetch":
		err = fetch(ctx, arg(1, ""), arg(2, "1m"))
	case "api":
		err = askAPI(ctx, arg(1, "/version"))
	case "ask":
		ask(ctx, arg(1, ""))
	case "load":
		err = load(ctx, arg(1, ""), arg(2, "5s"), arg(3, "400"))
	case "end":
		err = end(arg(1, ""))
	case "dial":
		dial(ctx, arg(1, ""))
	case "answer":
		err = answer(arg(1, "8080"))
	case "knock":
		err = knock(arg(1, ""))
	case "reachable":
		err = reach.Serve(ctx, arg(1, ""), args[min(2, len(args)):])
	case "reach":
		err = probe(ctx, arg(1, "5s"))
	case "lookup":
		err = lookup(ctx, arg(1, ""), strings.ToUpper(arg(2, "HOST")))
	case "sleep":
		err = sleep(ctx, arg(1, "0s"))
	case "echo":
		fmt.Println(strings.Join(args[1:], " "))
	case "exit":
		code, err := strconv.Atoi(arg(1, "0"))
		if err == nil {
			return code
		}
		fmt.Fprintln(os.Stderr, err)
		return 2
	default:
		fmt.Fprint(os.Stderr, usage)
		return 2
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// serve responds to /healthz with ok, to /hostname with the host name, and to every
// other path with the page.
func serve(ctx context.Context, port string, out io.Writer) error {
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/healthz", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "ok\n") })
	mux.HandleFunc("/hostname", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, host+"\n") })
	mux.HandleFunc("/client", func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.RemoteAddr+"\n") })
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, "hello from %s\n", host)
		if page := os.Getenv("PAGE"); page != "" {
			fmt.Fprintln(w, page)
		}
	})
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", ":"+port)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "serving on %s as %s\n", l.Addr(), host)
	srv := &http.Server{ReadHeaderTimeout: time.Minute, Handler: mux}
	done := make(chan error, 1)
	go func() { done <- srv.Serve(l) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
	}
	end, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	err = srv.Shutdown(end)
	if served := <-done; !errors.Is(served, http.ErrServerClosed) {
		err = errors.Join(err, served)
	}
	return err
}

// fetch prints a page. Every attempt opens a new connection, so that a Service can
// select another endpoint.
func fetch(ctx context.Context, url, timeout string) error {
	limit, err := time.ParseDuration(timeout)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		body, err := fetchOnce(ctx, url)
		if err == nil {
			_, err = os.Stdout.Write(body)
			return err
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return err
		}
	}
}

func fetchOnce(ctx context.Context, url string) ([]byte, error) {
	return get(ctx, &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 3 * time.Second}, url, "")
}

// askAPI accesses the API as every program in a cluster does: it uses the API's DNS
// name, the mounted CA and the pod's token.
func askAPI(ctx context.Context, path string) error {
	const mounted = "/var/run/secrets/kubernetes.io/serviceaccount/"
	token, err := os.ReadFile(mounted + "token")
	if err != nil {
		return err
	}
	ca, err := os.ReadFile(mounted + "ca.crt")
	if err != nil {
		return err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(ca) {
		return errors.New("ca.crt holds no certificate")
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}}, Timeout: 10 * time.Second}
	body, err := get(ctx, client, "https://kubernetes.default.svc"+path, string(token))
	if err != nil {
		return err
	}
	_, err = os.Stdout.Write(body)
	return err
}

func get(ctx context.Context, client *http.Client, url, token string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("GET %s: %s: %s", url, resp.Status, body)
	}
	return body, err
}

// ask fetches the page repeatedly until ctx ends, and prints errors.
func ask(ctx context.Context, url string) {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for ctx.Err() == nil {
		if body, err := fetchOnce(ctx, url); err != nil {
			fmt.Fprintln(os.Stderr, err)
		} else {
			os.Stdout.Write(body)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

// clients is the number of concurrent requests of load.
const clients = 32

// load counts successful and failed requests, and prints the first errors. A request that
// has begun when ctx ends counts too. If responses are slow, it sends fewer requests.
func load(ctx context.Context, url, duration, rate string) error {
	d, err := time.ParseDuration(duration)
	if err != nil {
		return err
	}
	perSecond, err := strconv.Atoi(rate)
	if err != nil || perSecond < 1 {
		return fmt.Errorf("rate %q is not a positive number", rate)
	}
	anew := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	reusing := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: clients}, Timeout: time.Minute}
	requests := context.WithoutCancel(ctx)
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	var answers, failures atomic.Int64
	var all sync.WaitGroup
	for i := range clients {
		client := anew
		if i%2 == 0 {
			client = reusing
		}
		all.Go(func() {
			next := time.NewTicker(clients * time.Second / time.Duration(perSecond))
			defer next.Stop()
			for ctx.Err() == nil {
				switch _, err := get(requests, client, url, ""); {
				case err == nil:
					answers.Add(1)
				case failures.Add(1) <= 10:
					fmt.Fprintln(os.Stderr, time.Now().Format(time.StampMilli), err)
				}
				select {
				case <-next.C:
				case <-ctx.Done():
				}
			}
		})
	}
	all.Wait()
	_, err = fmt.Printf("%d answers, %d failures\n", answers.Load(), failures.Load())
	return err
}

// end terminates processes of other commands in the same container.
func end(command string) error {
	dirs, err := filepath.Glob("/proc/[0-9]*")
	if err != nil {
		return err
	}
	ended := 0
	for _, dir := range dirs {
		line, err := os.ReadFile(dir + "/cmdline")
		pid, _ := strconv.Atoi(filepath.Base(dir))
		if argv := strings.Split(string(line), "\x00"); err == nil && len(argv) > 1 && argv[1] == command && pid != os.Getpid() {
			if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
				return err
			}
			ended++
		}
	}
	if ended == 0 {
		return fmt.Errorf("nobody runs %s here", command)
	}
	return nil
}

// dial reports whether a connection is accepted, is refused, or times out.
func dial(ctx context.Context, address string) {
	begun := time.Now()
	conn, err := (&net.Dialer{Timeout: 10 * time.Second}).DialContext(ctx, "tcp", address)
	took := time.Since(begun)
	switch {
	case err == nil:
		conn.Close()
		fmt.Printf("connected after %d ms\n", took.Milliseconds())
	case errors.Is(err, syscall.ECONNREFUSED):
		fmt.Printf("refused after %d ms\n", took.Milliseconds())
	default:
		fmt.Printf("%v after %d ms\n", err, took.Milliseconds())
	}
}

// lookup prints the answers, sorted, one per line. The type HOST resolves names as
// programs do, with /etc/hosts and for both address families. The error says NXDOMAIN if every
// query got that reply; Go's "no such host" also stands for an empty answer.
func lookup(ctx context.Context, name, kind string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var replies replyCount
	out, err := resolve(ctx, &net.Resolver{PreferGo: true, Dial: replies.dial}, name, kind)
	if n := replies.nxdomain.Load(); err != nil && n > 0 && n == replies.queries.Load() {
		return fmt.Errorf("%w (NXDOMAIN)", err)
	} else if err != nil {
		return err
	}
	slices.Sort(out)
	for _, s := range out {
		fmt.Println(s)
	}
	return nil
}

// replyCount counts a resolver's queries, each of which has its own connection, and the NXDOMAIN replies.
type replyCount struct{ queries, nxdomain atomic.Int32 }

func (r *replyCount) dial(ctx context.Context, network, address string) (net.Conn, error) {
	r.queries.Add(1)
	conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
	if udp, ok := conn.(*net.UDPConn); ok {
		return countingConn{udp, r}, nil
	}
	return conn, err
}

type countingConn struct {
	*net.UDPConn
	count *replyCount
}

// Read implements io.Reader.
func (c countingConn) Read(b []byte) (int, error) {
	n, err := c.UDPConn.Read(b)
	if n > 3 && b[3]&0xf == 3 { // the response code
		c.count.nxdomain.Add(1)
	}
	return n, err
}

func resolve(ctx context.Context, r *net.Resolver, name, kind string) (out []string, err error) {
	switch kind {
	case "HOST":
		return r.LookupHost(ctx, name)
	case "A", "AAAA":
		ips, err := r.LookupNetIP(ctx, map[string]string{"A": "ip4", "AAAA": "ip6"}[kind], name)
		for _, ip := range ips {
			out = append(out, ip.Unmap().String())
		}
		return out, err
	case "CNAME":
		c, err := r.LookupCNAME(ctx, name)
		return []string{c}, err
	case "SRV":
		_, srvs, err := r.LookupSRV(ctx, "", "", name)
		for _, s := range srvs {
			out = append(out, fmt.Sprintf("%d %d %d %s", s.Priority, s.Weight, s.Port, s.Target))
		}
		return out, err
	case "PTR":
		return r.LookupAddr(ctx, name)
	case "TXT":
		return r.LookupTXT(ctx, name)
	}
	return nil, fmt.Errorf("unknown type %q", kind)
}

func sleep(ctx context.Context, duration string) error {
	d, err := time.ParseDuration(duration)
	if err != nil {
		return err
	}
	if d == 0 {
		<-ctx.Done()
		return nil
	}
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return nil
}
