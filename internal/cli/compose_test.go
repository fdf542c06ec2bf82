package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/cli/compose/project"
)

func TestComposeWithoutCluster(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("KUBECONFIG", "")
	dir := t.TempDir()
	for name, text := range map[string]string{
		".env": "TAG=1",
		"compose.yaml": `{name: shop, volumes: {data: {}}, services: {web: {image: "web:${TAG}", restart: always, volumes: [data:/data]},
			proxy: {image: traefik, profiles: [edge], volumes: [/var/run/docker.sock:/s], runtime: runsc}}}`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const needsCluster = "no kubeconfig found"
	for _, c := range []struct{ args, output, failure string }{
		{args: "config", output: "image: web:1"},
		{args: "--profile edge config --images", output: "traefik\nweb:1\n"},
		{args: "-p blog config --format json", output: `"name": "blog_data"`},
		{args: "convert --size 1Gi", output: "storage: 1Gi"},
		{args: "-n other convert --scale web=3", output: "replicas: 3"},
		{args: "convert", output: "HEALTHCHECK"},
		{args: "--profile edge convert --skip proxy", output: "kind: Deployment"},
		{args: "convert proxy", failure: "cannot be converted:\n  - services.proxy.runtime"},
		{args: "convert --size data=lots", failure: "--size data=lots"},
		{args: "--typo config", failure: "unknown flag"},
		{args: "donw", failure: "wherry compose down"},
		{args: "logs absent", failure: "no such service: absent"},
		{args: "up -d --exit-code-from web", failure: "none of the others can be"},
		{args: "exec --privileged web id", failure: "--privileged is not supported: use `-u root`"},
		{args: "exec -d -u root web id", failure: needsCluster},
		{args: "run -v /a:/b web", failure: needsCluster},
		{args: "cp -aL ./a:b web:/b", failure: needsCluster},
		{args: "cp web:/a web:/b", failure: "exactly one of the two paths"},
		{args: "--dry-run down", failure: "only `up --dry-run` exists"},
		{args: "down --dry-run", failure: "only `up --dry-run` exists"},
		{args: "--progress plain up", failure: "--progress is not supported"},
		{args: "rm -fsv web", failure: "`down -v SERVICE` moves"},
		{args: "rm -fs web", failure: needsCluster},
		{args: "ps --filter name=web", failure: "--filter must be status=STATE"},
		{args: "run -p 8080:80 web", failure: needsCluster},
		{args: "up --no-start --no-recreate --dry-run", failure: needsCluster},
		// These letters are also those of the flags before the command, or of kubectl's.
		{args: "-n other logs -f -n 5 -t web", failure: needsCluster},
		{args: "down -v -t 1", failure: needsCluster},
		{args: "exec -it web ls -l --help", failure: needsCluster},
		{args: "run --rm -u 1 -e A=b web grep -v x", failure: needsCluster},
	} {
		out, errOut, err := execute("", append([]string{"compose", "-f", filepath.Join(dir, "compose.yaml")}, strings.Fields(c.args)...)...)
		if (err != nil) != (c.failure != "") || err != nil && !strings.Contains(err.Error(), c.failure) {
			t.Errorf("%s: got the error %v, want %q", c.args, err, c.failure)
		}
		if !strings.Contains(out+errOut, c.output) {
			t.Errorf("%s: the output lacks %q:\n%s%s", c.args, c.output, out, errOut)
		}
	}
}

func TestOutputReplacesOnlyRegularFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	err := errors.Join(os.WriteFile("compose.yaml", []byte("{name: shop, services: {web: {image: web}}}"), 0o600),
		os.WriteFile("old", nil, 0o644), os.Symlink("old", "stdout"))
	if err != nil {
		t.Fatal(err)
	}
	_, _, err = execute("", "compose", "config", "-o", "stdout")
	wantError(t, err, "is not a regular file")
	if _, err := os.Readlink("stdout"); err != nil {
		t.Errorf("the link was replaced: %v", err)
	}
	_, _, err = execute("", "compose", "config", "-o", "old")
	wantError(t, err, "")
	if text, err := os.ReadFile("old"); err != nil || !strings.Contains(string(text), "image: web") {
		t.Errorf("the file has %q, %v; want the project", text, err)
	}
}

func TestDownDiscardsOnlyDeclaredVolumes(t *testing.T) {
	file := &project.Project{Project: &types.Project{Volumes: types.Volumes{"nas": {Name: "nas", External: true}}}}
	if got := declaredVolumes(file); got == nil || len(got) > 0 {
		t.Errorf("got %#v, want an empty list: nil would stand for all volumes", got)
	}
	file.Volumes["data"] = types.VolumeConfig{Name: "shop_data"}
	if diff := cmp.Diff([]string{"shop_data"}, declaredVolumes(file)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestManualListsWhatComposeRefuses(t *testing.T) {
	manual, err := os.ReadFile("../../docs/reference/compose.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, u := range unsupportedByCompose() {
		row := "| `" + strings.ReplaceAll(u.commands, " ", "`, `") + "` |"
		for entry := range strings.FieldsSeq(u.flags) {
			row += " `--" + strings.ReplaceAll(strings.TrimSuffix(entry, "="), ",", "`/`-") + "`"
		}
		row += " | " + u.remedy + " |\n"
		if !strings.Contains(string(manual), row) {
			t.Errorf("docs/reference/compose.md lacks the row\n%s", row)
		}
	}
}

func TestVariablesOfAProcess(t *testing.T) {
	t.Setenv("HERE", "1")
	f := processFlags{env: []string{"A=b c", "HERE", "UNSET_VARIABLE"}}
	if diff := cmp.Diff([]string{"A=b c", "HERE=1"}, f.variables().ToMapping().Values()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
