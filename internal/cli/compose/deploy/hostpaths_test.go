package deploy

import (
	"context"
	"encoding/base64"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
)

const declined = "the answer was not yes"

// mounting returns a file with one service.
func mounting(service string, volumes ...string) string {
	return "services: {" + service + ": {image: app, restart: always, volumes: [" + strings.Join(volumes, ", ") + "]}}"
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

func TestWritableMountsBelowAReadOnlyPathNeedConsent(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(mounting("a", "'/mnt:/m:ro'"), UpOptions{})
	w.decline()
	for _, file := range []string{
		mounting("a", "{type: bind, source: /mnt, target: /m, read_only: true, bind: {recursive: writable}}"),
		mounting("a", "'/mnt:/m:ro,rslave'"),
		mounting("a", "'disk:/m:ro'") + "\nvolumes: {disk: {driver_opts: {type: none, o: 'bind,ro', device: /mnt}}}",
	} {
		w.refused(w.tryUp(file, UpOptions{}), declined)
		w.printed("read-only except for the mounts below it")
	}
}

// bound returns the bound of a host path in the only workload.
func (w *fixture) bound(path string) string {
	w.t.Helper()
	s, err := w.project().store.read(w.t.Context())
	w.must(err)
	if len(s.workloads) != 1 {
		w.t.Fatalf("the project has %d workloads, want 1", len(s.workloads))
	}
	template := s.workloads[0].template
	bounds, err := podspec.BoundsOf(template.Annotations, &template.Spec)
	w.must(err)
	return bounds[path]
}

func TestBoundsOfLocalPaths(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 300) // the tests may be root, so this is the obstacle that hides a path
	const unbounded = "any path of the node"
	for _, c := range []struct{ name, path, link, bound, question string }{
		{name: "a missing path", path: "HOME/d/x", bound: "HOME/d/x"},
		{name: "a path that cannot be examined", path: "HOME/" + long, question: unbounded},
		{name: "a link to the project", path: "HOME/d/l", link: "..", bound: "HOME", question: `can lead to all of "HOME", read-only`},
		{name: "a link in the project", path: "HOME/d/l/x", link: "sub", bound: "HOME/d/sub/x", question: `all of "HOME/d/sub/x"`},
		{name: "the user's link in the project", path: "HOME/l/x", link: "sub", bound: "HOME/sub/x"},
		{name: "a link to a directory", path: "HOME/l/x", link: "OTHER", bound: "OTHER/x", question: `leads to "OTHER/x"`},
		{name: "a link to a missing disk", path: "HOME/l", link: "OTHER/a/b", bound: "OTHER/a/b", question: `leads to "OTHER/a/b"`},
		{name: "a link to a certificate", path: "HOME/d/l", link: "OTHER/cert1.pem", bound: "OTHER", question: `all of "OTHER"`},
		{name: "a loop", path: "HOME/l", link: "l", bound: "HOME/l"},
		{name: "a path outside", path: "OTHER/x", bound: "OTHER/x", question: `host path "OTHER/x", read-only`},
		{name: "a link of the kernel", path: "/proc/mounts", question: `"/proc/mounts", and ` + unbounded},
		{name: "a link of the system", path: "/dev/fd", question: unbounded},
		{name: "the time zone", path: "/etc/localtime"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			other := w.write(filepath.Join(t.TempDir(), "cert1.pem"), "")
			place := strings.NewReplacer("HOME", w.dir, "OTHER", other).Replace
			if c.link != "" {
				w.write("d/keep", "")
				w.link(strings.TrimSuffix(strings.TrimPrefix(c.path, "HOME/"), "/x"), place(c.link))
			}
			file := mounting("a", "'"+place(c.path)+":/x:ro'")
			w.decline()
			if c.question != "" {
				w.refused(w.tryUp(file, UpOptions{}), declined)
				w.printed(place(c.question))
			}
			w.up(file, UpOptions{Yes: c.question != ""})
			if got := w.bound(place(c.path)); got != place(c.bound) {
				t.Errorf("the bound is %q, want %q", got, place(c.bound))
			}
		})
	}
}

