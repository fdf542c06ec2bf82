package script

import (
	"context"
	"slices"
)

// Replay runs a script, and reports whether it has failed in the expected way. It returns the part that has run, with the commands.
type Replay func(Script) (Script, bool)

// Shrink leaves calls out of a failing script, as long as the rest still fails. It returns the shortest failing script that it has
// found when no single call can be left out, or when ctx ends. The method is delta debugging (Zeller and Hildebrandt, 2002).
func Shrink(ctx context.Context, failing Script, replay Replay) Script {
	for size := len(failing.Calls()) - 1; size > 0; size = min(size/2, len(failing.Calls())-1) {
		failing = dropChunks(ctx, failing, size, replay)
	}
	return failing
}

// dropChunks tries to leave out each run of size calls. The first calls go first, because the cause is usually near the end.
func dropChunks(ctx context.Context, failing Script, size int, replay Replay) Script {
	for start := 0; start < len(failing.Calls()) && size < len(failing.Calls()) && ctx.Err() == nil; {
		calls := failing.Calls()
		dropped := calls[start:min(start+size, len(calls))]
		if shorter, fails := replay(failing.Select(func(c *Call) bool { return !slices.Contains(dropped, c) })); fails {
			failing = shorter
		} else {
			start += size
		}
	}
	return failing
}
