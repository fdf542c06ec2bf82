package drbdtest

import (
	"context"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

// Contract tests what the protocol assumes of DRBD, including the traps. Traps 6 and 9 depend on timing that a Lab does not
// control, so the fake and the kernel each have their own tests for these traps. The same holds for trap 11, which needs a third
// replica. The fake lacks trap 10.
func Contract(t *testing.T, newLab func(*testing.T) Lab) {
	for _, tt := range []struct {
		name string
		test func(context.Context, Pair)
	}{
		{"a failover and the return of the old primary", failOver},
		{"a link that returns ends the suspension", linkReturns},
		{"an unrelated history is refused until Format", unrelatedHistory},
		{"a primary reboots", primaryReboots},
		{"Watch reports changes", watch},
		{"only a connected primary resizes", resize},
		{"trap 1: Resume completes doomed writes", doomedWrites},
		{"trap 2: a failed disk suspends nothing", failedSecondary},
		{"trap 3: a graceful disconnect suspends nothing", gracefulDisconnect},
		{"trap 4: Promote accepts any copy", promoteAnyReplica},
		{"trap 5: a suspended volume blocks sync", blockedSync},
		{"trap 7: a rebooted peer completes pending writes", rebootedPeer},
		{"trap 8: fencing needs a disk", fencingNeedsDisk},
		{"a primary without data is suspended and steps down", failedPrimary},
	} {
		t.Run(tt.name, func(t *testing.T) { tt.test(t.Context(), InSync(t, newLab(t))) })
	}
}

func failOver(ctx context.Context, p Pair) {
	p.Written(0)
	p.expectReplicas(true, true)
	if p.Device(0).Detach(ctx) == nil || p.Device(1).Promote(ctx) == nil || p.Device(1).Format(ctx, false) == nil {
		p.t.Fatal("a connected volume allows Detach of the primary, or Promote or Format of the secondary")
	}
	p.disconnect(1)
	p.expect(0, suspended)
	p.expect(1, drbd.State{Disk: drbd.UpToDate})
	doomed := p.Write(0)
	p.Must(p.Device(1).Flush(ctx))
	p.Must(p.Device(1).Promote(ctx))
	p.Written(1)

	p.disconnect(0)
	p.Kill(0)
	p.Must(p.Device(0).Resume(ctx))
	p.Eventually(p.t, func() error { return p.Device(0).Demote(ctx) })
	p.never("the killed writer succeeds", doomed)
	p.expectReplicas(false, true)
	p.rejoin(1, "second")
	p.expectReplicas(true, true)
}

func linkReturns(_ context.Context, p Pair) {
	p.SetCut(true)
	pending := p.Write(0)
	p.expect(0, suspended)
	p.never("the write succeeds", pending)
	p.SetCut(false)
	p.expect(0, primary)
	p.Await("the write succeeds", pending)
	p.expectReplicas(true, true)
}

func unrelatedHistory(ctx context.Context, p Pair) {
	p.Must(p.Device(1).Detach(ctx))
	p.expect(0, suspended) // Detach has not disconnected gracefully
	p.disconnect(0)
	p.Must(p.Device(0).Resume(ctx))
	p.Must(p.Device(1).Format(ctx, true))
	p.Must(p.Device(1).Attach(ctx))
	p.Written(0)
	p.Connect(0, "second", false)
	p.Connect(1, "second", true)
	p.expect(0, drbd.State{Promoted: true, Disk: drbd.UpToDate})

	p.Must(p.Device(1).Detach(ctx))
	p.Must(p.Device(1).Format(ctx, false))
	p.Must(p.Device(1).Attach(ctx))
	p.rejoin(0, "third")
	p.expectReplicas(true, true)
}

func primaryReboots(ctx context.Context, p Pair) {
	p.Written(0)
	p.Must(p.Device(0).Flush(ctx))
	p.Reboot(0)
	p.expect(0, drbd.State{})
	p.Must(p.Device(0).Attach(ctx))
	p.expect(0, drbd.State{Disk: drbd.Consistent})
	p.Must(p.Device(0).Promote(ctx))
	p.expectReplicas(true, true)
	p.Written(0)
	p.rejoin(0, "second")
	p.expectReplicas(true, true)
}

func watch(ctx context.Context, p Pair) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	changes := make(chan struct{}, 1)
	ended := make(chan error, 1)
	go func() {
		ended <- p.Device(0).Watch(ctx, func() {
			select {
			case changes <- struct{}{}:
			default:
			}
		})
	}()
	// The state is read only after a call, so a missing call leaves the test waiting.
	for disconnected := false; ; disconnected = true {
		select {
		case <-changes:
		case err := <-ended:
			p.t.Fatalf("Watch has ended: %v", err)
		}
		if p.state(0).Suspended {
			break
		}
		if !disconnected {
			p.Wait()
			select {
			case <-changes:
			default:
			}
			p.disconnect(1)
		}
	}
	cancel()
	p.Must(<-ended)
}

