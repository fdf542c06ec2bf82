package history

import (
	"testing"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

func TestCopiesWithCollidingIDsAreListed(t *testing.T) {
	// In the trash of n1 and of n2, these handles have the same ID.
	const (
		forged = "v-78299"
		honest = "v-22121"
		shared = "c45870cd"
	)
	inTrash := func(b *bed, node, handle string) points.Copy {
		if id := points.IDOf(node, points.Trash, handle); id != shared {
			b.Fatalf("%s on %s has the ID %s, want %s", handle, node, id, shared)
		}
		return points.Copy{ID: shared, Namespace: "shop", Claim: "data", Form: points.Trash, Node: node, Handle: handle}
	}
	wantTwoPoints := func(b *bed, reported ...points.Copy) {
		c, err := newCatalog(b.state(), "shop")
		b.no(err)
		c.add(reported)
		h, err := c.history(api.Key{})
		b.no(err)
		if len(h.Points) != 2 {
			b.Fatalf("got the points %+v, want two", h.Points)
		}
		for _, p := range h.Points {
			if _, err := h.Named(p.ID()); err != nil {
				b.Errorf("the ID %s selects no point: %v", p.ID(), err)
			}
		}
	}
	run(t, "another node's copy", func(b *bed) {
		repeated := inTrash(b, "n1", forged)
		wantTwoPoints(b, repeated, repeated, inTrash(b, "n2", honest))
	})
	run(t, "a backup", func(b *bed) {
		series := backupcatalog.Series{Name: "data_" + string(b.namespace), Claim: newClaim("data"), NamespaceUID: b.namespace}
		series.Add(backupcatalog.Generation{ID: shared, Time: ago(1), Consistent: true})
		put(b, b.config.Key(series.Name), series)
		wantTwoPoints(b, inTrash(b, "n1", forged))
	})
}
