package replicaworker

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

var plainImage = local.Replica{Kind: local.Plain, Size: capacity, Complete: true}

func (m *host) kind() local.Kind { return get(m.lab, func() local.Kind { return m.data.Kind }) }

func (m *host) trash() error { return m.TrashData(nil) }

// begin begins a transfer, and stops the pod.
func (l *lab) begin(kind claims.TransferKind) {
	l.t.Helper()
	v, err := claims.Begin(l.current(), "a", claims.Transfer{Kind: kind})
	l.must(err)
	l.change(func() {
		l.storeLocked(v)
		l.kernel.Kill(0)
		l.a.user = false
	})
}

func hasData(v *corev1.PersistentVolume) *corev1.PersistentVolume {
	metav1.SetMetaDataAnnotation(&v.ObjectMeta, claims.HasData, "true")
	return v
}

func TestLostImageIsNotReplacedByAnEmptyImage(t *testing.T) {
	inLab(t, func(l *lab) {
		l.edit(hasData)
		l.change(func() { l.b.data = plainImage })
		l.start()
		l.pass()
		l.a.expectBarred("data are missing")
		if report := l.replication().Reports["a"]; l.a.kind() != local.Missing || l.b.kind() != local.Plain || !report.DiskFailed {
			l.t.Errorf("the nodes have data of the kinds %v and %v, and the primary reports %+v", l.a.kind(), l.b.kind(), report)
		}
	})
}

func TestSecondaryTakesOverFromAPrimaryWithoutData(t *testing.T) {
	for name, lose := range map[string]func(*host){
		"the image is gone":  func(m *host) { m.must(m.trash()) },
		"the image is plain": func(m *host) { m.must(m.replaceData(plainImage)) },
		"the disk is gone":   func(m *host) { m.change(func() { m.missing = true }) },
	} {
		t.Run(name, func(t *testing.T) {
			inSync(t, func(l *lab) {
				l.a.cutPower()
				lose(l.a)
				l.a.start()
				l.pass()
				l.change(func() { l.a.missing = false })
				l.expectServing(l.b, l.a)
			})
		})
	}
}

func TestConversionKeepsThePrimarysData(t *testing.T) {
	inLab(t, func(l *lab) {
		l.edit(hasData)
		l.change(func() {
			l.a.data = plainImage
			l.a.user = true
			l.b.data = plainImage
		})
		l.start()
		l.pass()
		l.a.expectBarred("a pod still uses the volume")
		l.change(func() { l.a.user = false })
		l.expectServing(l.a, l.b)
		if trashed := get(l, func() []int { return []int{l.a.trashed, l.b.trashed} }); !slices.Equal(trashed, []int{0, 1}) {
			l.t.Errorf("the nodes have trashed %v images, want only the secondary's", trashed)
		}
	})
}

func TestExclusive(t *testing.T) {
	t.Run("gives the secondary a full copy", func(t *testing.T) {
		inSync(t, func(l *lab) {
			l.begin(claims.Revert)
			l.b.ran()
			l.must(l.a.set.Exclusive(l.t.Context(), handle, func() error {
				l.pass()
				if r := l.replication(); r.InSync || r.Primary != "a" {
					l.t.Errorf("during the pause, the record is %+v", r)
				}
				l.a.expectBarred("being replaced")
				return l.a.replaceData(plainImage)
			}))
			l.edit(claims.Advance)
			l.expectServing(l.a, l.b)
			if commands := l.b.ran(); !slices.Contains(commands, "format") {
				l.t.Errorf("the secondary has kept its history: %v", commands)
			}
		})
	})
	t.Run("keeps both copies after a failure", func(t *testing.T) {
		inSync(t, func(l *lab) {
			l.b.ran()
			if err := l.a.set.Exclusive(l.t.Context(), handle, func() error { return fs.ErrInvalid }); !errors.Is(err, fs.ErrInvalid) {
				l.t.Errorf("got %v", err)
			}
			l.expectServing(l.a, l.b)
			if commands := l.b.ran(); slices.Contains(commands, "format") {
				l.t.Errorf("the secondary got a full copy: %v", commands)
			}
		})
	})
	t.Run("needs the primary and the control plane", func(t *testing.T) {
		inSync(t, func(l *lab) {
			l.change(func() { l.manual = true })
			l.a.setAway(true)
			replace := func() error { return errors.New("the data were replaced") }
			if err := l.b.set.Exclusive(l.t.Context(), handle, replace); !errors.Is(err, apierr.ErrConflict) {
				l.t.Errorf("on the secondary: %v", err)
			}
			if err := l.a.set.Exclusive(l.t.Context(), handle, replace); !errors.Is(err, apierr.ErrUnavailable) {
				l.t.Errorf("without the control plane: %v", err)
			}
			l.a.setAway(false)
			l.expectServing(l.a, l.b)
		})
	})
	t.Run("brings the first data", func(t *testing.T) {
		inLab(t, func(l *lab) {
			l.begin(claims.Import)
			l.start()
			l.pass()
			if report := l.replication().Reports["a"]; l.a.kind() != local.Missing || report.DiskFailed {
				l.t.Errorf("before the import, the primary has data of the kind %v, and reports %+v", l.a.kind(), report)
			}
			l.must(l.a.set.Exclusive(l.t.Context(), handle, func() error { return l.a.replaceData(plainImage) }))
			l.edit(claims.Advance)
			l.expectServing(l.a, l.b)
		})
	})
}

