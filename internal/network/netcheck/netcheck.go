// Package netcheck probes the paths of a cluster's network and names the likely cause of a failure.
//
// A check has two steps. First, every node attaches a probe pod and reports it as a [Target]. Then
// every node gets a [Plan] with these targets and probes them from a second probe pod. A probe pod is
// only a network namespace, attached like that of any pod, in which noded opens sockets. It exists as
// long as the request that created it.
package netcheck

import (
	"fmt"
	"net/netip"
	"time"
)

// The paths of the two steps, for POST requests to a node.
const (
	TargetPath = "/netcheck/target"
	RunPath    = "/netcheck/run"
)

// Limits of a Plan.
const (
	MaxTargets = 10
	MaxTimeout = 30 * time.Second
)

// Target is a node with its probe pod.
type Target struct {
	Node      string
	Addresses []netip.Addr
	Pod       []netip.AddrPort // where the pod listens; empty if the node has not created it
}

// Plan lists what a node probes.
type Plan struct {
	Targets []Target
	// Service and Endpoints are the addresses of the Service default/kubernetes and of its endpoints.
	Service, Endpoints []netip.AddrPort
	// Outside is HOST:PORT of a TCP server outside the cluster. If it is empty, the node's resolvers
	// are used.
	Outside string
	Timeout time.Duration // of each probe
}

// Status is the outcome of a probe.
type Status string

// The outcomes.
const (
	OK      Status = "ok"
	Skipped Status = "skipped"
	Failed  Status = "FAILED"
)

// Verdict is an outcome with its likely cause.
type Verdict struct {
	Status Status
	Cause  string
}

// Result is the verdict on one hop from a node.
type Result struct {
	Hop, To string
	Verdict
}

func passed() Verdict                           { return Verdict{Status: OK} }
func failed(format string, args ...any) Verdict { return Verdict{Failed, fmt.Sprintf(format, args...)} }
func skipped(format string, args ...any) Verdict {
	return Verdict{Skipped, fmt.Sprintf(format, args...)}
}
