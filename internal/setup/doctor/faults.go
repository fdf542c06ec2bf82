package doctor

import (
	"path/filepath"
	"strings"

	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/network"
)

func (e *exam) nodeFaults() []faults.Fault {
	if !e.Node.Joined {
		return nil
	}
	list, err := faults.Read(e.files.path(filepath.Join(e.RunDir, faults.File)))
	if err != nil {
		e.warn("the faults of noded are unknown: %v: run this command as root", err)
	}
	return list
}

func (e *exam) noded() {
	for _, f := range e.nodeFaults() {
		switch {
		case f.Summary == network.FirewallFault: // see podFirewall
		case f.Lasting:
			e.problem("%s; `journalctl -u noded -p warning` has more", f)
		default:
			e.warn("in the last hour: %s", f)
		}
	}
}

// podFirewall reports the firewalls that noded cannot open.
func (e *exam) podFirewall() {
	for _, f := range e.nodeFaults() {
		if f.Summary == network.FirewallFault {
			e.problem("%s", f)
		}
	}
	if !e.Node.Wanted || e.Node.Joined || e.Firewalls == nil {
		return
	}
	if err := e.Firewalls(); err != nil {
		e.warn("a firewall may block pods: %s", strings.ReplaceAll(err.Error(), "\n", "; "))
	}
}