// The resync of c has cleared a part of the bitmap that recorded what b lacks (trap 11).
func TestFormerSecondaryGetsNewMetadata(t *testing.T) {
	replaceTwice := func(l *lab) {
		l.b.cutPower()
		l.change(func() { l.c.slowResync = true })
		l.commit(replicas.Replace, "c")
		l.expectServing(l.a, nil)
		l.commit(replicas.Replace, "b")
		l.expectServing(l.a, nil)
	}
	t.Run("when it returns to its role", func(t *testing.T) {
		inSync(t, func(l *lab) {
			replaceTwice(l)
			l.b.start()
			l.expectServing(l.a, l.b)
		})
	})
	t.Run("unless a person promotes it", func(t *testing.T) {
		inSync(t, func(l *lab) {
			replaceTwice(l)
			l.a.cutPower()
			l.b.ran()
			l.b.start()
			l.b.expectRetained(0)
			l.change(func() { // the person accepts the loss
				l.a.kernel().Complete = false
				l.b.kernel().Complete = true
			})
			l.commit(replicas.Force, "b")
			l.a.start()
			l.expectServing(l.b, l.a)
		})
	})
}

func TestDiscard(t *testing.T) {
	inSync(t, func(l *lab) {
		ctx := l.t.Context()
		for _, m := range []*host{l.a, l.b} {
			if err := m.set.Discard(ctx, l.current(), m.trash); !errors.Is(err, apierr.ErrConflict) {
				l.t.Errorf("the copy on %s: %v, want a conflict", m.name, err)
			}
		}
		l.commit(replicas.Replace, "c")
		l.expectServing(l.a, l.c)
		l.must(l.b.set.Discard(ctx, l.current(), l.b.trash)) // trash refuses an attached replica

		l.edit(func(v *corev1.PersistentVolume) *corev1.PersistentVolume {
			v.DeletionTimestamp = &metav1.Time{}
			v.Finalizers = nil
			return v
		})
		time.Sleep(2 * latency)
		for _, m := range []*host{l.a, l.c} {
			l.must(m.set.Discard(ctx, &corev1.PersistentVolume{Spec: l.current().Spec}, m.trash))
		}
		l.pass()
		l.edit(func(*corev1.PersistentVolume) *corev1.PersistentVolume { return nil })
		l.pass()
		for _, m := range l.all {
			m.expectNoWorker()
			if _, err := os.Stat(m.set.cfg.Disk.RecordFile(handle)); m.kind() != local.Missing || (err == nil) != (m == l.b) {
				l.t.Errorf("%s has data of the kind %v, and a record: %v", m.name, m.kind(), err)
			}
		}
	})
}

func (m *host) expectNoWorker() {
	m.t.Helper()
	sessions, err := os.ReadDir(m.config().RunDir)
	left := get(m.lab, func() int { return len(m.watchers) + len(m.links[len(m.links)-1]) })
	if err != nil || len(sessions) > 0 || left > 0 || m.state().Attached() {
		m.t.Errorf("%s has the sessions %v (%v), %d links and watchers, and the device %+v", m.name, sessions, err, left, m.state())
	}
}

func TestVanishedVolumeKeepsItsData(t *testing.T) {
	inSync(t, func(l *lab) {
		l.edit(func(*corev1.PersistentVolume) *corev1.PersistentVolume { return nil })
		l.pass()
		for _, m := range []*host{l.a, l.b} {
			m.expectNoWorker()
			if stored, err := loadRecord(m.set.cfg.Disk.RecordFile(handle)); err != nil || stored.ID == "" || m.kind() != local.Replicated {
				l.t.Errorf("%s has the record %+v (%v), and data of the kind %v", m.name, stored, err, m.kind())
			}
		}
	})
}

