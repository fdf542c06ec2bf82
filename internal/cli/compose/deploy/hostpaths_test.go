package deploy

import (
	"encoding/base64"
	"path/filepath"
	"strings"
	"testing"
)

const declined = "the answer was not yes"

// mounting returns a file with one service.
func mounting(service string, volumes ...string) string {
	return "services: {" + service + ": {image: app, restart: always, volumes: [" + strings.Join(volumes, ", ") + "]}}"
}

func (w *fixture) rename(name string) {
	w.Name = name
	w.Namespace = name
}

// A file chooses its project's name and, by COMPOSE_FILE in .env, its directory.
func TestWritersOfOtherProjectsCount(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.decline()
	w.write("sub/x/keep", "")
	w.up("services: {a: {image: app, restart: always, volumes: ['.:/p']}}", UpOptions{})
	w.dir = filepath.Join(w.dir, "sub")
	w.rename("blog")
	w.refused(w.tryUp("services: {b: {image: app, restart: always, volumes: ['./x:/x']}}", UpOptions{}), declined)
	w.printed("service a of project shop can replace")
}

// JSON turns the invalid byte into U+FFFD, so the node would mount a parent of the second path.
func TestHostPathMustBeUTF8(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	invalid := base64.StdEncoding.EncodeToString([]byte("./d\xff"))
	file := `services:
  a: {image: app, volumes: [{type: bind, source: !!binary ` + invalid + `, target: /d}]}
  b: {image: app, volumes: ["./d\uFFFD/x:/x"]}`
	w.refused(w.tryUp(file, UpOptions{}), "is not valid UTF-8")
}

// The node is root, and sees the links that this user cannot. The tests may be root too, so the obstacle is a long name.
func TestPathThatCannotBeExaminedNeedsConsent(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.decline()
	file := "services: {a: {image: app, volumes: ['./" + strings.Repeat("x", 300) + ":/x']}}"
	w.refused(w.tryUp(file, UpOptions{}), declined)
	w.printed("which you cannot examine for links")
}

func TestWriterAboveAnotherProjectNeedsConsent(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.decline()
	w.up(mounting("b", "./d/x:/x"), UpOptions{})
	w.rename("blog")
	w.refused(w.tryUp(mounting("a", "./d:/d"), UpOptions{}), declined)
	w.printed("another project's mount")
}

// The record describes the failed `up`, while the former pod keeps running.
func TestRunningWriterOfAnotherProjectCounts(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.exits["setup"] = 1
	w.decline()
	w.up(mounting("app", "./d:/d"), UpOptions{})
	if w.tryUp("services: {setup: {image: app}, app: {image: app, restart: always, "+afterSetup+"}}", UpOptions{}) == nil {
		t.Fatal("up has succeeded, although setup fails")
	}
	w.takeLog()
	w.rename("blog")
	w.refused(w.tryUp(mounting("b", "./d/x:/x"), UpOptions{}), declined)
}

func TestEachWriterIsNamed(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(mounting("browser", ".:/srv"), UpOptions{})
	w.dir = filepath.Join(w.dir, "blog")
	w.rename("blog")
	w.decline()
	w.refused(w.tryUp(mounting("web", "./d:/d", "./d/x:/x"), UpOptions{}), declined)
	w.printed("service browser of project shop can replace", "service web can replace")
}

// A repository can supply the links by which the user enters its directory.
func TestLinksInTheNameOfTheProjectsDirectory(t *testing.T) {
	for _, c := range []struct{ name, target, want string }{
		{"through a mount", "real/d/hop", "which service a can replace"},
		{"through the working directory", "/proc/self/cwd", "through a link to an unknown place"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newFixture(t)
			w.write("real/d/keep", "")
			w.link("real/d/hop", "..")
			w.link("deploy", c.target)
			t.Chdir(w.dir)
			w.dir = filepath.Join(w.dir, "deploy")
			w.decline()
			w.refused(w.tryUp(mounting("a", "./d:/d", "./etc:/x"), UpOptions{}), declined)
			w.printed(c.want)
		})
	}
}

func TestWritableMountsBelowAReadOnlyPathNeedConsent(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(mounting("a", "'/mnt:/m:ro'"), UpOptions{})
	w.decline()
	for _, file := range []string{
		mounting("a", "{type: bind, source: /mnt, target: /m, read_only: true, bind: {recursive: writable}}"),
		mounting("a", "'/mnt:/m:ro,rslave'"),
		mounting("a", "'disk:/m:ro'") + "\nvolumes: {disk: {driver_opts: {type: none, o: 'bind,ro', device: /mnt}}}",
		mounting("a", "'.:/p:ro,rslave'", "./data/x:/x"),
	} {
		w.refused(w.tryUp(file, UpOptions{}), declined)
		w.printed("read-only except for the mounts below it")
	}
}

func TestConsentToALinkOfProcNamesNoProcess(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(mounting("a", "'/proc/mounts:/mounts:ro'"), UpOptions{})
	w.printed(`host path "/proc/mounts", through a link to an unknown place`)
}

func TestOnlyTheSecondProjectIsAsked(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(mounting("b", "./d/x:/x"), UpOptions{})
	w.rename("blog")
	w.up(mounting("a", "./d:/d"), UpOptions{})
	w.rename("shop")
	w.decline()
	w.up(mounting("b", "./d/x:/x"), UpOptions{})
}

func TestStoppedProjectCountsUntilDown(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(mounting("a", "'.:/p:ro,rslave'"), UpOptions{})
	first := w.project()
	w.must(first.Stop(t.Context(), nil, nil))
	w.takeLog()
	w.rename("blog")
	w.decline()
	w.refused(w.tryUp(mounting("b", "./x:/x"), UpOptions{}), declined)
	w.must(first.Down(t.Context(), DownOptions{}))
	w.up(mounting("b", "./x:/x"), UpOptions{})
}

// If the new version fails, `up` advises a restore, which starts the former template without a question.
func TestWriterAboveAFormerMountNeedsConsent(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(mounting("app", "./d/x:/x"), UpOptions{})
	w.must(w.project().Down(t.Context(), DownOptions{}))
	w.takeLog()
	w.decline()
	w.refused(w.tryUp(mounting("app", "./d:/d"), UpOptions{}), declined)
	w.printed("a former mount")
}

func TestHiddenPathOutsideTheProjectIsMarked(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.decline()
	w.refused(w.tryUp(mounting("a", "/"+strings.Repeat("x", 300)+":/x"), UpOptions{}), declined)
	w.printed("which you cannot examine for links")
}
