package netsync

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/wherry-project/wherry/internal/network/announce"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// slowProxy blocks in Apply until the test sends the result. It records the reported revisions.
type slowProxy struct {
	Proxy
	Link
	result   chan error
	reported []uint64
}

func (p *slowProxy) Apply(context.Context, svcproxy.Config) error { return <-p.result }
func (p *slowProxy) Problems() []svcproxy.Problem                 { return nil }
func (p *slowProxy) Addresses() []svcproxy.Address                { return nil }
func (p *slowProxy) PortsInUse() []svcproxy.PortInUse             { return nil }
func (p *slowProxy) ReportRules(revision uint64)                  { p.reported = append(p.reported, revision) }

type noAnnouncer struct{ Announcer }

func (noAnnouncer) Apply(context.Context, announce.Config) error { return nil }

// TestReportedRevision checks that a revision is reported only once its rules are in the kernel. Terminating pods on other
// nodes rely on the report.
func TestReportedRevision(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		p := &slowProxy{result: make(chan error)}
		s := New(Config{Proxy: p, Link: p, Announce: noAnnouncer{}, Log: slog.New(slog.DiscardHandler)})
		s.SetCluster(nodelink.Cluster{})
		s.Apply(nodelink.Update{Revision: 1, Full: true}, unchanged)
		go s.syncProxy(t.Context())
		synctest.Wait()
		s.Apply(nodelink.Update{Revision: 2, Full: true}, unchanged) // while the rules of revision 1 are being applied
		for _, result := range []error{nil, errors.New("refused"), nil} {
			p.result <- result
		}
		synctest.Wait()
		if !slices.Equal(p.reported, []uint64{1, 2}) {
			t.Errorf("reported the revisions %v, want 1 and 2", p.reported)
		}
	})
}
