package updatepoints

import (
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

func TestPointStaysWhileARestoreNeedsIt(t *testing.T) {
	inProject(t, func(p *project) {
		needed := p.update("db", "")
		data := p.copies[0]
		setPhase := func(phase restorerecord.Phase) {
			l := must(restorerecord.Load(p.state(), "shop"))
			l.Restores = []*restorerecord.Restore{{Phase: phase, Plan: restorerecord.Plan{Source: restorerecord.Source{Restore: needed}}}}
			if err := l.Save(p.Context(), p.Store); err != nil {
				p.Fatal(err)
			}
		}
		setPhase(restorerecord.Failed)
		for range keepPoints {
			p.update("db", "")
		}
		p.expect("the oldest copy", p.copies[:1], data)
		time.Sleep(rollback.KeepSnapshots)
		p.expect("points after a week", p.ids(), needed)
		p.expect("objects", namesOf(must(restorerecord.Replaced(p.state(), needed))), "db=2")
		setPhase(restorerecord.Done)
		p.expect("points after the restore", p.ids())
	})
}

func TestPointOfTwoServicesStaysForEither(t *testing.T) {
	inProject(t, func(p *project) {
		plan := must(p.Plan(p.Context(), "shop", map[string]string{"db": "new=", "other": "new="}))
		both := must(p.Make(p.Context(), plan, ""))
		var later []string
		for _, service := range []string{"db", "other"} {
			for range keepPoints {
				p.expect("the oldest point", p.ids()[:1], both)
				later = append(later, p.update(service, ""))
			}
		}
		p.expect("points", p.ids(), later...)
	})
}

func TestRepeatedFailuresDisplaceNoPoint(t *testing.T) {
	inProject(t, func(p *project) {
		good := point{ID: p.update("app", "")}
		p.broken = "/srv/db"
		for range keepPoints + 1 {
			time.Sleep(time.Minute)
			if _, err := p.Make(p.Context(), p.planFor("app"), ""); err == nil {
				p.Fatal("a point was made without its database")
			}
		}
		p.expect("points and copies", append(p.ids(), p.copies...), good.ID, good.copyName(0), good.copyName(1))
	})
}
