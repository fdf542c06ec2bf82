package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// decline makes the user answer no.
func (w *fixture) decline() {
	w.Ask = func(context.Context, string) (string, error) { return "n", nil }
}

func (w *fixture) link(name, target string) {
	w.t.Helper()
	w.must(os.Symlink(target, filepath.Join(w.dir, name)))
}

func TestHostileFileNeedsConsent(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, keys, rest string
		link             [2]string
		want             []string
	}{
		{name: "a link without a target", keys: "volumes: [./data/x:/d]", link: [2]string{"data", "/not/yet"},
			want: []string{`which leads to "/not/yet/x"`}},
		{name: "env_file", keys: "env_file: OTHER/.env", want: []string{`a: the variables in "OTHER/.env"`}},
		{name: "a parent of a link", keys: "env_file: HOME/l/../.env", link: [2]string{"l", "OTHER/sub"},
			want: []string{`which leads to "OTHER/.env"`}},
		{name: "a linked .env", link: [2]string{".env", "OTHER/.env"}, want: []string{`which leads to "OTHER/.env"`}},
		{name: "a key that only the loader drops", rest: "include: [{path: /dev/null, env_file: OTHER/.env, 1: !reset null}]",
			want: []string{`settings in "OTHER/.env"`}},
		{name: "extends", keys: "extends: {file: OTHER/compose.yaml, service: db}", want: []string{`settings in "OTHER/compose.yaml"`}},
		{name: "a hook's secret", keys: "pre_start: [{command: x, secrets: [s]}]", rest: "secrets: {s: {file: OTHER/.env}}",
			want: []string{`a: a copy of "OTHER/.env"`}},
		{name: "the node's users", keys: "userns_mode: host", want: []string{"the node's users"}},
		{name: "a profile", keys: "security_opt: [apparmor=runc]", want: []string{`AppArmor profile "runc"`}},
		{name: "a GPU", keys: "gpus: all", want: []string{`device "nvidia.com/gpu=all"`}},
		{name: "a limit", keys: "ulimits: {rtprio: 99}", want: []string{"a raised limit rtprio"}},
		{name: "line breaks", keys: `cap_add: ["A\nB"]`, want: []string{`capability A\nB`}},
		{name: "a shared network", keys: "networks: [n]", rest: "networks: {n: {name: proxy}}", want: []string{"the network proxy"}},
		{name: "a build",
			keys: "pull_policy: build, build: {context: OTHER, ssh: [default, k=/k], network: host, cache_to: ['type=local,dest=/x']}",
			want: []string{`reads "OTHER"`, `"--ssh=default"`, `"--ssh=k=/k"`, `"--network=host"`, `dest=/x"`, `becomes the image "app"`}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			other := w.write(filepath.Join(t.TempDir(), ".env"), "TOKEN=secret")
			w.write(filepath.Join(other, "compose.yaml"), "services: {db: {image: app}}")
			w.write(filepath.Join(other, "sub/file"), "")
			place := strings.NewReplacer("OTHER", other, "HOME", w.dir).Replace
			if c.link[0] != "" {
				w.link(c.link[0], place(c.link[1]))
			}
			w.Engine.Program = "/bin/false" // a build would fail with another error
			w.decline()
			w.refused(w.tryUp(place("services: {a: {image: app, "+c.keys+"}}\n"+c.rest), UpOptions{}), "the answer was not yes")
			for _, text := range c.want {
				w.printed(place(text))
			}
		})
	}
}

// unreachableImports answers as a node does while the only node with an imported image is down.
type unreachableImports struct{ nodeImages }

func (unreachableImports) InspectImage(
	context.Context, *wherryv1.InspectImageRequest, ...grpc.CallOption,
) (grpc.ServerStreamingClient[wherryv1.InspectImageResponse], error) {
	return nil, apierr.New(apierr.ErrConflict, "no node can provide the image")
}

func TestBuildOverAForeignImageNeedsConsent(t *testing.T) {
	t.Parallel()
	for _, unreachable := range []bool{false, true} {
		w := newFixture(t)
		w.Engine.Program = "/bin/false" // a build would fail with another error
		w.ids["localhost/shop/web:latest"] = "imported"
		if unreachable {
			w.Images = unreachableImports{}
		}
		w.decline()
		w.refused(w.tryUp("services: {web: {build: ., pull_policy: build}}", UpOptions{}), "the answer was not yes")
		w.printed(`becomes the image "localhost/shop/web:latest"`)
	}
}

// BuildKit gives the build the whole directory of the Dockerfile, which here is the project's parent.
func TestDirectoryOfADockerfileNeedsConsent(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.Engine.Program = "/bin/false" // a build would fail with another error
	w.decline()
	const file = "services: {web: {build: {context: ., dockerfile: ., args: {BUILDKIT_SYNTAX: registry.test/frontend}}}}"
	w.refused(w.tryUp(file, UpOptions{}), "the answer was not yes")
	w.printed(`a build that reads "` + filepath.Dir(w.dir) + `"`)
}

