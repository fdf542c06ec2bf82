package volumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/testkit"
)

// scripted returns a new directory in which a shell script has run.
func scripted(t *testing.T, script string) string {
	t.Helper()
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	runIn(t, dir, "chmod 777 .\n"+script)
	return dir
}

func runIn(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.Command("sh", "-ec", "umask 022\n"+script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// listing has a line for each file below dir.
func listing(t *testing.T, dir string) string {
	t.Helper()
	return runIn(t, dir, `find . -type f -printf '%p %m %U:%G %n ' -exec cat {} \; -printf '\n' `+
		`-o -type l -printf '%p %U:%G %l\n' -o -printf '%p %y %m %U:%G\n' | LC_ALL=C sort`)
}

func checkListing(t *testing.T, dir, want string) {
	t.Helper()
	if diff := cmp.Diff(want, listing(t, dir)); diff != "" {
		t.Errorf("the files (-want +got):\n%s", diff)
	}
}

// treeOf returns the files below dir. If before is not nil, it is called before each file.
func treeOf(dir string, before func(name string) error) Tree {
	return func(visit func(name, file string) error) error {
		return fs.WalkDir(os.DirFS(dir), ".", func(name string, _ fs.DirEntry, err error) error {
			if err == nil && before != nil {
				err = before(name)
			}
			if err != nil {
				return err
			}
			return visit(name, dir+"/"+name)
		})
	}
}

// whileCopying returns the files below dir, and calls do before each file that is copied into a volume.
func whileCopying(dir, volume string, do func(name string) error) Tree {
	return treeOf(dir, func(name string) error {
		if _, err := os.Lstat(filepath.Join(volume, stagingDir)); err == nil {
			return do(name)
		}
		return nil
	})
}

func mustFill(t *testing.T, f Fill) int {
	t.Helper()
	n, err := open(t).Fill(t.Context(), f)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

const (
	imageScript = `mkdir -p d/e; printf one >a; printf two >d/b; ln d/b d/e/c; ln -s /etc/passwd out; ln -s ../.. d/up
		chown -hR 999:998 .; chmod 600 a; chmod 3750 d; chmod 750 .; touch -d @1000000000 d/b d`
	imageListing = `. d 750 999:998
./a 600 999:998 1 one
./d d 3750 999:998
./d/b 644 999:998 2 two
./d/e d 755 999:998
./d/e/c 644 999:998 2 two
./d/up 999:998 ../..
./out 999:998 /etc/passwd
`
	emptyListing = ". d 777 0:0\n"
)

func TestFillCopiesFiles(t *testing.T) {
	volume := scripted(t, "")
	if n := mustFill(t, Fill{Volume: volume, From: treeOf(scripted(t, imageScript), nil)}); n != 7 {
		t.Errorf("copied %d files, want 7", n)
	}
	checkListing(t, volume, imageListing)
	if got := runIn(t, volume, "stat -c %Y d d/b"); got != "1000000000\n1000000000\n" {
		t.Errorf("the modification times are %q", got)
	}
}

func TestFill(t *testing.T) {
	for _, tt := range []struct {
		name, volume, image, subPath string
		group                        *int64
		want                         string
	}{
		{name: "data stay", volume: "printf mine >a", image: imageScript, want: emptyListing + "./a 644 0:0 1 mine\n"},
		{name: "a hidden directory is data", volume: "mkdir .x", image: imageScript, want: emptyListing + "./.x d 755 0:0\n"},
		{name: "lost+found is no data, and stays", volume: "mkdir lost+found; printf found >lost+found/1",
			image: "mkdir lost+found; : >lost+found/2; printf one >a",
			want:  emptyListing + "./a 644 0:0 1 one\n./lost+found d 755 0:0\n./lost+found/1 644 0:0 1 found\n"},
		{name: "an empty directory gives its owner", image: "chown 70:71 .; chmod 700 .", want: ". d 700 70:71\n"},
		{name: "no privileges", image: "printf x >su; chmod 6755 su; mkfifo pipe; mknod null c 1 3",
			want: emptyListing + "./su 755 0:0 1 x\n"},
		{name: "the image cannot forge a copy", image: "mkdir -p .wherry-copy/complete; : >.wherry-copy/complete/x; printf one >a",
			want: emptyListing + "./a 644 0:0 1 one\n"},
		{name: "fsGroup", image: "printf one >a; chmod 400 a; chmod 700 .", group: new(int64(5)),
			want: ". d 2770 0:5\n./a 660 0:5 1 one\n"},
		{name: "fsGroup of a link", image: "ln -s a l", group: new(int64(5)), want: ". d 2777 0:5\n./l 0:5 a\n"},
		{name: "subPath", volume: "printf mine >a", subPath: "s", image: "printf one >a; chown 7 .",
			want: emptyListing + "./a 644 0:0 1 mine\n./s d 777 7:0\n./s/a 644 0:0 1 one\n"},
		{name: "subPath is a file", volume: ": >s", subPath: "s", image: imageScript, want: emptyListing + "./s 644 0:0 1 \n"},
		{name: "an interrupted move ends, and replaces nothing", image: "printf other >z",
			volume: "mkdir -p .wherry-copy/complete; printf one >a; printf mine >c; " +
				"cd .wherry-copy/complete; printf two >b; : >c; chown 7 .",
			want: ". d 755 7:0\n./a 644 0:0 1 one\n./b 644 0:0 1 two\n./c 644 0:0 1 mine\n"},
		{name: "an interrupted move ends before a subPath is created", subPath: "s", image: "printf other >z",
			volume: "mkdir -p .wherry-copy/complete/s; printf one >.wherry-copy/complete/s/a",
			want:   ". d 755 0:0\n./s d 755 0:0\n./s/a 644 0:0 1 one\n"},
		{name: "data beside an interrupted copy", volume: "mkdir -p .wherry-copy/partial/d; printf mine >a", image: imageScript,
			want: emptyListing + "./a 644 0:0 1 mine\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			volume := scripted(t, tt.volume)
			mustFill(t, Fill{Volume: volume, SubPath: tt.subPath, From: treeOf(scripted(t, tt.image), nil), FSGroup: tt.group})
			checkListing(t, volume, tt.want)
		})
	}
}

func TestFillHappensOnce(t *testing.T) {
	image := treeOf(scripted(t, ": >a"), nil)
	for _, before := range []string{"", ": >mine"} {
		volume := scripted(t, before)
		if err := unix.Setxattr(volume, "user.probe", nil, 0); err != nil {
			t.Skip("the file system has no extended attributes:", err)
		}
		mustFill(t, Fill{Volume: volume, From: image})
		runIn(t, volume, "rm ./*")
		mustFill(t, Fill{Volume: volume, From: image})
		checkListing(t, volume, emptyListing)
	}
}

func TestFillAfterImagesWithoutFiles(t *testing.T) {
	volume := scripted(t, "")
	missing := func(func(name, file string) error) error { return nil }
	for _, from := range []Tree{nil, missing, treeOf(scripted(t, ""), nil), treeOf(scripted(t, imageScript), nil)} {
		checkListing(t, volume, emptyListing)
		mustFill(t, Fill{Volume: volume, From: from})
	}
	checkListing(t, volume, imageListing)
}

// TestFillAfterKill continues from the state of the volume before each file.
func TestFillAfterKill(t *testing.T) {
	volume, image := scripted(t, ""), scripted(t, imageScript)
	var states []string
	mustFill(t, Fill{Volume: volume, From: whileCopying(image, volume, func(string) error {
		states = append(states, scripted(t, "cp -a '"+volume+"/.' ."))
		return nil
	})})
	if len(states) != 8 {
		t.Fatalf("got %d states, want 8", len(states))
	}
	for _, state := range states {
		if got := runIn(t, state, "ls -A"); got != stagingDir+"\n" {
			t.Errorf("during the copy, the volume has %q", got)
		}
		mustFill(t, Fill{Volume: state, From: treeOf(image, nil)})
		checkListing(t, state, imageListing)
	}
}

// TestFillOfLargeFile copies a file of several chunks.
func TestFillOfLargeFile(t *testing.T) {
	volume, image := scripted(t, ""), scripted(t, fmt.Sprintf("truncate -s %d a; printf end >>a", copyChunk))
	mustFill(t, Fill{Volume: volume, From: treeOf(image, nil)})
	runIn(t, volume, "cmp a '"+image+"/a'")
}

func TestFillNeedsInodes(t *testing.T) {
	dir := must(os.Open(t.TempDir()))(t)
	defer dir.Close()
	var st unix.Statfs_t
	noError(t, unix.Fstatfs(int(dir.Fd()), &st))
	if st.Files == 0 {
		t.Skip("the file system has no limit of inodes")
	}
	if err := (treeSize{inodes: 1 << 63}).fitsInto(dir); err == nil || !strings.Contains(err.Error(), "enlarge") {
		t.Errorf("got %v, want the advice to enlarge the volume", err)
	}
}

func TestFillYieldsToWriter(t *testing.T) {
	volume := scripted(t, "")
	n := mustFill(t, Fill{Volume: volume, From: whileCopying(scripted(t, imageScript), volume, func(string) error {
		runIn(t, volume, "printf mine >a")
		return nil
	})})
	if n != 0 {
		t.Errorf("reported %d files, want 0", n)
	}
	checkListing(t, volume, emptyListing+"./a 644 0:0 1 mine\n")
}

func TestCancelledFillLeavesNothing(t *testing.T) {
	volume := scripted(t, "")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err := open(t).Fill(ctx, Fill{Volume: volume, From: whileCopying(scripted(t, imageScript), volume, func(name string) error {
		if name == "d/e" {
			cancel()
		}
		return nil
	})})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the cancellation", err)
	}
	checkListing(t, volume, emptyListing)
}

func TestFillRefuses(t *testing.T) {
	outside := scripted(t, "mkdir complete; : >complete/x")
	for _, tt := range []struct{ name, volume, subPath, image, want string }{
		{name: "a user's directory", volume: "mkdir -p .wherry-copy/complete; chown 1000 .wherry-copy", want: "rename it"},
		{name: "a link for the copy", volume: "ln -s " + outside + " .wherry-copy", want: "rename it"},
		{name: "a link for its files", volume: "mkdir .wherry-copy; ln -s " + outside + " .wherry-copy/complete", want: "not a directory"},
		{name: "a link for the subPath", volume: "ln -s " + outside + " s", subPath: "s", want: "escapes"},
		{name: "too large", image: "for i in $(seq 100); do truncate -s 1T $i; done", want: "enlarge"},
		{name: "too deep", image: "mkdir -p " + strings.Repeat("d/", maxFillDepth+1), want: "levels"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			volume := scripted(t, tt.volume)
			inside, beyond := listing(t, volume), listing(t, outside)
			// Without the check of its size, the large image would fill the machine's disk.
			image := whileCopying(scripted(t, tt.image), volume, func(string) error { return errors.New("the copy has begun") })
			_, err := open(t).Fill(t.Context(), Fill{Volume: volume, SubPath: tt.subPath, From: image})
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want an error with %q", err, tt.want)
			}
			checkListing(t, volume, inside)
			checkListing(t, outside, beyond)
		})
	}
}

// TestFillStaysInside replaces a directory of the copy by a link, as a running container could.
func TestFillStaysInside(t *testing.T) {
	volume, outside := scripted(t, ""), scripted(t, "printf secret >b")
	before := listing(t, outside)
	_, err := open(t).Fill(t.Context(), Fill{Volume: volume, From: whileCopying(scripted(t, imageScript), volume, func(name string) error {
		if name == "d/e" {
			runIn(t, volume, fmt.Sprintf("cd %s/%s; mv d moved; ln -s %s d", stagingDir, partialDir, outside))
		}
		return nil
	})})
	if err == nil {
		t.Error("the hard link through the symbolic link was created")
	}
	checkListing(t, outside, before)
}

func TestConcurrentFills(t *testing.T) {
	s, volume, image := open(t), scripted(t, ""), scripted(t, imageScript)
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			if _, err := s.Fill(t.Context(), Fill{Volume: volume, From: treeOf(image, nil)}); err != nil {
				t.Error(err)
			}
			if entries, err := os.ReadDir(volume); err != nil || len(entries) != 3 {
				t.Errorf("after Fill, the volume has %v, %v", entries, err)
			}
		})
	}
	all.Wait()
	checkListing(t, volume, imageListing)
}
