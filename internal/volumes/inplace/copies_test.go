package inplace

import (
	"context"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"testing"
)

func TestCopyReturnsMoreThanOnce(t *testing.T) {
	b := newBed(t)
	b.no(b.CheckCopy(t.Context(), b.path))
	b.no(b.Copy(t.Context(), "C", b.path, "stamp"))
	for _, id := range []string{"A", "B"} {
		b.write(b.path, "migrated")
		r := b.replacement(nil)
		r.ID = id
		r.From = "C"
		b.no(b.Replace(t.Context(), r))
		b.holds(b.path, "file=old")
	}
	b.no(b.ExpireCopy(t.Context(), "C"))
	b.no(b.ExpireCopy(t.Context(), "A")) // no copy, so it stays
	b.holds(b.home, ".wherry-A/former/file=migrated .wherry-B/former/file=migrated data/file=old")
}

func TestCopyKeepsAllAttributes(t *testing.T) {
	b := newBed(t)
	run := func(dir, script string) string {
		out, err := exec.CommandContext(t.Context(), "sh", "-ec", "cd "+dir+"; "+script).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return string(out)
	}
	run(b.path, "mkdir sub; ln file sub/hard; mkfifo pipe; ln -s "+b.outside+" link; truncate -s 8M holes; echo x >>holes; "+
		"truncate -s 16M holes; chown -hR 70:71 .; chmod 4750 file; chmod 2710 . sub")
	b.no(b.Copy(t.Context(), "C", b.path, "stamp"))
	const list = `find . -printf '%p %y %m %U:%G %n %l' \( -type l -o -printf %T@ \) -printf '\n' | sort; cksum file holes; du -m holes`
	if want, got := run(b.path, list), run(b.home+"/.wherry-C/former", list); got != want {
		t.Errorf("the copy has\n%s\nwant\n%s", got, want)
	}
}

// meddlingContext calls meddle whenever a copy checks whether it was cancelled.
type meddlingContext struct {
	context.Context
	meddle func()
}

func (c meddlingContext) Err() error {
	c.meddle()
	return c.Context.Err()
}

// TestCopyFollowsNoLinkInItsTarget checks that a container's root, which can enter the workspace if it mounts the parent
// directory, cannot make a copy write elsewhere.
func TestCopyFollowsNoLinkInItsTarget(t *testing.T) {
	for _, name := range []string{"/sub", "/sub/new"} {
		b := newBed(t)
		b.no(os.Mkdir(b.path+"/sub", 0o777))
		b.no(os.WriteFile(b.path+"/sub/new", []byte("planted"), 0o644))
		b.no(os.Chmod(b.outside, 0o700))
		target := t.TempDir()
		from, err := openPath(b.path)
		b.no(err)
		to, err := openPath(target)
		b.no(err)
		swapped := false
		ctx := meddlingContext{t.Context(), func() {
			if !swapped && os.Rename(target+name, target+"/aside") == nil {
				swapped = true
				b.no(os.Symlink(b.outside, target+name))
			}
		}}
		t.Log(name, copyTree(ctx, from, to), from.Close(), to.Close())
		info, err := os.Stat(b.outside)
		b.no(err)
		if !swapped || info.Mode().Perm() != 0o700 {
			t.Errorf("%s: swapped is %v, and the link's target has the mode %v; want true and 0700", name, swapped, info.Mode())
		}
	}
}

func TestInterruptedCopyIsNoCopy(t *testing.T) {
	for steps := 1; steps <= 3; steps++ {
		b := newBed(t)
		left := steps
		b.afterStep = func() {
			left--
			if left == 0 {
				runtime.Goexit()
			}
		}
		var copying sync.WaitGroup
		copying.Go(func() {
			t.Errorf("the copy has outlived step %d: %v", steps, b.Copy(t.Context(), "C", b.path, "stamp"))
		})
		copying.Wait()
		b.no(b.Sweep(t.Context(), 0))
		b.holds(b.home, untouched)
	}
}

const copied = ".wherry-C/former/file=old "

func TestCopyOverwritesNoEarlierCopy(t *testing.T) {
	b := newBed(t)
	b.no(b.Copy(t.Context(), "C", b.path, "first"))
	b.write(b.path, "migrated")
	b.refuses(b.Copy(t.Context(), "C", b.path, "second"), "exists")
	b.holds(b.home, copied+"data/file=migrated")
	if list := b.List(); len(list) != 1 || list[0].Stamp != "first" {
		t.Errorf("got the copies %+v, want the first", list)
	}
}

func TestCancelledCopyLeavesNothing(t *testing.T) {
	b := newBed(t)
	ctx, cancel := context.WithCancel(t.Context())
	b.afterStep = cancel
	b.refuses(b.Copy(ctx, "C", b.path, "stamp"), "canceled")
	b.no(b.Copy(t.Context(), "C", b.path, "stamp")) // a record or a workspace would be in the way
	b.holds(b.home, copied+untouched)
}

func TestCopyThatSomebodyNeedsDoesNotExpire(t *testing.T) {
	b := newBed(t)
	b.no(b.Copy(t.Context(), "C", b.path, "stamp"))
	end := b.use(b.home + "/.wherry-C/former")
	b.refuses(b.ExpireCopy(t.Context(), "C"), "stays")
	end()
	b.write(b.home+"/.wherry-C/former", "edited")
	b.no(b.ExpireCopy(t.Context(), "C"))
	b.holds(b.home, ".wherry-C/former/file=edited "+untouched)
}

func TestReturnToACopyKilledAtEveryStep(t *testing.T) {
	const before, after = copied + "data/file=migrated", ".wherry-A/former/file=migrated " + copied + untouched
	for step, died := 1, true; died; step++ {
		b := newBed(t)
		b.no(b.Copy(t.Context(), "C", b.path, "stamp"))
		b.write(b.path, "migrated")
		r := b.replacement(nil)
		r.From = "C"
		died = b.killedAt(step, r)
		b.no(b.Sweep(t.Context(), 0))
		b.holds(b.home, before, after)
		b.no(b.Replace(t.Context(), r))
		b.holds(b.home, after)
	}
}

func TestLostCopyReplacesNothing(t *testing.T) {
	b := newBed(t)
	b.no(b.Copy(t.Context(), "C", b.path, "stamp"))
	b.no(os.RemoveAll(b.home + "/.wherry-C/former"))
	r := b.replacement(nil)
	r.From = "C"
	b.refuses(b.Replace(t.Context(), r), "no such file")
	b.holds(b.home, untouched)
}
