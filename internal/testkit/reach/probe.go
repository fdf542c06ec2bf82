package reach

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// HostName is the Host of the requests over TCP, so a probe also sees the routes of a Gateway.
const HostName = "nas.home.arpa"

// padding fills several packets in each direction, so that a wrong MTU shows.
func padding() string { return strings.Repeat("x", 4000) }

// Serve answers with a name, by HTTP and UDP, until ctx ends.
func Serve(ctx context.Context, name string, addresses []string) error {
	var serving sync.WaitGroup
	defer serving.Wait()
	server := &http.Server{
		ReadHeaderTimeout: time.Minute,
		Handler:           http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, name, padding()) }),
	}
	defer server.Close()
	for _, address := range addresses {
		tcp, err := net.Listen("tcp", address)
		if err != nil {
			return err
		}
		serving.Go(func() { _ = server.Serve(tcp) }) // until Close
		udp, err := net.ListenPacket("udp", address)
		if err != nil {
			return err
		}
		defer udp.Close()
		serving.Go(func() {
			buf := make([]byte, 1)
			for _, from, err := udp.ReadFrom(buf); err == nil; _, from, err = udp.ReadFrom(buf) {
				_, _ = udp.WriteTo([]byte(name), from) // the client notices
			}
		})
	}
	<-ctx.Done()
	return nil
}

// Probe is a connection, and the servers of which one must answer. Without servers, nothing may answer.
type Probe struct {
	Protocol, Address string
	Servers           []string
}

// Run makes the probes in parallel. It waits up to limit for each answer, and returns all that are wrong.
func Run(ctx context.Context, probes []Probe, limit time.Duration) error {
	errs := make([]error, len(probes))
	var running sync.WaitGroup
	for i, p := range probes {
		running.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, limit)
			defer cancel()
			ask := askTCP
			if p.Protocol == "udp" {
				ask = askUDP
			}
			got, err := ask(ctx, p.Address)
			rightlySilent := got == "" && len(p.Servers) == 0
			if !rightlySilent && !slices.Contains(p.Servers, got) {
				errs[i] = fmt.Errorf("%s/%s: %.40q, %v; want %q", p.Address, p.Protocol, got, err, p.Servers)
			}
		})
	}
	running.Wait()
	return errors.Join(errs...)
}

func askTCP(ctx context.Context, address string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address, nil)
	if err != nil {
		return "", err
	}
	req.Host = HostName
	req.Header.Set("Padding", padding())
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound { // a proxy without the route
		return "", errors.New(resp.Status)
	}
	page, err := io.ReadAll(resp.Body)
	return strings.TrimSuffix(string(page), padding()), err
}

func askUDP(ctx context.Context, address string) (string, error) {
	c, err := (&net.Dialer{}).DialContext(ctx, "udp", address)
	if err != nil {
		return "", err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	if _, err := c.Write([]byte("?")); err != nil {
		return "", err
	}
	buf := make([]byte, 100)
	n, err := c.Read(buf)
	return string(buf[:n]), err
}