func TestBoundsOfRemotePaths(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]string{"/srv/a/x": "/srv/a/x", "/sys": "/sys", "/lib/modules": noBound, "/var/run/dbus": noBound} {
		w := newFixture(t)
		w.Host = HostID{"laptop", "laptop"}
		w.up(mounting("a", "'"+path+":/x:ro'"), UpOptions{Node: "n1"})
		if got := w.bound(path); got != want {
			t.Errorf("the bound of %s is %q, want %q", path, got, want)
		}
	}
}

func TestRemoteUpKeepsTheBoundThatTheNodeHasFound(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	path := filepath.Join(t.TempDir(), "media")
	disk := t.TempDir()
	w.must(os.Symlink(disk, path))
	file := mounting("a", "'"+path+":/x:ro'")
	w.up(file, UpOptions{Yes: true})
	w.Host = HostID{"laptop", "laptop"}
	w.up(file, UpOptions{})
	if got := w.bound(path); got != disk {
		t.Errorf("the bound is %q, want %q", got, disk)
	}
}

func TestNestedMountsNeedNoConsent(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.decline()
	w.up("services: {a: {image: app, volumes: [./d/x:/x]}, b: {image: app, volumes: ['.:/p']}}", UpOptions{})
}

// A running service can make a link at any time.
func TestLinkAfterTheAnswerChangesNoBound(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.Ask = func(context.Context, string) (string, error) {
		w.link("x", "/")
		return "y", nil
	}
	pod, err := w.project().Run(t.Context(), w.load(mounting("a", "./x:/x", "/mnt:/mnt")), RunOptions{Service: "a"})
	w.must(err)
	bounds, err := podspec.BoundsOf(pod.Annotations, &pod.Spec)
	if path := filepath.Join(w.dir, "x"); err != nil || bounds[path] != path {
		t.Errorf("the bounds are %v, %v; want %s to be its own bound", bounds, err, path)
	}
}

func TestProjectThatIsEnteredThroughALink(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	target := t.TempDir()
	w.link("entrance", target)
	w.dir = filepath.Join(w.dir, "entrance")
	w.decline()
	w.up(mounting("a", "./d:/d"), UpOptions{})
	if got, want := w.bound(filepath.Join(w.dir, "d")), filepath.Join(target, "d"); got != want {
		t.Errorf("the bound is %q, want %q", got, want)
	}
}

func TestUnattendedUpAllowsNoNewLink(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string]string{
		"a mount":  "volumes: [./data/l:/l]}}",
		"a secret": "secrets: [s]}}\nsecrets: {s: {file: ./data/l}}",
		"env_file": "env_file: ./data/l}}",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			file := "services: {a: {image: app, restart: always, " + keys
			w.write("data/keep", "")
			w.write("db.env", "PASSWORD=secret")
			w.link("data/l", "../db.env")
			w.refused(w.tryUp(file, UpOptions{}), "a service may have made a symbolic link")
			w.up(file, UpOptions{Yes: true})
			w.up(file, UpOptions{})
		})
	}
}

func TestUnattendedUpFollowsTheLinksOfTheUserAndTheSystem(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.write("prod.env", "A=b")
	w.link(".env", "prod.env")
	w.link("data", t.TempDir())
	w.up(mounting("a", "./data:/data", "'/proc/mounts:/mounts:ro'", "'/var/run/a:/a:ro'"), UpOptions{})
}

// A service can make its directory unreadable for the user.
func TestHiddenPathKeepsItsBound(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	path := filepath.Join(w.dir, "data", "cache")
	file := mounting("a", "./data/cache:/cache:ro")
	w.up(file, UpOptions{})
	w.link("data", "data") // the tests may be root, so a loop is the obstacle
	w.decline()
	w.up(file, UpOptions{})
	if got := w.bound(path); got != path {
		t.Errorf("the bound is %q, want %q", got, path)
	}
}

// With --project-directory, a service that mounts the directory does not control the Compose file.
func TestLinkBesideNoComposeFileIsNotTrusted(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	name := filepath.Join(t.TempDir(), "compose.yaml")
	w.write(name, mounting("a", "'.:/app'", "./cache:/cache"))
	w.link("cache", "/")
	file, err := project.Load(t.Context(), project.Options{Name: w.Name, Files: []string{name}, Directory: w.dir})
	w.must(err)
	_, err = w.project().Up(t.Context(), file, UpOptions{})
	w.refused(err, "a service may have made a symbolic link")
}
