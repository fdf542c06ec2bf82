package suites

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// migration is the program of the images in this file. It notes each new version in /data, and a bad version then fails.
const migration = `grep -qx $VERSION /data/versions || echo $VERSION >>/data/versions; sync
	case $VERSION in bad*) echo cannot migrate; exit 3; esac; touch /tmp/up; exec sleep 36000`

// updatedProject is a project on n1 whose images are in a repository with its name.
type updatedProject struct {
	*fixture.ComposeDir
	name string
}

func newUpdateBed(t *testing.T, name string) *harness.Cluster {
	d := &harness.Cluster{T: t, Bed: harness.NewBed(t, name, 1, 1, "")}
	prepareCompose(d)
	stop, err := harness.ServeRegistry(d.Context(), d.Bed, harness.Shared.Registry)
	d.Check(err)
	t.Cleanup(stop)
	return d
}

func startUpdatedProject(d *harness.Cluster, name, file string) updatedProject {
	file = strings.ReplaceAll(file, "IMAGE", "image: '"+harness.RegistryHost+"/"+name+":latest', stop_grace_period: 1s")
	p := updatedProject{fixture.NewComposeDir(d, "n1", name, map[string]string{"compose.yaml": file}), name}
	p.release("one")
	p.Do("compose up -d --size 32Mi --wait")
	return p
}

// release moves the tag latest to a version.
func (p updatedProject) release(version string) {
	spec, err := testimage.BusyboxSpec()
	p.Check(err)
	spec.Env = append(slices.Clone(spec.Env), "VERSION="+version)
	spec.Cmd = []string{"sh", "-c", migration}
	image, err := testimage.Build(spec)
	p.Check(err)
	p.Check(harness.Shared.Registry.Push(p.name+":latest", image))
}

// runs waits until services run a version on the data of some versions, as in "two on one two".
func (p updatedProject) runs(want string, services ...string) {
	p.Helper()
	for _, service := range services {
		p.Await("compose exec -T "+service+" sh -c 'echo $VERSION on $(cat /data/versions).'", want+".")
	}
}

// plainly is Do for a script whose output must have none of Kubernetes' words.
func (p updatedProject) plainly(script string, texts ...string) string {
	p.Helper()
	out := p.Do(script, texts...)
	if word := regexp.MustCompile(`(?i)\b(pod|deployment|namespace)s?\b`).FindString(out); word != "" {
		p.Errorf("%s prints the word %q:\n%s", script, word, out)
	}
	return out
}

// TestComposeUpdate undoes updates of a tag that moves, in a cluster without backups. db is a Deployment, and app a Job.
func TestComposeUpdate(t *testing.T) {
	p := startUpdatedProject(newUpdateBed(t, "composeupdate"), "diary", `
services:
	db: {IMAGE, restart: always, volumes: [rows:/data]}
	app: {IMAGE, volumes: [./files:/data], depends_on: [db]}
volumes: {rows: {}}`)
	p.runs("one on one", "db", "app")

	t.Log("only up changes an image")
	p.release("bad")
	p.plainly("compose history; compose pull; compose restart")
	p.runs("one on one", "db", "app")

	t.Log("a failed update, and the printed command")
	out := p.plainly("! compose up -d", "Restore point", "has not come up", "cannot migrate", "restore --to ")
	p.Await("cat files/versions", "bad")
	p.plainly("compose history", "before update")
	p.plainly(regexp.MustCompile(`wherry compose .* restore --to \w+`).FindString(out)+" --yes", "The restore is complete")
	p.runs("one on one", "db", "app")

	t.Log("an update by down and up, whose old image the node loses")
	p.release("two")
	p.plainly("compose down; compose pull; compose up -d", "Restore point")
	p.runs("two on one two", "db", "app")
	p.Do("wherry image prune")
	p.plainly("compose restore --to before-update --yes")
	p.runs("one on one", "db", "app")
	p.plainly("compose restore --to before-restore --yes")
	p.runs("two on one two", "db", "app")

	p.release("three")
	if out := p.Do("compose up -d --pull always --no-restore-point"); strings.Contains(out, "Restore point") {
		t.Errorf("with --no-restore-point, up prints\n%s", out)
	}
	p.runs("three on one two three", "db", "app")

	t.Log("a failed update of a renamed service")
	p.release("bad")
	out = p.plainly("sed -i s/db/sql/ compose.yaml; ! compose up -d --pull always --remove-orphans", "Restore point", "has not come up")
	p.plainly("! compose restore --to before-update --yes", "sql has taken over the data of db")
	p.plainly(regexp.MustCompile(`wherry compose .* restore --to \w+`).FindString(out)+" --yes", "The restore is complete")
	p.plainly("! compose up -d", "pass --remove-orphans")
	p.Do("sed -i s/sql/db/ compose.yaml")
	p.runs("three on one two three", "db", "app")
}

// TestComposeFollowsTag rolls two services back by themselves. Only the service that no client can reach gets its data back.
func TestComposeFollowsTag(t *testing.T) {
	d := newUpdateBed(t, "composefollows")
	const service = `services: {app: {IMAGE, restart: always, labels: {wherry.dev/auto-update: digest},
		healthcheck: {test: [CMD, cat, /tmp/up], interval: 1s, timeout: 30s, retries: 1}, `
	secluded := startUpdatedProject(d, "secluded", service+"volumes: [rows:/data]}}\nvolumes: {rows: {}}")
	open := startUpdatedProject(d, "open", service+"volumes: [./files:/data], ports: ['8099:80']}}")
	for _, p := range []updatedProject{secluded, open} {
		p.release("two")
		p.plainly("wherry image outdated -n " + p.name)
		p.runs("two on one two", "app")
		p.Do("compose up -d --wait", "app-1  Running")
		p.release("bad")
		p.Await("wherry image outdated -n "+p.name, "was rolled back, and is not tried again")
	}
	secluded.runs("two on one two", "app")
	open.runs("two on one two bad", "app")
	open.plainly("wherry -n open status || true", "the former image has returned", "restore --to ")
	open.plainly("compose restore --to before-update --yes")
	open.runs("two on one two", "app")
}
