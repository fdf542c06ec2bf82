package deploy

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/api/projects"
)

const recordPath = "configmaps/shop/" + projects.RecordName

func TestCopiedDirectoryStaysInItsClaimWithoutRecord(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(database("./a:/d"), UpOptions{Copy: []string{w.write("a/rows", "1")}})
	w.must(w.project().Down(t.Context(), DownOptions{}))
	delete(w.objects, recordPath)
	w.up(database("./a:/d"), UpOptions{})
	if !mountsClaim(&w.pod(w.paths("pods/")[0]).Spec, "a") {
		t.Error("the service has returned to the directory from before the copy")
	}
}

func TestWorkloadsKnowTheirDataWithoutRecord(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, before, after, host, refusal string }{
		{"renamed volume", "data:/d", "other:/d", "n1", "--import=other"},
		{"another machine", "./a:/d", "./a:/d", "n2", "run the command where the data are"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newFixture(t)
			w.write("a/rows", "1")
			w.up(database(c.before), UpOptions{})
			delete(w.objects, recordPath)
			w.Host = HostID{c.host, c.host}
			w.refused(w.tryUp(database(c.after), UpOptions{}), c.refusal)
			w.Host = HostID{"n1", "n1"}
			if log := w.up(database(c.before), UpOptions{}); !slices.Equal(log, []string{"create " + recordPath}) {
				t.Errorf("the unchanged file has written %q, want only the record", log)
			}
		})
	}
}

func TestDeletedNamespaceStartsNoEmptyVolume(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.SavedData = func(context.Context, string) ([]string, error) { return []string{"data"}, nil }
	for _, o := range []UpOptions{{}, {Import: []string{All}}} {
		w.refused(w.tryUp(database("data:/d"), o), "`wherry compose -p shop restore`", "--empty")
	}
	w.up(database("data:/d"), UpOptions{Empty: []string{All}})
	w.must(w.project().Down(t.Context(), DownOptions{Volumes: true}))
	w.up(database("data:/d"), UpOptions{}) // the user has asked for this deletion
}

// The record that a partial `up` writes must not hide the deleted claims of the other services.
func TestPartialUpAfterDeletedNamespace(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.SavedData = func(context.Context, string) ([]string, error) { return []string{"data"}, nil }
	const file = "services: {web: {image: app}, db: {image: app, volumes: [data:/d]}}\nvolumes: {data: {}}"
	w.refused(w.tryUp(file, UpOptions{Services: []string{"web"}}), "claim data was deleted", "`wherry compose -p shop restore`")
	w.up(file, UpOptions{Services: []string{"web"}, Empty: []string{All}})
}

// Without a backup, a restore brings the claims back into a namespace without labels.
func TestRestoredClaimsInBareNamespace(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	file := database("data:/d")
	w.up(file, UpOptions{})
	w.must(w.project().Down(t.Context(), DownOptions{}))
	delete(w.objects, recordPath)
	w.put("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
	w.refused(w.tryUp(file, UpOptions{}), "`wherry label namespace shop compose.wherry.dev/project=shop`", "another project name")

	// The user has chosen this namespace with -n. The label would admit its other pods to shared networks.
	w.put("{apiVersion: v1, kind: Namespace, metadata: {name: shop, annotations: {compose.wherry.dev/project: shop}}}")
	w.refused(w.tryUp(file, UpOptions{}), "pass `-n shop`")

	w.put("{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {compose.wherry.dev/project: shop}}}")
	w.up(file, UpOptions{})
	w.has(claimsResource, "data")
}

func TestRenamedProjectStartsNoEmptyVolume(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	const file = "services: {db: {image: app, volumes: [data:/d]}}\nvolumes: {data: {name: rows}}"
	w.up(file, UpOptions{})
	w.must(w.project().Down(t.Context(), DownOptions{}))
	w.Name, w.Namespace = "store", "store"
	w.refused(w.tryUp(file, UpOptions{}), "project shop has the volume rows", "--empty=rows")
	w.up(file, UpOptions{Empty: []string{"rows"}})
}

func TestFormerCopyMayBeOutOfDate(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(database("other:/d"), UpOptions{})
	w.up(database("data:/d"), UpOptions{Import: []string{All}})
	w.bind("n1")
	w.up(database("other:/d"), UpOptions{Empty: []string{"db"}})
	w.refused(w.tryUp(database("data:/d"), UpOptions{}), "had /d in claim other")
}

// Docker may have run again since the killed command.
func TestImportOfAKilledUpNeedsAFlag(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.dockerHas("shop_data")
	w.left = 3 // namespace, record, import
	if err := w.tryUp(database("data:/d"), UpOptions{Import: []string{All}}); err == nil {
		t.Fatal("the command was not killed")
	}
	w.left = -1
	w.has(claimsResource, "data")
	w.refused(w.tryUp(database("data:/d"), UpOptions{}), "--import=data")
	w.up(database("data:/d"), UpOptions{Empty: []string{All}})
}

func TestImportAfterATrialWarns(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.dockerHas("shop_data")
	w.up(database("data:/d"), UpOptions{Empty: []string{All}})
	w.up(database("data:/d"), UpOptions{Import: []string{All}})
	w.printed("--import copies nothing into claim data")
}

func TestVanishedDirectoryWarns(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.write("a/rows", "1")
	w.up(database("./a:/d"), UpOptions{})
	w.must(os.RemoveAll(filepath.Join(w.dir, "a")))
	w.up(database("./a:/d"), UpOptions{})
	w.printed("which service db mounts, does not exist")
}

// The first command has made its plan, and is busy with a pull or a question, when the second moves the data.
func TestSlowUpDoesNotUndoACopy(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	dir := w.write("a/rows", "1")
	w.up(database("./a:/d"), UpOptions{})
	changed := w.load(strings.Replace(database("./a:/d"), "restart:", "tty: true, restart:", 1))
	origin := Origin{Directory: changed.WorkingDir, Files: changed.ComposeFiles}
	slow, err := w.project().newPlan(t.Context(), changed, UpOptions{Origin: origin})
	w.must(err)
	w.must(slow.complete(t.Context()))
	w.up(database("./a:/d"), UpOptions{Copy: []string{dir}})
	w.refused(slow.rollout.carryOut(t.Context()), "another command")
}

func TestRenamedDirectoryNamesTheFormerProject(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.Host = HostID{"laptop", "laptop"}
	top := w.dir
	upAs := func(name string) {
		w.Name, w.Namespace, w.dir = name, name, filepath.Join(top, name)
		w.write("files/rows", "1")
		w.up(database("./files:/d"), UpOptions{})
	}
	upAs("notes")
	upAs("copy")
	if strings.Contains(w.output.String(), "project notes") {
		t.Errorf("a copy of the directory has got a warning:\n%s", &w.output)
	}
	w.must(os.Rename(filepath.Join(top, "notes"), filepath.Join(top, "wiki")))
	upAs("wiki")
	w.printed("wherry compose -p notes up -d")
}
