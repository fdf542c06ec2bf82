package cli

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/testkit"
)

// volumeArchive returns the archive of a volume whose root directory has the owner 70 and is open to all.
func volumeArchive(t *testing.T, entries ...tar.Header) []byte {
	t.Helper()
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	checkError(t, w.WriteHeader(&tar.Header{Name: "./", Typeflag: tar.TypeDir, Mode: 0o777, Uid: 70}), "")
	for _, h := range entries {
		checkError(t, w.WriteHeader(&h), "")
	}
	checkError(t, w.Close(), "")
	return archive.Bytes()
}

// access is the owner and the permissions of a file.
type access struct {
	Owner uint32
	Mode  fs.FileMode
}

func accessTo(t *testing.T, file string) access {
	t.Helper()
	info, err := os.Lstat(file)
	if err != nil {
		t.Fatal(err)
	}
	return access{Owner: info.Sys().(*syscall.Stat_t).Uid, Mode: info.Mode().Perm()}
}

// TestExportGivesNoPrivileges checks that a pod cannot hand privileges to the users of the exporting machine.
func TestExportGivesNoPrivileges(t *testing.T) {
	testkit.NeedsRoot(t)
	bindService := map[string]string{
		"SCHILY.xattr.security.capability": "\x01\x00\x00\x02\x00\x04" + strings.Repeat("\x00", 14),
	}
	open := access{Owner: 70, Mode: 0o777}
	closed := access{Mode: 0o700}
	for _, tt := range []struct {
		name string
		file tar.Header
		want access
	}{
		{"an ordinary program", tar.Header{Mode: 0o755}, open},
		{"a link", tar.Header{Typeflag: tar.TypeSymlink, Linkname: "/usr/bin/passwd"}, open},
		{"setuid", tar.Header{Mode: 0o4755}, closed},
		{"setgid", tar.Header{Mode: 0o2755}, closed},
		{"capabilities", tar.Header{Mode: 0o755, PAXRecords: bindService}, closed},
		{"a device", tar.Header{Typeflag: tar.TypeChar, Mode: 0o666, Devmajor: 1, Devminor: 3}, closed},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c, out := testVolumeCommands("")
			dir := filepath.Join(t.TempDir(), "new")
			tt.file.Name = "./bin/file"
			checkError(t, c.writeArchive(t.Context(), dir, bytes.NewReader(volumeArchive(t, tt.file))), "")
			checkEqual(t, "access to the directory", accessTo(t, dir), tt.want)
			checkEqual(t, "a warning", strings.Contains(out.String(), `because "./bin/file"`), tt.want == closed)
			files, err := fs.Glob(os.DirFS(dir), "*/*")
			checkError(t, err, "")
			checkEqual(t, "files", files, []string{"bin/file"})
		})
	}
}

func TestExportIsClosedMeanwhile(t *testing.T) {
	testkit.NeedsRoot(t)
	c, _ := testVolumeCommands("")
	dir := t.TempDir()
	checkError(t, errors.Join(os.Chown(dir, 70, 70), os.Chmod(dir, 0o777)), "")
	from, to := io.Pipe()
	defer to.Close()
	done := make(chan error, 1)
	go func() { done <- c.writeArchive(t.Context(), dir, from) }()
	const record = 10240 // tar reads that much at a time
	_, err := to.Write(append(volumeArchive(t, tar.Header{Name: "./sh", Mode: 0o4755}), make([]byte, record)...))
	checkError(t, err, "")
	testkit.Eventually(t, time.Minute, func() error {
		if files, err := fs.Glob(os.DirFS(dir), "*/sh"); len(files) == 0 {
			return errors.Join(errors.New("tar has not extracted the program"), err)
		}
		return nil
	})
	checkEqual(t, "access meanwhile", accessTo(t, dir), access{Mode: 0o700})
	to.CloseWithError(errors.New("node lost"))
	checkError(t, <-done, "is incomplete")
	checkEqual(t, "access after a failure", accessTo(t, dir), access{Mode: 0o700})
}

