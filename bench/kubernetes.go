package main

import (
	"context"
	"fmt"
	"strings"
)

// kubernetes measures Wherry beside Kubernetes.
func (b *bench) kubernetes(ctx context.Context) error {
	if b.against == "" {
		if err := checkUpstream(b.upstream); err != nil {
			return err
		}
	}
	n := b.counts()
	pulls := 0
	if b.steps.MatchString("pull") { // each image takes seconds to make
		pulls = 2 // the second is for the turn that counts system calls
	}
	images, err := b.newRegistry(ctx, n.layers, pulls)
	if err != nil {
		return err
	}
	upstream := product{
		name:     "Kubernetes",
		start:    func(s *system, ctx context.Context) { s.startUpstream(ctx, b.upstream) },
		versions: func(s *system, ctx context.Context) string { return s.upstreamVersions(ctx, b.upstream) },
		prelude:  fmt.Sprintf("PATH=%q:$PATH", b.upstream),
	}
	c, err := b.compare(ctx, upstream, images,
		scene{name: "lived-in", measure: (*pair).measureLivedIn, keepsHosts: true},
		scene{name: "empty", measure: (*pair).measureEmpty})
	if err != nil {
		return err
	}
	return b.publish("kubernetes", c, fmt.Sprintf("%s The big image has %d MB in %d layers, %d MB packed. The lived-in cluster has %v. "+
		"Its rounds share one installation, so its intervals leave out the spread between installations.",
		upstreamAbout, images.plain/1e6, strings.Count(n.layers, ",")+1, images.packed/1e6, n.household))
}
