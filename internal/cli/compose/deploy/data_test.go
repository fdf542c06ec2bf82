package deploy

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

func (w *fixture) dockerHas(volume string) {
	w.write(filepath.Join(w.Engine.VolumeDirs[0], volume, "_data", "rows"), "1")
}

func TestDockersVolume(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.dockerHas("shop_data")
	w.dockerHas("shop_other")
	const file = "services: {db: {image: app, volumes: [data:/a, other:/b, fresh:/c]}}\nvolumes: {data: {}, other: {}, fresh: {}}"
	w.refused(w.tryUp(file, UpOptions{}), "--import=data", "--empty=other")
	w.refused(w.tryUp(file, UpOptions{Import: []string{"fresh"}, Empty: []string{All}}), "--import=fresh: Docker has no such volume")
	o := UpOptions{Import: []string{All}, Empty: []string{"other"}}
	w.inSequence(w.up(file, o), "create persistentvolumeclaims/shop/other", "import data from /shop_data/_data", "create jobs")
	w.printed("volume fresh starts empty")
	if log := w.up(file, o); len(log) > 0 {
		t.Errorf("the same flags have written again: %q", log)
	}
}

func TestLostClaimNeedsItsName(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(database("data:/data"), UpOptions{})
	w.dockerHas("shop_data")
	delete(w.objects, "persistentvolumeclaims/shop/data")
	for _, o := range []UpOptions{{}, {Import: []string{All}}, {Empty: []string{All}}} {
		w.refused(w.tryUp(database("data:/data"), o), "is gone", "restore pvc/data")
	}
	w.up(database("data:/data"), UpOptions{Empty: []string{"data"}})
	w.has(claimsResource, "data")
}

func TestChangedSource(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, before, after string
		refusal             string
		flags               UpOptions
		log                 []string
	}{
		{"renamed volume", "data:/d", "other:/d", "--import=other", UpOptions{Import: []string{All}},
			[]string{"patch deployments", "create persistentvolumeclaims/shop/other", "update deployments"}},
		{"directory to volume", "./a:/d", "data:/d", "--import=data", UpOptions{Import: []string{"data"}},
			[]string{"patch deployments", "import data from /a", "update deployments"}},
		{"volume to directory", "data:/d", "./b:/d", "--empty=db", UpOptions{Empty: []string{"db"}}, []string{"update deployments"}},
		{"another directory", "./a:/d", "./b:/d", "--empty=db", UpOptions{Empty: []string{All}}, []string{"update deployments"}},
		{"volume to anonymous volume", "data:/d", "/d", "would be empty", UpOptions{Empty: []string{All}}, []string{"create persistent"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newFixture(t)
			w.write("a/rows", "1")
			w.write("b/.keep", "")
			w.up(database(c.before), UpOptions{})
			before := w.paths(claimsResource)
			w.refused(w.tryUp(database(c.after), UpOptions{}), c.refusal)
			w.inSequence(w.up(database(c.after), c.flags), c.log...)
			for _, claim := range before {
				if !slices.Contains(w.paths(claimsResource), claim) {
					t.Errorf("%s was pruned", claim)
				}
			}
			if copied := w.objects["persistentvolumeclaims/shop/other"]; copied != nil {
				if source, _, _ := unstructured.NestedString(copied.Object, "spec", "dataSource", "name"); source != "data" {
					t.Errorf("the new claim has the source %q, want data", source)
				}
			}
		})
	}
}

func TestFormerVolumeMayBeOutOfDate(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(database("data:/d"), UpOptions{})
	w.up(database("other:/d"), UpOptions{Import: []string{All}})
	w.refused(w.tryUp(database("data:/d"), UpOptions{}), "had /d in claim other")
	w.up(database("data:/d"), UpOptions{Empty: []string{"db"}})
}

func TestMovedDirectoryNeedsNoFlag(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	dir := w.write("a/rows", "1")
	w.up(database("./a:/d"), UpOptions{})
	w.must(os.Rename(dir, filepath.Join(w.dir, "b")))
	w.refused(w.tryUp(database("./c:/d"), UpOptions{}), "would leave these data behind")
	w.up(database("./b:/d"), UpOptions{})
}