func TestExportFollowsNoLink(t *testing.T) {
	testkit.NeedsRoot(t)
	c, _ := testVolumeCommands("")
	archive := volumeArchive(t,
		tar.Header{Name: "./dir/", Typeflag: tar.TypeDir, Mode: 0o755},
		tar.Header{Name: "./link", Typeflag: tar.TypeSymlink, Linkname: "dir"},
		tar.Header{Name: "./link/file", Mode: 0o644},
	)
	checkError(t, c.writeArchive(t.Context(), t.TempDir(), bytes.NewReader(archive)), "is incomplete")
}

// meddler is an empty reader that runs a function when it is read.
type meddler func()

func (m meddler) Read([]byte) (int, error) {
	m()
	return 0, io.EOF
}

// TestExportFollowsNoSwappedDirectory checks a destination that a container has mounted, or whose parent it has mounted.
func TestExportFollowsNoSwappedDirectory(t *testing.T) {
	testkit.NeedsRoot(t)
	for _, swapped := range []string{"out/incomplete-*", "out"} {
		c, _ := testVolumeCommands("")
		mount := t.TempDir()
		host := t.TempDir()
		checkError(t, errors.Join(os.Chmod(host, 0o755), os.WriteFile(host+"/secret", nil, 0o600)), "")
		swap := meddler(func() {
			staging, err := filepath.Glob(mount + "/out/incomplete-*")
			checkError(t, err, "")
			if swapped == "out" {
				checkError(t, errors.Join(os.Rename(mount+"/out", mount+"/aside"), os.Mkdir(mount+"/out", 0o755)), "")
			} else {
				checkError(t, os.Rename(staging[0], mount+"/out/aside"), "")
			}
			checkError(t, os.Symlink(host, staging[0]), "")
		})
		archive := io.MultiReader(bytes.NewReader(volumeArchive(t, tar.Header{Name: "./file", Mode: 0o644})), swap)
		t.Log(swapped, c.writeArchive(t.Context(), mount+"/out", archive))
		files, err := fs.Glob(os.DirFS(host), "*")
		checkError(t, err, "")
		checkEqual(t, swapped+": the machine's files", files, []string{"secret"})
		checkEqual(t, swapped+": access to the machine's directory", accessTo(t, host), access{Mode: 0o755})
	}
}

// TestExportFollowsALinkOnlyToAnEmptyDirectory checks a link that appears after the command has checked its arguments.
func TestExportFollowsALinkOnlyToAnEmptyDirectory(t *testing.T) {
	testkit.NeedsRoot(t)
	c, _ := testVolumeCommands("")
	host := t.TempDir()
	link := t.TempDir() + "/out"
	checkError(t, os.Symlink(host, link), "")
	archive := volumeArchive(t, tar.Header{Name: "./file", Mode: 0o644})
	checkError(t, c.writeArchive(t.Context(), link, bytes.NewReader(archive)), "")
	checkError(t, c.writeArchive(t.Context(), link, bytes.NewReader(archive)), "has changed")
	checkEqual(t, "access to the directory", accessTo(t, host), access{Owner: 70, Mode: 0o777})
}

// TestExportWithoutRootMovesReadOnlyDirectories needs moveUp to change their modes, and to restore them.
func TestExportWithoutRootMovesReadOnlyDirectories(t *testing.T) {
	testkit.NeedsRoot(t)
	const user = 70
	dir := t.TempDir()
	checkError(t, os.Chown(dir, user, user), "")
	root, err := os.OpenRoot(dir)
	checkError(t, err, "")
	defer root.Close()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		done <- errors.Join(unix.Setfsuid(user), root.Mkdir("staging", 0o700), root.Mkdir("staging/locked", 0o500), moveUp(root, "staging"))
	}()
	checkError(t, <-done, "")
	checkEqual(t, "access to the moved directory", accessTo(t, dir+"/locked"), access{Owner: user, Mode: 0o500})
	files, err := fs.Glob(os.DirFS(dir), "*")
	checkError(t, err, "")
	checkEqual(t, "files", files, []string{"locked"})
}
