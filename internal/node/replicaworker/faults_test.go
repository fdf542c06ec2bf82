package replicaworker

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/network/replicalink"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// expectBarred checks that a pod on the machine is told a reason.
func (m *host) expectBarred(reason string) {
	m.t.Helper()
	if err := m.set.Check(m.current()); err == nil || !strings.Contains(err.Error(), reason) {
		m.t.Fatalf("a pod on %s is told %v, want %q", m.name, err, reason)
	}
}

func (m *host) expectCommands(want ...string) {
	m.t.Helper()
	if diff := cmp.Diff(want, m.ran()); diff != "" {
		m.t.Errorf("the commands of %s (-want +got):\n%s", m.name, diff)
	}
}

func TestNothingHappensWhileAllIsWell(t *testing.T) {
	inSync(t, func(l *lab) {
		activity := func() []int { return []int{l.a.looks, l.b.looks, len(l.a.commands), len(l.b.commands), l.writes} }
		before := get(l, activity)
		time.Sleep(time.Hour)
		if after := get(l, activity); !slices.Equal(before, after) {
			l.t.Errorf("observations, commands and writes were %v, and are %v an hour later", before, after)
		}
		files, err := os.ReadDir(l.c.dir)
		if unused := get(l, func() bool { return len(l.c.watchers)+len(l.c.links) == 0 }); err != nil || len(files) > 0 || !unused {
			l.t.Errorf("the node without a copy has the files %v (%v), a link or a watcher", files, err)
		}
	})
}

func TestPrimaryLosesPower(t *testing.T) {
	inSync(t, func(l *lab) {
		l.a.cutPower()
		l.expectServing(l.b, nil)
		l.a.ran()
		l.a.start()
		l.expectServing(l.b, l.a)
		if commands := l.a.ran(); slices.Contains(commands, "format") {
			l.t.Errorf("the former primary got a full copy: %v", commands)
		}
	})
}

func TestPrimaryRebootsQuickly(t *testing.T) {
	inSync(t, func(l *lab) {
		l.a.cutPower()
		l.a.start()
		l.expectServing(l.b, l.a)
	})
}

// depose lets b take over while a runs, and returns when a is about to learn that.
func (l *lab) depose() {
	l.t.Helper()
	l.a.setAway(true)
	l.cutLink(true)
	l.expectServing(l.b, nil)
	l.a.ran()
}

// The lab reports a write that the deposed primary acknowledges (trap 1).
func TestDeposedPrimaryKillsItsUsersFirst(t *testing.T) {
	inSync(t, func(l *lab) {
		reading, done, err := l.a.set.Read(l.t.Context(), handle)
		l.must(err)
		l.depose()
		l.a.expectBarred("writes are suspended: the control plane has not confirmed Alone")
		metrics := prometheus.NewRegistry()
		l.a.set.AddMetrics(metrics)
		testkit.Scrape(metrics).Check(l.t, map[string]float64{
			"wherry_node_replica_suspended persistentvolume=pv": 1,
			"wherry_node_replica_promoted persistentvolume=pv":  1,
			"wherry_node_replica_connected persistentvolume=pv": 0,
		})

		l.a.setAway(false)
		l.cutLink(false)
		l.pass()
		commands := slices.DeleteFunc(l.a.ran(), func(c string) bool { return c == "thaw" || c == "call Alone" })
		if want := []string{"disconnect", "kill", "resume", "remove sandbox", "withdraw"}; !slices.Equal(commands, want) {
			l.t.Errorf("while a backup reads the copy, the commands are %v, want %v", commands, want)
		}
		if cause := context.Cause(reading); !errors.Is(cause, errSteppedDown) {
			l.t.Errorf("the backup's context has ended with %v", cause)
		}
		if problem := l.replication().Reports["a"].Problem; !strings.Contains(problem, "still mounted") {
			l.t.Errorf("the node reports the problem %q", problem)
		}
		done()
		l.expectServing(l.b, l.a)
	})
}

