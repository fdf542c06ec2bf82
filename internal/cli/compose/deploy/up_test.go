package deploy

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

func TestUpWaitsAsDependsOnSays(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.inSequence(w.up(shop, UpOptions{}), "create namespaces//shop", "create deployments/shop/db", "healthy db",
		"create jobs/shop/migrate", "ended migrate", "create jobs/shop/web")
	w.printed(" Container shop-db-1  Healthy\n", " Container shop-migrate-1  Exited\n", " Container shop-web-1  Started\n")
}

func TestUpWritesOnlyWhatHasChanged(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(shop, UpOptions{})
	for _, o := range []UpOptions{{}, {Wait: true}, {Services: []string{"web"}, NoDeps: true}} {
		if log := w.up(shop, o); len(log) > 0 {
			t.Errorf("an unchanged up with %+v has written %q", o, log)
		}
	}
	w.printed(" Container shop-web-1  Running\n")
	pods := w.paths("pods/shop/db")
	w.inSequence(w.up(strings.Replace(shop, "W: one", "W: two", 1), UpOptions{}),
		"patch secrets/shop/web-env", "ended migrate", "delete jobs/shop/web", "create jobs/shop/web", "delete secrets/shop/web-env")
	if now := w.paths("pods/shop/db"); !slices.Equal(now, pods) {
		t.Errorf("db had the pod %q, and has %q", pods, now)
	}
	w.objects["services/shop/db"].Object["spec"].(map[string]any)["selector"] = map[string]any{"edited": "yes"}
	w.inSequence(w.up(shop, UpOptions{}), "patch services/shop/db")
}

// A user with `view` reads the name of a Secret in the pod, and must not be able to compute that name from a guess.
func TestNamesOfSecretsAllowNoGuessing(t *testing.T) {
	t.Parallel()
	secretOfWeb := func() string {
		w := newFixture(t)
		w.up(shop, UpOptions{})
		paths := w.paths("secrets/shop/web-env")
		if len(paths) != 1 {
			t.Fatalf("web has the Secrets %q, want one", paths)
		}
		return paths[0]
	}
	if first := secretOfWeb(); secretOfWeb() == first {
		t.Errorf("the same contents give the name %s in two clusters", first)
	}
}

// A rollback can bring back a Secret with the same contents as the current Secret.
func TestUpKeepsTheSecretInUse(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(shop, UpOptions{})
	inUse := w.paths("secrets/shop/web-env")
	for _, name := range []string{"web-env-0", "web-env-zzzzzzzzzzzzzzzz"} {
		twin := w.objects[inUse[0]].DeepCopy()
		twin.SetName(name)
		labels := twin.GetLabels()
		labels[projects.CreatedLabel] = projects.CreatedValue(secretKind, name)
		twin.SetLabels(labels)
		w.store(twin)
	}
	w.up(shop, UpOptions{})
	if got := w.paths("secrets/shop/web-env"); !slices.Equal(got, inUse) {
		t.Errorf("web has the Secrets %q, want %q", got, inUse)
	}
}

// convertedSecret returns the Secret of the service web in the output of Convert.
func (w *fixture) convertedSecret() *corev1.Secret {
	w.t.Helper()
	result, err := w.project().Convert(w.t.Context(), w.load(shop), UpOptions{})
	w.must(err)
	for _, o := range result.Objects() {
		if secret, ok := o.(*corev1.Secret); ok && strings.HasPrefix(secret.Name, "web-env") {
			return secret
		}
	}
	w.t.Fatal("the output has no Secret for web")
	return nil
}

func TestConvertIsRepeatable(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	if diff := cmp.Diff(w.convertedSecret(), w.convertedSecret()); diff != "" {
		t.Errorf("the second output differs:\n%s", diff)
	}
}

// Up deletes only Secrets that it has written, so a converted Secret that it did not adopt would stay for ever.
func TestUpAdoptsAConvertedSecret(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	secret := w.convertedSecret()
	secret.Namespace = "shop"
	manifest, err := json.Marshal(secret)
	w.must(err)
	w.put("{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {compose.wherry.dev/project: shop}}}")
	w.put(string(manifest))

	w.up(shop, UpOptions{})
	w.up(strings.Replace(shop, "W: one", "W: two", 1), UpOptions{})

	if got := w.paths("secrets/shop/web-env"); len(got) != 1 {
		t.Errorf("web has the Secrets %q, want only the new Secret", got)
	}
}

