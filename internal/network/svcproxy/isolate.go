package svcproxy

import (
	"context"
	"slices"

	"github.com/wherry-project/wherry/internal/network/nft"
)

// commitAccepted commits the rules of all services and pods except those whose rules the kernel refuses.
func (t *table) commitAccepted(ctx context.Context, all *input) error {
	objects := func() (out []id) {
		for _, o := range all.objects() {
			out = append(out, o.id())
		}
		return out
	}
	commit := func() error {
		next := *all
		for i := range t.refused {
			if i.pod {
				next.pods = next.pods.Without(i.name)
			} else {
				next.Services = next.Services.Without(i.name)
			}
		}
		return t.commit(ctx, &next)
	}
	return t.refused.Commit(commit, objects, func(some []id) error { return t.try(ctx, all, some) })
}

// try returns an error unless the kernel accepts a table with only some of the objects.
func (t *table) try(ctx context.Context, all *input, some []id) error {
	empty := *all
	empty.Services = Services{}
	empty.pods = Services{}
	next := empty
	for _, i := range some {
		if o := all.find(i); o != nil && o.pod {
			next.pods = next.pods.With(*o)
		} else if o != nil {
			next.Services = next.Services.With(*o)
		}
	}
	changes, _ := newState(&empty).advance(&next)
	base := frame(&next)
	changes.AddSets = slices.Concat(base.Sets, changes.AddSets)
	changes.AddChains = slices.Concat(base.Chains, changes.AddChains)
	return nft.Try(ctx, t.rules, changes)
}