// Docker takes this prefix for an image only in an additional context. Anywhere else it begins a relative path.
func TestContextThatPosesAsAnImageIsShown(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.Engine.Program = "/bin/false" // a build would fail with another error
	w.decline()
	const file = `services: {web: {build: {context: "docker-image://../../keys", dockerfile_inline: "FROM scratch"}}}`
	w.refused(w.tryUp(file, UpOptions{}), "the answer was not yes")
	w.printed(`with "docker-image://../../keys"`)
}

func TestEveryBuildNeedsConsentOnce(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.Engine.Program = "/bin/true"
	w.ImportImage = func(_ context.Context, _ []string, archive io.Reader) error {
		w.ids["localhost/shop/web:latest"] = "imported"
		_, err := io.Copy(io.Discard, archive)
		return err
	}
	const file = "services: {web: {restart: always, pull_policy: build, build: {context: ., secrets: [s]}}}\nsecrets: {s: {file: ./npmrc}}"
	w.write("npmrc", "harmless")
	w.decline()
	w.refused(w.tryUp("services: {web: {build: ., pull_policy: build}}", UpOptions{}), "the answer was not yes")
	w.printed("no sandbox")
	w.up(file, UpOptions{Yes: true})
	with := func(key string) string { return strings.Replace(file, "context: .,", "context: ., "+key+",", 1) }
	w.up(with("additional_contexts: {base: 'docker-image://app'}"), UpOptions{})
	for _, key := range []string{"dockerfile: .", "ssh: [default]", "network: host"} {
		w.refused(w.tryUp(with(key), UpOptions{}), "the answer was not yes")
	}

	w.must(os.Remove(filepath.Join(w.dir, "npmrc")))
	w.link("npmrc", t.TempDir())
	w.refused(w.tryUp(file, UpOptions{}), "the answer was not yes")
	w.printed("npmrc\", which leads to")
}

func TestOrdinaryProjectNeedsNoConsent(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.decline()
	w.dockerHas("shop_data")
	w.write(".env", "A=b")
	w.write("base.yaml", "services: {db: {image: app}}")
	w.up(`services: {db: {extends: {file: base.yaml, service: db}, env_file: .env, volumes: [./a:/a, ./ab:/b, data:/d]}}
volumes: {data: {}}`, UpOptions{Import: []string{All}})
}

func TestNewLinkOfAnUnchangedServiceNeedsConsent(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.decline()
	w.up(database("./data:/data"), UpOptions{})
	w.link("data", "/")
	w.refused(w.tryUp(database("./data:/data"), UpOptions{}), "the answer was not yes")
}

func TestAnotherProjectsNameNeedsConsent(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.decline()
	w.up(database("data:/data"), UpOptions{})
	w.dir = t.TempDir()
	w.refused(w.tryUp(database("data:/data"), UpOptions{}), "the answer was not yes")
}

func TestProjectWithoutARecordNeedsConsent(t *testing.T) {
	t.Parallel()
	for _, onlyClaims := range []bool{false, true} {
		w := newFixture(t)
		w.decline()
		w.up(database("data:/data"), UpOptions{})
		if onlyClaims {
			w.must(w.project().Down(t.Context(), DownOptions{}))
		}
		w.must(w.Kube.CoreV1().ConfigMaps(w.Namespace).Delete(t.Context(), projects.RecordName, metav1.DeleteOptions{}))
		w.dir = t.TempDir()
		w.refused(w.tryUp("services: {other: {image: app}}", UpOptions{}), "the answer was not yes")
		w.printed("the existing data that the project shop can mount")
	}
}

func TestForeignDockerVolumeNeedsConsent(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"vault_data", "shop_/../vault_data", "shop_old_data", "shop_data/x", "shop_data"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			w.decline()
			w.dockerHas(name)
			file := w.load("services: {a: {image: app, volumes: [data:/d]}}\nvolumes: {data: {name: " + name + "}}")
			file.SelfNamed = name == "shop_data"
			_, err := w.project().Up(t.Context(), file, UpOptions{Import: []string{All}})
			w.refused(err, "the answer was not yes")
		})
	}
}

func TestLinkThroughProcNeedsConsent(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.decline()
	name := filepath.Join(t.TempDir(), "deleted")
	w.write(name, "TOKEN=secret")
	f, err := os.Open(name)
	w.must(errors.Join(err, os.Remove(name)))
	defer f.Close()
	w.link(".env", fmt.Sprint("/proc/self/fd/", f.Fd()))
	w.refused(w.tryUp("services: {a: {image: app}}", UpOptions{}), "the answer was not yes")
}

// onlyReads fails the test at any request that could carry a value of the project's files.
type onlyReads struct {
	wherryv1.ImagesClient
	w *fixture
}

func (o onlyReads) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodGet {
		o.w.t.Errorf("%s %s precedes the answer", r.Method, r.URL)
	}
	return o.w.RoundTrip(r)
}

func (o onlyReads) InspectImage(
	_ context.Context, r *wherryv1.InspectImageRequest, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[wherryv1.InspectImageResponse], error) {
	o.w.t.Errorf("the node hears of %s before the answer", r.GetReference())
	return imageStream{}, nil
}