func TestFailedDependency(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.exits["migrate"] = 3
	err := w.tryUp(shop, UpOptions{})
	const want = "dependency failed to start: container shop-migrate-1 exited (3); its log ends with:\n  output of migrate"
	if err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
	w.has("jobs", "migrate")
	w.up(strings.Replace(shop, "successfully}", "successfully, required: false}", 1), UpOptions{})
	w.printed("optional dependency failed to start")
}

func TestAllRefusalsComeAtOnce(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.dockerHas("shop_data")
	w.put(`{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: blog}, spec: {containers: [{ports: [{hostPort: 80}]}]}}`)
	w.refused(w.tryUp(`
services:
	a: {image: absent, volumes: [/var/run/docker.sock:/s, data:/d], ports: ["80:80"]}
	b: {image: app, sysctls: {net.ipv4.ip_forward: 1, vm.swappiness: 1}}
	c: {build: .}
	d: {image: absent2, pull_policy: never}
volumes: {data: {}}`, UpOptions{}),
		"Docker socket", "--import=data", "allocated to pod blog/p", "--from-literal=allowed-unsafe-sysctls=net.ipv4.ip_forward`",
		"vm.swappiness", "neither docker nor podman", "lacks absent2")
	w.invalid = []string{"db", "data"}
	w.refused(w.tryUp(shop, UpOptions{Empty: []string{All}}), "Service shop/db: the API refuses", "service db: ", "claim data: ")
}

func TestImages(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	const file = "services: {web: {image: app, restart: always}, new: {image: absent}, fresh: {image: daily, pull_policy: daily}}"
	w.ids["daily"] = "1"
	log := w.up(file, UpOptions{})
	w.inSequence(log, "pull absent", "create namespaces")
	w.inSequence(log, "pull daily")
	if log := w.up(file, UpOptions{}); len(log) > 0 {
		t.Errorf("the second up has written %q", log)
	}
	w.must(w.project().Pull(t.Context(), w.load(file), PullOptions{}))
	if diff := cmp.Diff([]string{"update deployments/shop/web"}, w.up(file, UpOptions{})); diff != "" {
		t.Errorf("after a pull (-want +got):\n%s", diff)
	}
}

func TestBuild(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.Engine.Program = filepath.Join(w.dir, "docker")
	w.must(os.Symlink("/bin/echo", w.Engine.Program))
	const file = "services: {web: {build: .}}"
	image := translate.ImageName("shop", w.load(file).Services["web"])
	imports := 0
	w.ImportImage = func(_ context.Context, nodes []string, archive io.Reader) error {
		text, err := io.ReadAll(archive)
		if want := "save -- " + image + "\n"; string(text) != want || len(nodes) != 1 || nodes[0] != "n1" {
			t.Errorf("the nodes %s get %q, want n1 and %q", nodes, text, want)
		}
		imports++
		w.ids[image] = "built"
		return err
	}
	w.decline() // only the first build needs consent
	w.up(file, UpOptions{Yes: true})
	w.printed("build --tag=" + image + " --platform=linux/amd64")
	w.up(file, UpOptions{})
	w.up(file, UpOptions{Build: true})
	if imports != 2 {
		t.Errorf("got %d imports, want one for the missing image and one for --build", imports)
	}
}

func TestAccessIsShownBeforeAnyWrite(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.must(os.Symlink("/etc", filepath.Join(w.dir, "config")))
	const file = "services: {x: {image: app, privileged: true, pid: host, cap_add: [NET_ADMIN], volumes: ['/:/host', ./config:/c:ro]}}"
	answer, asked := "n", 0
	w.Ask = func(context.Context, string) (string, error) { asked++; return answer, nil }
	w.refused(w.tryUp(file, UpOptions{}), "the answer was not yes")
	w.printed(`x: host path "/", writable`, `/config", which leads to "/etc", read-only`,
		"(privileged)", "processes", "capability NET_ADMIN")
	answer = "y"
	w.up(file, UpOptions{})
	w.up(strings.Replace(file, "volumes: [", "volumes: [./data:/data, ", 1), UpOptions{})
	if asked != 2 {
		t.Errorf("asked %d times, want no question for what was granted or lies in the project's directory", asked)
	}
}