func TestAnotherNodeLacksTheData(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	const file = "services: {db: {image: app, volumes: [data:/a, /srv/photos:/b]}}\nvolumes: {data: {}}"
	w.up(file, UpOptions{})
	w.bind("n1")
	w.refused(w.tryUp(file, UpOptions{Node: "n2"}), "claim data is on node n1", "/srv/photos on node n1")
	w.Host = HostID{"n2", "n2"}
	if log := w.up(file, UpOptions{}); len(log) > 0 {
		t.Errorf("an up on another machine has written: %q", log)
	}
}

func TestCopy(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	dir := w.write("it's/rows", "1")
	const file = `services: {db: {image: app, volumes: ["./it's:/a", ./b:/b:ro, /dev/shm:/c]}, web: {image: app, volumes: ["./it's:/a"]}}`
	w.up(file, UpOptions{})
	w.backsUp("./it's", "./it's")
	w.refused(w.tryUp(file, UpOptions{Copy: []string{dir}, Services: []string{"db"}}), "service web also uses the data")
	w.inSequence(w.up(file, UpOptions{Copy: []string{dir}}), "patch jobs", "import it", "create jobs")
	w.backsUp()
	if log := w.up(file, UpOptions{}); len(log) > 0 || strings.Contains(w.output.String(), "has changed") {
		t.Errorf("the next up has written %q, and printed\n%s", log, &w.output)
	}
	w.must(os.Chtimes(dir, time.Time{}, time.Now().Add(time.Hour)))
	w.up(file, UpOptions{})
	w.printed("has changed since it was copied")
}

// The service continues with its directory after the killed command, so the first copy is out of date.
func TestCopyOfAKilledUpIsRepeated(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	o := UpOptions{Copy: []string{w.write("a/rows", "1")}}
	w.up(database("./a:/d"), UpOptions{})
	w.left = 3 // stop, record, import
	if err := w.tryUp(database("./a:/d"), o); err == nil {
		t.Fatal("the command was not killed")
	}
	w.left = -1
	w.has(claimsResource, "a")
	w.up(database("./a:/d"), UpOptions{})
	w.inSequence(w.up(database("./a:/d"), o), "patch deployments", "import a", "update deployments")
}

func TestKilledUpCanBeRepeated(t *testing.T) {
	t.Parallel()
	changed := strings.NewReplacer("restart: always", "restart: on-failure", "one", "two").Replace(shop)
	for _, file := range []string{shop, changed} {
		for writes := 0; ; writes++ {
			w := newFixture(t)
			w.dockerHas("shop_data")
			o := UpOptions{Import: []string{All}}
			if file == changed {
				w.up(shop, o)
			}
			w.left = writes
			killed := w.tryUp(file, o) != nil
			w.left = -1
			log := append(w.takeLog(), w.up(file, o)...)
			imports := slices.ContainsFunc(log, func(entry string) bool { return strings.HasPrefix(entry, "import") })
			if imports != (file == shop) {
				t.Errorf("killed after %d writes: the imports are wrong in %q", writes, log)
			}
			if pods, secrets := w.paths("pods/"), w.paths("secrets/"); len(pods) != 3 || len(secrets) != 3 {
				t.Errorf("killed after %d writes: got %q and %q, want 3 pods and 3 Secrets", writes, pods, secrets)
			}
			if log := w.up(file, o); len(log) > 0 {
				t.Errorf("killed after %d writes: a third up has written %q", writes, log)
			}
			if !killed {
				break
			}
		}
	}
}

func TestRenamedServiceDoesNotRunBesideItsOrphan(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(database("data:/d"), UpOptions{})
	renamed := strings.Replace(database("data:/d"), "db:", "postgres:", 1)
	w.refused(w.tryUp(renamed, UpOptions{}), "beside db", "--remove-orphans")
	w.inSequence(w.up(renamed, UpOptions{RemoveOrphans: true}), "delete deployments/shop/db", "create deployments/shop/postgres")
	w.has("services", "postgres")
	w.has(claimsResource, "data")
}

func TestRoom(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.put(nodeManifest("n1", "local.wherry.dev/capacity: '2147483648'"))
	w.refused(w.tryUp(database("data:/d"), UpOptions{}), "has 2Gi left", "reserve 5Gi", "free space there")
	w.up(database("data:/d"), UpOptions{DefaultSize: resource.MustParse("1Gi")})
}