func TestOrphanedCopyBecomesLocalOnlyByUndelete(t *testing.T) {
	inSync(t, func(l *lab) {
		v := claims.WithoutReplication(l.current())
		l.edit(func(*corev1.PersistentVolume) *corev1.PersistentVolume { return nil })
		l.pass()
		l.edit(func(*corev1.PersistentVolume) *corev1.PersistentVolume { return v })
		if err := l.a.set.Recall(l.t.Context(), v); !errors.Is(err, replicas.ErrRefused) || l.a.kind() != local.Replicated {
			l.t.Errorf("without an undelete: %v, and data of the kind %v", err, l.a.kind())
		}
		l.begin(claims.Undelete)
		if err := l.a.set.Recall(l.t.Context(), l.current()); err != nil || l.a.kind() != local.Plain {
			l.t.Errorf("after an undelete: %v, and data of the kind %v", err, l.a.kind())
		}
	})
}

// convertBack does what the transfer does, up to the removal of the record.
func (l *lab) convertBack() {
	l.t.Helper()
	l.begin(claims.Unreplicate)
	l.commit(replicas.Drop, "")
	l.edit(claims.Advance)
	l.pass()
	if report := l.replication().Reports["a"]; report.Plain != claims.TransferOf(l.current()).ID || l.a.kind() != local.Plain {
		l.t.Fatalf("the primary reports %+v, and has data of the kind %v", report, l.a.kind())
	}
	l.edit(func(v *corev1.PersistentVolume) *corev1.PersistentVolume {
		return claims.WithoutReplication(claims.Advance(v))
	})
	l.pass()
}

func replicatedAnew(v *corev1.PersistentVolume) *corev1.PersistentVolume {
	return claims.WithReplication(v, claims.NewReplication("a", "b", 1000))
}

func TestConvertBackAndForth(t *testing.T) {
	inSync(t, func(l *lab) {
		l.convertBack()
		l.a.expectNoWorker()
		l.b.expectNoWorker()
		l.a.ran()
		l.must(errors.Join(l.a.set.Check(l.current()), l.a.set.Recall(l.t.Context(), l.current())))
		l.a.expectCommands()
		l.edit(replicatedAnew)
		l.expectServing(l.a, l.b)
		if trashed := get(l, func() int { return l.b.trashed }); trashed != 1 {
			l.t.Errorf("the secondary has trashed %d images, want its former copy", trashed)
		}
	})
}

func TestCopyOfAnotherReplicationDoesNotStart(t *testing.T) {
	inSync(t, func(l *lab) {
		l.edit(replicatedAnew)
		l.pass()
		l.a.expectBarred("may be stale")
		if state := l.a.state(); state.Attached() {
			l.t.Errorf("the device is %+v", state)
		}
		l.convertBack()
	})
}

func TestGrowth(t *testing.T) {
	inSync(t, func(l *lab) {
		l.b.setAway(true)
		l.edit(func(v *corev1.PersistentVolume) *corev1.PersistentVolume {
			v.Spec.Capacity[corev1.ResourceStorage] = *resource.NewQuantity(2*capacity, resource.BinarySI)
			return v
		})
		l.pass()
		if size := l.a.set.Size(handle); size != capacity {
			l.t.Errorf("before the secondary has grown, the size is %d", size)
		}
		l.b.setAway(false)
		l.expectServing(l.a, l.b)
		if size := l.a.set.Size(handle); size != 2*capacity {
			l.t.Errorf("the size is %d, want %d", size, 2*capacity)
		}
	})
}

func TestLyingPrimaryCannotFillTheDisk(t *testing.T) {
	inLab(t, func(l *lab) {
		l.change(func() { l.a.data = local.Replica{Kind: local.Plain, Size: 100 * capacity, Complete: true} })
		l.start()
		l.pass()
		if problem := l.replication().Reports["b"].Problem; !strings.Contains(problem, "expand the claim") || l.b.kind() != local.Missing {
			l.t.Errorf("the secondary reports %q, and has data of the kind %v", problem, l.b.kind())
		}
	})
}

func TestReportsOfASlowResync(t *testing.T) {
	inLab(t, func(l *lab) {
		l.cutLink(true)
		l.change(func() { l.b.slowResync = true })
		l.start()
		l.pass()
		if problem := l.replication().Reports["b"].Problem; problem != "no handshake with a" {
			l.t.Errorf("without a link, the secondary reports %q", problem)
		}
		l.cutLink(false)
		l.pass()
		before := get(l, func() int { return l.writes })
		l.pass()
		writes := get(l, func() int { return l.writes }) - before
		if report := l.replication().Reports["b"]; !report.Syncing || report.Percent == 0 || report.Complete || writes < 5 || writes > 6 {
			l.t.Errorf("after %d reports in a minute, the secondary reports %+v", writes, report)
		}
	})
}