func TestRestartDisturbsNothing(t *testing.T) {
	for _, tt := range []struct {
		name            string
		losesCheckpoint bool
	}{
		{name: "with a checkpoint"},
		{name: "without a checkpoint", losesCheckpoint: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inSync(t, func(l *lab) {
				l.change(func() { l.manual = true })
				writes := get(l, func() int { return l.writes })
				for _, m := range []*host{l.a, l.b} {
					m.kill()
					m.ran()
					m.setAway(true)
					l.change(func() { m.links = nil })
					if tt.losesCheckpoint {
						m.checkpoint = nil
					}
					m.start()
				}
				l.must(l.a.set.Check(l.current()))
				l.pass()
				l.a.setAway(false)
				l.b.setAway(false)
				l.expectServing(l.a, l.b)
				l.a.expectCommands("thaw")
				l.b.expectCommands()
				want := [][]replicalink.Volume{{{Port: l.a.port(), Peer: "b", PeerPort: l.b.port()}}}
				if diff := cmp.Diff(want, get(l, func() [][]replicalink.Volume { return l.a.links })); diff != "" {
					l.t.Errorf("the links (-want +got):\n%s", diff)
				}
				if now := get(l, func() int { return l.writes }); now != writes {
					l.t.Errorf("the restarts caused %d writes", now-writes)
				}
			})
		})
	}
}

func TestRebootWithoutControlPlaneWaits(t *testing.T) {
	inSync(t, func(l *lab) {
		for _, m := range []*host{l.a, l.b} {
			m.setAway(true)
			m.cutPower()
			m.start()
		}
		l.pass()
		l.a.expectBarred("has not reached the control plane")
		if err := l.a.set.Check(l.current()); !errors.Is(err, volumes.ErrWaiting) || l.a.state().Promoted {
			l.t.Errorf("the device is %+v, and the error %v", l.a.state(), err)
		}
		l.a.setAway(false)
		l.expectServing(l.a, nil)
	})
}

func TestCallsHang(t *testing.T) {
	t.Run("at a member that has died with the peer", func(t *testing.T) {
		inSync(t, func(l *lab) {
			l.change(func() { l.a.callDelay = time.Hour })
			l.b.cutPower()
			time.Sleep(time.Second)
			l.change(func() { l.a.callDelay = 0 })
			time.Sleep(3 * time.Second)
			l.must(l.a.set.Check(l.current()))
		})
	})
	t.Run("at a slow control plane", func(t *testing.T) {
		inSync(t, func(l *lab) {
			l.change(func() { l.a.callDelay = 15 * time.Second })
			l.b.cutPower()
			l.expectServing(l.a, nil)
		})
	})
}

func TestDiskFails(t *testing.T) {
	t.Run("of the primary, with its record", func(t *testing.T) {
		inSync(t, func(l *lab) {
			file := l.a.set.cfg.Disk.RecordFile(handle)
			l.must(errors.Join(os.Remove(file), os.Mkdir(file, 0o700)))
			l.change(func() { l.kernel.FailDisk(0) })
			l.expectServing(l.b, nil)
			if report := l.replication().Reports["a"]; l.a.state().Promoted || !report.DiskFailed {
				l.t.Errorf("the former primary is %+v, and reports %+v", l.a.state(), report)
			}
		})
	})
	t.Run("of the secondary", func(t *testing.T) {
		inSync(t, func(l *lab) {
			l.b.ran()
			l.change(func() { l.kernel.FailDisk(1) })
			l.expectServing(l.a, nil)
			if commands := l.b.ran(); len(commands) > 30 {
				l.t.Errorf("the secondary ran %d commands in a minute: %v", len(commands), commands)
			}
			l.change(func() { l.spare = "c" })
			l.expectServing(l.a, l.c)
		})
	})
}