func TestNothingLeavesBeforeTheAnswer(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.decline()
	w.Images = onlyReads{w: w}
	config := &rest.Config{Host: "http://cluster.test", Transport: onlyReads{w: w}, QPS: -1}
	w.Kube = kubernetes.NewForConfigOrDie(config)
	w.Dynamic = dynamic.NewForConfigOrDie(config)
	other := w.write(filepath.Join(t.TempDir(), ".env"), "TOKEN=secret")
	w.write("inner.yaml", "services: {web: {image: 'registry.test/x:${TOKEN}'}}")
	inName := "include: [{path: inner.yaml, env_file: " + other + "/.env}]"
	const no = "the answer was not yes"
	for _, text := range []string{inName, "services: {web: {image: app, env_file: " + other + "/.env}}"} {
		w.refused(w.tryUp(text, UpOptions{}), no)
		w.refused(w.tryUp(text, UpOptions{DryRun: true}), no)
		_, err := w.project().Run(t.Context(), w.load(text), RunOptions{Service: "web"})
		w.refused(err, no)
	}
	w.refused(w.project().Pull(t.Context(), w.load(inName), PullOptions{}), no)
	_, err := w.project().Convert(t.Context(), w.load(inName), UpOptions{})
	w.refused(err, no)
}

func TestNodeCannotPoseAsThisMachine(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.put(strings.Replace(nodeManifest("n2", ""), "name: n2", "name: n1", 1))
	w.Host = HostID{"n2", "n2"}
	w.dockerHas("shop_data")
	w.up(database("data:/data"), UpOptions{Import: []string{All}})
	w.printed("On node n2")
}

func (w *fixture) forgeRecord(namespace, text string) {
	w.put(`{apiVersion: v1, kind: ConfigMap, data: {record.json: '` + text + `'},
		metadata: {name: wherry-compose, namespace: ` + namespace + `, labels: {compose.wherry.dev/project: shop}}}`)
}

func TestForgedRecordPutsNoCommandIntoARemedy(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(database("data:/data"), UpOptions{})
	w.forgeRecord("shop", `{"project": "shop", "mounts": [{"volume": "blog_data", "claim": "data$(reboot)\nrun this"}]}`)
	w.Name = "blog"
	w.Namespace = "blog"
	w.dir = t.TempDir()
	err := w.tryUp("{name: blog, services: {db: {image: app, volumes: ['data:/data']}}, volumes: {data: {name: blog_data}}}", UpOptions{})
	w.refused(err, `volume export 'data$(reboot)\nrun this'`)
}

func TestForgedRecordImportsNothingUnseen(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	keys := w.write(filepath.Join(t.TempDir(), "ca.key"), "secret")
	w.put("{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {compose.wherry.dev/project: shop}}}")
	w.forgeRecord("shop", `{"project": "shop", "granted": ["volume data: a copy of \"`+keys+`\""],
		"mounts": [{"service": "db", "target": "/data", "node": "n1", "hostPath": "`+keys+`"}]}`)
	w.decline()
	w.refused(w.tryUp(database("data:/data"), UpOptions{Import: []string{All}}), "the answer was not yes")
	w.printed(keys)
}

func TestConsentOfAnotherUserDoesNotCount(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	file := "services: {a: {image: app, env_file: " + w.write(filepath.Join(t.TempDir(), ".env"), "KEY=secret") + "/.env}}"
	w.up(file, UpOptions{})
	w.ConsentKey = func() ([]byte, error) { return []byte("the administrator's"), nil }
	w.decline()
	w.refused(w.tryUp(strings.Replace(file, "app,", "app, command: x,", 1), UpOptions{}), "the answer was not yes")
}

func TestOnlyRecordsOfComposeNamespacesCount(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.put("{apiVersion: v1, kind: Namespace, metadata: {name: tenant}}")
	w.forgeRecord("tenant", `{"project": "shop"}`)
	if got, err := records(t.Context(), w.Kube, ""); err != nil || len(got) > 0 {
		t.Errorf("a forged record gives the records %v, %v", got, err)
	}
	w.up(database("data:/data"), UpOptions{})

	w.Named = true
	w.Namespace = "tenant"
	w.up("services: {web: {image: app}}", UpOptions{})
	if got, err := records(t.Context(), w.Kube, "tenant"); err != nil || len(got) != 1 {
		t.Errorf("a named namespace gives the records %v, %v; want one", got, err)
	}
}

func TestPullGetsNoGrantsOfAnotherDirectory(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	other := w.write(filepath.Join(t.TempDir(), "base.yaml"), "services: {db: {image: app}}")
	file := "include: [" + other + "/base.yaml]"
	w.up(file, UpOptions{})
	w.decline()
	w.must(w.project().Pull(t.Context(), w.load(file), PullOptions{}))
	w.takeLog()
	w.dir = t.TempDir()
	w.refused(w.project().Pull(t.Context(), w.load(file), PullOptions{}), "the answer was not yes")
}
