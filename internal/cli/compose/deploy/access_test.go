package deploy

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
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
		{name: "a link that ends in the project", keys: "volumes: [./data:/d]", link: [2]string{"data", "."},
			want: []string{"through a symbolic link"}},
		{name: "a link without a target", keys: "volumes: [./data/x:/d]", link: [2]string{"data", "/not/yet"},
			want: []string{"through a symbolic link"}},
		{name: "a path that a service can replace", keys: "volumes: [./x:/x]}, b: {image: app, volumes: ['.:/p']",
			want: []string{"which service b can replace by a link"}},
		{name: "env_file", keys: "env_file: OTHER/.env", want: []string{`a: the variables in "OTHER/.env"`}},
		{name: "a parent of a link", keys: "env_file: HOME/l/../.env", link: [2]string{"l", "OTHER/sub"},
			want: []string{`which leads to "OTHER/.env"`}},
		{name: "a linked .env", link: [2]string{".env", "OTHER/.env"}, want: []string{`which leads to "OTHER/.env"`}},
		{name: "extends", keys: "extends: {file: OTHER/compose.yaml, service: db}", want: []string{`settings in "OTHER/compose.yaml"`}},
		{name: "a hook's secret", keys: "pre_start: [{command: x, secrets: [s]}]", rest: "secrets: {s: {file: OTHER/.env}}",
			want: []string{`a: a copy of "OTHER/.env"`}},
		{name: "the node's users", keys: "userns_mode: host", want: []string{"the node's users"}},
		{name: "a profile", keys: "security_opt: [apparmor=runc]", want: []string{`AppArmor profile "runc"`}},
		{name: "a limit", keys: "ulimits: {rtprio: 99}", want: []string{"a raised limit rtprio"}},
		{name: "line breaks", keys: `cap_add: ["A\nB"]`, want: []string{`capability A\nB`}},
		{name: "a shared network", keys: "networks: [n]", rest: "networks: {n: {name: proxy}}", want: []string{"compose-network-proxy"}},
		{name: "a build",
			keys: "pull_policy: build, build: {context: OTHER, ssh: [default], network: host, cache_to: ['type=local,dest=/x']}",
			want: []string{`reads "OTHER"`, `"--ssh=default"`, `"--network=host"`, `dest=/x"`, `becomes the image "app"`}},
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

func TestForeignDockerVolumeNeedsConsent(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.decline()
	w.dockerHas("vault_data")
	const file = "services: {a: {image: app, volumes: [data:/d]}}\nvolumes: {data: {name: vault_data}}"
	w.refused(w.tryUp(file, UpOptions{Import: []string{All}}), "the answer was not yes")
}

func (w *fixture) forgeRecord(namespace, text string) {
	w.put(`{apiVersion: v1, kind: ConfigMap, data: {record.json: '` + text + `'},
		metadata: {name: wherry-compose, namespace: ` + namespace + `, labels: {compose.wherry.dev/project: shop}}}`)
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
