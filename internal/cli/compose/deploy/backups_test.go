package deploy

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
)

// backsUp checks the directories that the pods name for backups. A dot stands for the project's directory.
func (w *fixture) backsUp(want ...string) {
	w.t.Helper()
	var got []string
	for _, path := range w.paths("pods/") {
		pod := w.pod(path)
		for _, dir := range podspec.DirectoriesOf(pod.Annotations, &pod.Spec) {
			got = append(got, strings.Replace(dir, w.dir, ".", 1))
		}
	}
	if !slices.Equal(got, want) {
		w.t.Errorf("the pods name %q for backups, want %q", got, want)
	}
}

func (w *fixture) below(name string) []string { return []string{filepath.Join(w.dir, name)} }

func TestWhichMountsAreBackedUp(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, mount, printed string
		want                 []string
	}{
		{"a directory", "./data:/d", "/data (1Mi)  Included in backups", []string{"./data"}},
		{"a new directory", "./new/sub:/d", "/new/sub  Included in backups", []string{"./new/sub"}},
		{"read-only", "./data:/d:ro", "/data  Read-only, so in no backup", nil},
		{"a file", "./data/rows:/d", "it is no directory: on the node, `--copy ", nil},
		{"through a link", "./link/sub:/d", "/data/sub, and pass that to --backup", nil},
		{"the project's directory", ".:/d", "`--backup ", nil},
		{"elsewhere", "/wherry-media:/d", "`--backup /wherry-media`", nil},
		{"keys", "./.ssh:/d", "files of the system or of a user account", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newFixture(t)
			w.write("data/rows", "1")
			w.link("link", "data")
			w.up(database(c.mount), UpOptions{})
			w.backsUp(c.want...)
			w.printed(c.printed)
		})
	}
}

func TestNoBackupIsPromisedWithoutRepository(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.HasBackups = func(context.Context) (bool, error) { return false, nil }
	w.up(database("./data:/d"), UpOptions{})
	w.backsUp("./data")
	w.printed("/data  Not backed up until you run `wherry backup configure`")
}

func TestBackupFlagsAreRemembered(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	const file = "services: {db: {image: app, restart: always, volumes: [./data:/a, ./cache:/b, /wherry-media:/c, ./file:/d]}}"
	w.write("file", "1")
	w.up(file, UpOptions{Backup: []string{"/wherry-media"}, NoBackup: w.below("cache")})
	w.up(file, UpOptions{})
	w.backsUp("./data", "/wherry-media")
	w.printed("/cache  Not backed up, by --no-backup")

	onNode := w.dir
	w.Host = HostID{"laptop", "laptop"}
	w.dir = t.TempDir()
	if log := w.up(file, UpOptions{}); !slices.Equal(log, []string{"update " + recordPath}) {
		t.Errorf("an up on another machine has written %q, want only the record", log)
	}
	w.up(file, UpOptions{Backup: w.below("cache")})
	w.Host = HostID{"n1", "n1"}
	w.dir = onNode
	w.backsUp("./data", "./cache", "/wherry-media")

	delete(w.objects, recordPath)
	w.up(file, UpOptions{})
	w.backsUp("./data", "./cache", "/wherry-media")
}

func TestBackupFlagsThatCannotWork(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	const file = "services: {db: {image: app, volumes: [./a:/a, ./a/sub:/b, ./file:/c]}, web: {image: app, volumes: [./a:/a]}}"
	w.write("file", "1")
	w.refused(w.tryUp(file, UpOptions{Backup: w.below("typo")}), "no service writes to this path")
	w.refused(w.tryUp(file, UpOptions{Backup: w.below("file")}), "it is no directory")
	w.refused(w.tryUp(file, UpOptions{NoBackup: w.below("a/sub")}), "a part of a directory that is backed up")
	w.refused(w.tryUp(file, UpOptions{NoBackup: w.below("a"), Services: []string{"db"}}), "other services write to it")
	w.refused(w.tryUp(file, UpOptions{NoBackup: w.below("a"), Backup: w.below("a")}), "both name")
}

func TestRealPathOfALinkLeavesNoDataBehind(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	disk := w.write(filepath.Join(t.TempDir(), "rows"), "1")
	w.link("data", disk)
	w.up(database("./data:/d"), UpOptions{})
	w.up(database(disk+":/d"), UpOptions{Backup: []string{disk}})
	w.backsUp(disk)
}

func TestLostDirectoryWithABackupDoesNotStartEmpty(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	dir := w.write("data/rows", "1")
	w.SavedData = func(context.Context, string) ([]string, error) { return []string{"n1:" + dir}, nil }
	w.up(database("./data:/d"), UpOptions{})
	w.must(os.RemoveAll(dir))
	w.refused(w.tryUp(database("./data:/d"), UpOptions{}), "a backup has its files", "--empty=db")
	w.up(database("./data:/d"), UpOptions{Empty: []string{"db"}})
	w.must(os.Remove(dir)) // it exists, and is empty
}

func TestEstimateEndsAtItsLimit(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.write("a", "1")
	w.write("b", "22")
	if bytes, complete := estimate(w.dir, 2); bytes != 1 || complete {
		t.Errorf("got %d bytes and complete=%v, want only the first file", bytes, complete)
	}
}

func TestProjectFollowsItsRestoredDirectory(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.write("data/rows", "1")
	w.up(database("./data:/d"), UpOptions{})
	w.Host = HostID{"n2", "n2"}
	w.refused(w.tryUp(database("./data:/d"), UpOptions{Node: "n2"}), "would leave these data behind")
	w.must(w.Kube.CoreV1().Nodes().Delete(t.Context(), "n1", metav1.DeleteOptions{}))
	w.up(database("./data:/d"), UpOptions{Node: "n2"})
}