func TestWorkerThatCannotStoreItsRecordStops(t *testing.T) {
	inSync(t, func(l *lab) {
		file := l.b.set.cfg.Disk.RecordFile(handle)
		l.must(errors.Join(os.Rename(file, file+".kept"), os.Mkdir(file, 0o700)))
		l.b.ran()
		l.a.cutPower()
		l.pass()
		l.b.expectCommands()
		l.b.expectBarred("store the record")
		l.must(errors.Join(os.Remove(file), os.Rename(file+".kept", file)))
		l.expectServing(l.b, nil)
	})
}

func TestLateCommandOfAKilledNoded(t *testing.T) {
	inSync(t, func(l *lab) {
		l.change(func() { l.manual = true })
		l.a.kill()
		command, err := lockSession(sessionDir(l.a.config().RunDir, handle))
		l.must(err)
		l.b.cutPower()
		l.a.ran()
		l.a.start()
		l.pass()
		l.a.expectCommands()
		if report := l.replication().Reports["a"]; !report.Promoted || report.Problem != errLocked.Error() {
			l.t.Errorf("the node reports %+v", report)
		}
		l.must(command.Close())
		l.expectServing(l.a, nil)
	})
}

// TestKilledAtEveryStep kills noded before and after each of its commands.
func TestKilledAtEveryStep(t *testing.T) {
	deposed := func(l *lab) {
		l.a.setAway(true)
		l.cutLink(true)
		l.pass()
		l.cutLink(false)
		l.a.setAway(false)
	}
	for _, tt := range []struct {
		name            string
		victim, primary int
		// fault happens to a volume that is in sync. If it is nil, the volume is new.
		fault func(*lab)
	}{
		{"a new primary", 0, 0, nil},
		{"a new secondary", 1, 0, nil},
		{"a deposed primary", 0, 1, func(l *lab) { l.commit(replicas.Want, "") }},
		{"a secondary that takes over", 1, 1, deposed},
		{"a primary that loses its peer", 0, 0, func(l *lab) { l.b.cutPower(); l.b.start() }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			step := 1
			for ; survivesKill(t, tt.victim, tt.primary, step, tt.fault); step++ {
			}
			if step < 6 {
				t.Errorf("noded was killed only %d times", step-1)
			}
		})
	}
}

// survivesKill reports whether noded was killed at a step, and the volume has recovered.
func survivesKill(t *testing.T, victim, primary, step int, fault func(*lab)) (killed bool) {
	inLab(t, func(l *lab) {
		m := l.all[victim]
		if fault != nil {
			l.start()
			l.expectServing(l.a, l.b)
		}
		l.change(func() { m.fatal = step })
		ctx, cancel := context.WithCancel(l.t.Context())
		supervised := make(chan struct{})
		go func() {
			defer close(supervised)
			for !killed && wake.Sleep(ctx, 333*time.Millisecond) {
				killed = get(l, func() bool { return m.fatal <= 0 })
				if killed {
					m.kill()
					m.start()
				}
			}
		}()
		defer func() {
			cancel()
			<-supervised
		}()
		if fault == nil {
			l.start()
		} else {
			fault(l)
		}
		l.expectServing(l.all[primary], l.all[1-primary])
	})
	if t.Failed() {
		t.Logf("noded was killed at step %d", step)
	}
	return killed && !t.Failed()
}

