package main

import (
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/diagnose"
	"github.com/wherry-project/wherry/internal/nodeapi/diagnostics"
)

// newDiagnostics connects the service behind `wherry report` to the other parts.
func (d *controld) newDiagnostics() *diagnose.Server {
	self := diagnostics.Self{Daemon: diagnostics.Controld, Version: version, Settings: d.cfg, Stderr: "/proc/self/fd/2"}
	return &diagnose.Server{
		Identify: d.users.Call,
		Peer:     d.verifier.FromContext,
		Read:     diagnostics.NewReader(self).Read,
		Name:     d.member.Name,
		Members:  func() map[string]string { return cluster.AddressesByName(d.raft) },
		Connect:  d.dial.Connect,
		Node:     d.nodes.Client,
	}
}
