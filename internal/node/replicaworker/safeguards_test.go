package replicaworker

import (
	"os"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// expectRetained checks that a machine has not given up its complete replica.
func (m *host) expectRetained(trashed int) {
	m.t.Helper()
	m.pass()
	commands := m.ran()
	report := m.replication().Reports[m.name]
	if now := get(m.lab, func() int { return m.trashed }); now != trashed || slices.Contains(commands, "format") || !report.Complete {
		m.t.Fatalf("%s has trashed %d copies, ran %v, and reports %+v", m.name, now-trashed, commands, report)
	}
}

func TestSecondaryKeepsTheLastCopyWhileThePrimaryIsDead(t *testing.T) {
	for _, tt := range []struct {
		name string
		// meanwhile happens while the secondary is off.
		meanwhile func(*lab)
	}{
		{"after a revert", func(l *lab) {
			l.begin(claims.Revert)
			l.must(l.a.set.Exclusive(l.t.Context(), handle, func() error { return l.a.replaceData(plainImage) }))
			l.edit(claims.Advance)
		}},
		{"with a plain image", func(l *lab) { l.must(l.b.replaceData(plainImage)) }},
		{"without its record", func(l *lab) { l.must(os.Remove(disk{l.b}.RecordFile(handle))) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inSync(t, func(l *lab) {
				l.b.cutPower()
				l.expectServing(l.a, nil)
				tt.meanwhile(l)
				l.expectServing(l.a, nil)
				l.a.cutPower()
				trashed := get(l, func() int { return l.b.trashed })
				l.b.ran()
				l.took()
				l.b.start()
				l.b.expectRetained(trashed)
				if commits := l.took(); len(commits) > 1 {
					l.t.Errorf("the waiting secondary has committed %v", commits)
				}
				l.a.start()
				l.expectServing(l.a, l.b)
			})
		})
	}
}

func TestCopyOfAnotherReplicationStaysUntilThePrimaryServes(t *testing.T) {
	inSync(t, func(l *lab) {
		l.b.ran()
		l.edit(replicatedAnew) // the primary refuses its own replica
		l.b.expectRetained(0)
	})
}

func TestNoEmptyImageBesideACompleteCopy(t *testing.T) {
	inSync(t, func(l *lab) { // the volume lacks the mark HasData, as after a restore of the control plane
		l.a.cutPower()
		l.b.cutPower()
		l.must(l.a.trash())
		l.b.start()
		l.pass()
		l.b.ran()
		l.a.start()
		l.b.expectRetained(0)
		l.a.expectBarred("data are missing")
	})
}

func TestPrimaryWithAnOlderDiskDoesNotStart(t *testing.T) {
	for name, rewind := range map[string]func(m *host, record []byte){
		"from an earlier epoch": func(m *host, record []byte) {
			m.must(os.WriteFile(disk{m}.RecordFile(handle), record, 0o600))
		},
		"from before the conversion": func(m *host, _ []byte) {
			m.must(os.Remove(disk{m}.RecordFile(handle)))
			m.must(m.replaceData(plainImage))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inSync(t, func(l *lab) {
				record, err := os.ReadFile(disk{l.a}.RecordFile(handle))
				l.must(err)
				l.b.cutPower()
				l.b.start()
				l.expectServing(l.a, l.b)
				l.a.cutPower()
				l.b.cutPower()
				rewind(l.a, record)
				l.b.start()
				l.pass()
				l.b.ran()
				l.a.start()
				l.b.expectRetained(0)
				if r := l.replication(); !r.Failed || l.a.state().Promoted {
					l.t.Fatalf("the record is %+v, and the device %+v", r, l.a.state())
				}
				l.commit(replicas.Force, "a")
				l.expectServing(l.a, l.b)
			})
		})
	}
}

func TestPrimaryThatMissedRecordsStartsAfterARestore(t *testing.T) {
	inSync(t, func(l *lab) {
		l.a.cutPower()
		l.b.cutPower()
		l.b.start()
		l.pass()
		l.b.cutPower()
		l.edit(func(v *corev1.PersistentVolume) *corev1.PersistentVolume {
			r, _ := claims.ReplicationOf(v)
			r.Record = r.Restored(1000)
			return claims.WithReplication(v, r)
		})
		l.a.start()
		l.pass()
		l.b.start()
		l.expectServing(l.a, l.b)
	})
}

// A new cluster has lower epochs than the cluster that has left the replicas.
func TestForgottenCopyBecomesThePrimary(t *testing.T) {
	for _, kind := range []claims.TransferKind{claims.Undelete, claims.Restore} {
		t.Run(string(kind), func(t *testing.T) {
			inSync(t, func(l *lab) {
				v, err := claims.Begin(claims.WithoutReplication(l.current()), "a", claims.Transfer{Kind: kind})
				l.must(err)
				l.edit(func(*corev1.PersistentVolume) *corev1.PersistentVolume { return nil })
				l.pass()
				l.edit(func(*corev1.PersistentVolume) *corev1.PersistentVolume {
					return claims.WithReplication(v, claims.NewReplication("a", "b", 1))
				})
				l.pass()
				trashed := get(l, func() []int { return []int{l.a.trashed, l.b.trashed} })
				if r := l.replication(); !r.InSync || l.a.kind() != local.Replicated || !slices.Equal(trashed, []int{0, 1}) {
					l.t.Errorf("the nodes have trashed %v copies, and the record is %+v", trashed, r)
				}
			})
		})
	}
}