func (w *fixture) states() (out []string) {
	rows, err := w.project().Containers(w.t.Context(), nil)
	w.must(err)
	for _, row := range rows {
		out = append(out, strings.TrimSpace(row.Name+" "+row.State+" "+row.Health))
	}
	return out
}

func TestStopStartRestart(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(shop, UpOptions{})
	up := []string{"shop-db-1 running healthy", "shop-migrate-1 exited", "shop-web-1 running"}
	check := func(after string, want []string) {
		t.Helper()
		if diff := cmp.Diff(want, w.states()); diff != "" {
			t.Errorf("after %s (-want +got):\n%s", after, diff)
		}
	}
	check("up", up)
	w.must(w.project().Stop(t.Context(), nil, nil))
	w.inSequence(w.takeLog(), "patch jobs/shop/web", "patch deployments/shop/db")
	check("stop", []string{"shop-db-1 exited", "shop-migrate-1 exited", "shop-web-1 exited"})
	w.must(w.project().Start(t.Context(), []string{"web"}))
	w.inSequence(w.takeLog(), "patch deployments/shop/db", "healthy db", "create jobs/shop/migrate", "ended migrate", "patch jobs/shop/web")
	check("start", up)
	pods := w.paths("pods/shop/db")
	w.must(w.project().Restart(t.Context(), []string{"db"}, true, nil))
	if now := w.paths("pods/shop/db"); len(now) != 1 || slices.Equal(now, pods) {
		t.Errorf("db had the pod %q, and has %q after a restart", pods, now)
	}
	w.must(w.project().Stop(t.Context(), nil, nil))
	w.up(shop, UpOptions{})
	check("stop and up", up)
}

func TestServiceMovesIntoAnotherPod(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	const alone = "services: {vpn: {image: app, restart: always}, db: {image: app, volumes: [data:/d]}}\nvolumes: {data: {}}"
	joined := strings.Replace(alone, "volumes: [", "network_mode: 'service:vpn', volumes: [", 1)
	w.up(alone, UpOptions{})
	w.inSequence(w.up(joined, UpOptions{}), "delete jobs/shop/db", "update deployments/shop/vpn")
	w.inSequence(w.up(alone, UpOptions{Services: []string{"db"}}), "delete deployments/shop/vpn", "create jobs/shop/db")
	w.has("deployments", "vpn")
}

func TestFollowEndsWithTheContainers(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.exits["test"] = 7
	w.up("services: {migrate: {image: app}, test: {image: app, restart: 'no'}}", UpOptions{})
	cause, err := w.project().Follow(t.Context(), LogOptions{}, func(Exit) bool { return false })
	w.printed("migrate-1  | output of migrate\n", "test-1     | output of test\n", "test-1 exited with code 7\n")
	if cause != nil || err != nil {
		t.Errorf("got %v, %v; want a normal end", cause, err)
	}
	cause, err = w.project().Follow(t.Context(), LogOptions{}, func(e Exit) bool { return e.Code != 0 })
	if err != nil || cause == nil || *cause != (Exit{"test", 7}) {
		t.Errorf("got %v, %v; want the exit of test", cause, err)
	}
}

func TestOneOffPodIsAsIsolatedAsItsService(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	const file = `
services:
	db: {image: app, healthcheck: {test: [CMD, check]}}
	tool: {image: app, network_mode: none, environment: {A: b}, depends_on: {db: {condition: service_healthy}}}`
	pod, err := w.project().Run(t.Context(), w.load(file), RunOptions{Service: "tool"})
	w.must(err)
	w.inSequence(w.takeLog(), "create jobs/shop/db", "healthy db", "create pods/shop/tool-run-")
	w.has("jobs", "db")
	w.up("services: {db: {image: app}}", UpOptions{})
	isolated := slices.ContainsFunc(w.paths("networkpolicies/shop/tool.isolated"), func(path string) bool {
		return selects(w.objects[path], pod.Labels)
	})
	if !isolated || pod.Labels[projects.ServiceLabel] != "" || len(w.paths("secrets/shop/tool-env")) != 1 {
		t.Errorf("the pod has the labels %v, and the cluster %q", pod.Labels, w.paths(""))
	}
	w.must(w.project().Down(t.Context(), DownOptions{}))
	w.has("pods")
	w.has("networkpolicies")
}
