package inplace

import (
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