func resize(ctx context.Context, p Pair) {
	p.Must(p.Device(0).Resize(ctx))
	p.Written(0)
	p.expectReplicas(true, true)
	p.expect(0, primary)
	if p.Device(1).Resize(ctx) == nil {
		p.t.Fatal("a secondary resizes")
	}
	p.disconnect(0)
	if p.Device(0).Resize(ctx) == nil {
		p.t.Fatal("a primary resizes without its peer")
	}
}

func doomedWrites(ctx context.Context, p Pair) {
	p.disconnect(1)
	p.expect(0, suspended)
	doomed := p.Write(0)
	p.Must(p.Device(1).Promote(ctx))
	p.never("the write succeeds", doomed)
	p.disconnect(0)
	p.Must(p.Device(0).Resume(ctx))
	p.Await("the write succeeds", doomed)
	p.expectReplicas(true, false)
}

func failedSecondary(_ context.Context, p Pair) {
	p.FailDisk(1)
	p.expect(0, drbd.State{Promoted: true, Link: drbd.Connected, Disk: drbd.UpToDate, PeerDisk: drbd.Diskless})
	p.Written(0)
	p.reattach(1)
	p.expect(0, suspended)
	p.expect(1, drbd.State{Disk: drbd.Consistent})
	p.expectReplicas(true, false)
}

func gracefulDisconnect(_ context.Context, p Pair) {
	p.DisconnectGracefully(1)
	p.expect(1, drbd.State{Disk: drbd.Outdated})
	p.Written(0)
	p.expectReplicas(true, false)
}

func promoteAnyReplica(ctx context.Context, p Pair) {
	p.reattach(1)
	p.expect(0, suspended)
	p.Must(p.Device(0).Resume(ctx))
	p.Written(0)
	p.expect(1, drbd.State{Disk: drbd.Consistent})
	p.expectReplicas(true, false)

	p.Must(p.Device(1).Detach(ctx))
	p.Must(p.Device(1).Format(ctx, false))
	p.Must(p.Device(1).Attach(ctx))
	p.expect(1, drbd.State{Disk: drbd.Inconsistent})
	p.Must(p.Device(1).Promote(ctx))
	p.expect(1, drbd.State{Promoted: true, Disk: drbd.UpToDate})
}

func blockedSync(ctx context.Context, p Pair) {
	p.Mount(0)
	p.Await("sync ends", p.Sync(0))
	p.disconnect(1)
	p.expect(0, suspended)
	blocked := p.Sync(0)
	p.never("sync ends", blocked)
	p.Must(p.Device(0).Flush(ctx))
	p.Must(p.Device(0).Resume(ctx))
	p.Await("sync ends", blocked)
	if p.Device(0).Demote(ctx) == nil {
		p.t.Fatal("a mounted device is demoted")
	}
}

func rebootedPeer(_ context.Context, p Pair) {
	p.SetCut(true)
	pending := p.Write(0)
	p.expect(0, suspended)
	p.reattach(1)
	p.SetCut(false)

	p.Connect(1, "second", true)
	p.Await("the secret is refused", func() bool { return p.state(0).Link == drbd.StandAlone || p.state(1).Link == drbd.StandAlone })
	p.never("the write succeeds", pending)

	p.disconnect(0)
	p.disconnect(1)
	p.Connect(0, "first", false)
	p.Connect(1, "first", true)
	p.Await("the write succeeds", pending)
	if log := p.Log(0); !strings.Contains(log, "only Consistent peer") {
		p.t.Fatalf("the primary has not completed the write alone:\n%s", log)
	}
}

// loseLinkAndDisk returns a write that only the failed disk has.
func loseLinkAndDisk(p Pair) func() bool {
	p.SetCut(true)
	pending := p.Write(0)
	p.FailDisk(0)
	return pending
}

func fencingNeedsDisk(_ context.Context, p Pair) {
	p.FailWithoutData(0)
	p.Await("the write succeeds", loseLinkAndDisk(p))
	p.expectReplicas(true, false)
}

func failedPrimary(ctx context.Context, p Pair) {
	pending := loseLinkAndDisk(p)
	p.expect(0, drbd.State{Promoted: true, Suspended: true, Link: drbd.Connecting, Disk: drbd.Diskless})
	p.disconnect(0)
	p.never("the write succeeds", pending)
	p.Kill(0)
	p.Must(p.Device(0).Resume(ctx))
	p.Eventually(p.t, func() error { return p.Device(0).Demote(ctx) })
	p.reattach(0)
	p.SetCut(false)

	// The second half has the roles swapped: a disk fails while the link works, and Disconnect stops the writes.
	p.disconnect(1)
	p.Must(p.Device(1).Promote(ctx))
	p.rejoin(1, "second")
	p.FailDisk(1)
	p.Written(1)
	p.expectReplicas(true, false)
	p.disconnect(1)
	p.expect(1, drbd.State{Promoted: true, Suspended: true, Disk: drbd.Diskless})
	p.expect(0, drbd.State{Link: drbd.Connecting, Disk: drbd.UpToDate})
}
