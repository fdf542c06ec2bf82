package backupscheduler

import (
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// TestRestoreIsDisturbed acts before the node has replaced the data, or before the leader has recorded that.
func TestRestoreIsDisturbed(t *testing.T) {
	const beforeEffect, afterEffect = stepTime / 2, stepTime * 3 / 2
	newLeader := func(b *bed, _ string) { b.lead() }
	replace := func(b *bed, series string) { b.requestRestore(series, series, snapshotID(4)) }
	cancel := func(b *bed, series string) {
		v := b.entry(series).Volume.DeepCopy()
		delete(v.Annotations, claims.TransferAnnotation)
		b.put("persistentvolumes", v)
	}
	for _, c := range []struct {
		name  string
		after time.Duration
		act   func(b *bed, series string)
		data  string
		state claims.TransferState
	}{
		{"a new leader before the effect", beforeEffect, newLeader, "night 3", claims.Done},
		{"a new leader after the effect", afterEffect, newLeader, "night 3", claims.Done},
		{"another request before the effect", beforeEffect, replace, "night 4", claims.Done},
		{"another request after the effect", afterEffect, replace, "night 4", claims.Done},
		{"a cancelled restore replaces nothing", beforeEffect, cancel, "present", ""},
	} {
		run(t, c.name, func(b *bed) {
			series := fourNights(b)
			b.write(series, "present")
			b.requestRestore(series, series, snapshotID(3))
			b.lead()
			pass(c.after)
			c.act(b, series)
			pass(time.Minute)
			b.equal("data", b.read(series), "n1:"+c.data)
			b.equal("state", claims.TransferOf(b.entry(series).Volume).State, c.state)
		})
	}
}

func TestRestoreKeepsToItsRequest(t *testing.T) {
	run(t, "a result does not count for a later request", func(b *bed) {
		series := fourNights(b)
		b.requestRestore(series, series, snapshotID(3))
		first := b.entry(series)
		b.requestRestore(series, series, snapshotID(4))
		b.no(b.view().recordRestore(b.Context(), first, claims.Advance))
		b.equal("the volume is waiting", b.arriving(series), true)
	})
	run(t, "nothing is restored before the pods have been evicted", func(b *bed) {
		series := fourNights(b)
		b.write(series, "present")
		request := claims.Transfer{Kind: claims.Restore, Series: series, Snapshot: snapshotID(3), Evict: true}
		v, err := claims.Begin(b.entry(series).Volume, "n1", request)
		b.no(err)
		b.put("persistentvolumes", v)
		b.lead()
		pass(time.Minute)
		b.equal("data", b.read(series), "n1:present")
	})
}