func TestStepDownAtShutdown(t *testing.T) {
	t.Run("hands the volume over", func(t *testing.T) {
		inSync(t, func(l *lab) {
			l.a.ran()
			l.must(l.a.set.StepDown(l.t.Context()))
			l.a.expectCommands("sync", "disconnect", "kill", "resume", "thaw", "remove sandbox", "withdraw", "demote", "detach")
			if report := l.replication().Reports["a"]; report.Promoted {
				l.t.Errorf("the control plane has the report %+v", report)
			}
			l.expectServing(l.b, nil)
		})
	})
	for i, role := range []string{"primary", "secondary"} {
		t.Run("of the "+role+" beside the only voter", func(t *testing.T) {
			inSync(t, func(l *lab) {
				peer := l.all[1-i]
				peer.setAway(i == 1) // a primary that is slow to commit Alone
				slow := time.AfterFunc(time.Second, func() { peer.setAway(false) })
				defer slow.Stop()
				began := time.Now()
				l.must(l.all[i].set.StepDown(l.t.Context()))
				state, took := peer.state(), time.Since(began)
				if !state.Promoted || state.Suspended || took >= peerTimeout || l.replication().InSync {
					l.t.Errorf("the control plane would end after %v, while the peer's device is %+v", took, state)
				}
			})
		})
	}
	t.Run("without noded, of a suspended volume", func(t *testing.T) {
		inSync(t, func(l *lab) {
			l.a.kill()
			l.expectServing(l.b, nil)
			ctx, cancel := context.WithTimeout(l.t.Context(), StepDownTimeout)
			set := New(l.a.config())
			defer set.Wait()
			defer cancel()
			l.must(errors.Join(set.Start(ctx), set.StepDown(ctx)))
			if state := l.a.state(); state.Attached() {
				l.t.Errorf("the device is %+v", state)
			}
		})
	})
	t.Run("says what is left", func(t *testing.T) {
		inSync(t, func(l *lab) {
			l.change(func() { l.a.held = true })
			ctx, cancel := context.WithTimeout(l.t.Context(), StepDownTimeout)
			defer cancel()
			if err := l.a.set.StepDown(ctx); err == nil || !strings.Contains(err.Error(), "still mounted") || l.a.state().Suspended {
				l.t.Errorf("got %v, and the device %+v", err, l.a.state())
			}
		})
	})
}

func TestRestoredControlPlane(t *testing.T) {
	t.Run("has an older record", func(t *testing.T) {
		inSync(t, func(l *lab) {
			backup := l.replication()
			l.commit(replicas.Want, "")
			l.expectServing(l.b, l.a)
			backup.Record = backup.Restored(1000)
			l.edit(func(v *corev1.PersistentVolume) *corev1.PersistentVolume { return claims.WithReplication(v, backup) })
			l.b.ran()
			l.expectServing(l.b, l.a)
			if commands := slices.Compact(l.b.ran()); !slices.Equal(commands, []string{"call Verify"}) {
				l.t.Errorf("the primary ran %v, want only Verify", commands)
			}
		})
	})
	t.Run("sends the unverified record after the answer to Verify", func(t *testing.T) {
		inSync(t, func(l *lab) {
			r := l.replication()
			r.Record = r.Restored(1000)
			unverified := claims.WithReplication(l.current(), r)
			l.edit(func(*corev1.PersistentVolume) *corev1.PersistentVolume { return unverified })
			l.expectServing(l.a, l.b)
			l.a.set.Apply([]*corev1.PersistentVolume{unverified.DeepCopy()}, true)
			time.Sleep(time.Second)
			l.a.setAway(false) // sends the present assignment
			l.b.cutPower()
			l.expectServing(l.a, nil)
		})
	})
	t.Run("has no record", func(t *testing.T) {
		inSync(t, func(l *lab) {
			l.change(func() { l.rewound = true })
			l.edit(claims.WithoutReplication)
			l.pass()
			l.a.ran()
			if !l.a.state().Promoted || l.b.state().Attached() {
				l.t.Errorf("the devices are %+v and %+v", l.a.state(), l.b.state())
			}
			l.must(l.a.set.Recall(l.t.Context(), l.current()))
			l.expectServing(l.a, l.b)
			if commands := l.a.ran(); slices.Contains(commands, "kill") {
				l.t.Errorf("the pod was killed: %v", commands)
			}
		})
	})
}

// SetReplicas checks that the former secondary keeps its link until the primary has disconnected.
func TestConnectedSecondaryIsReplaced(t *testing.T) {
	inSync(t, func(l *lab) {
		l.commit(replicas.Replace, "c")
		l.expectServing(l.a, l.c)
	})
}
