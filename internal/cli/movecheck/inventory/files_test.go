package inventory

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReadPath(t *testing.T) {
	const (
		service = "{apiVersion: v1, kind: Service, metadata: {name: a}}\n"
		secret  = "{apiVersion: v1, kind: Secret, metadata: {name: a}, stringData: {a: hunter2}}\n"
	)
	for _, tt := range []struct {
		name, file, content string
		objects             int
		gap                 string
	}{
		{"documents", "a.yaml", "---\n" + service + "--- # next\n" + service + "---\n", 2, ""},
		{"comments", "a.yaml", "# " + service, 0, ""},
		{"failed renderer", "a.yaml", "\n", 0, "empty"},
		{"empty directory", "", "", 0, "empty"},
		{"after a bad document", "a.yaml", "a: *hunter2\n---\n" + service, 1, "not a valid object"},
		{"no separator", "a.yaml", service + service, 0, "not a valid object"},
		{"on the separator's line", "a.yaml", service + "--- " + service, 1, "not a valid object"},
		{"Secret in a list", "a.yml", "{apiVersion: v1, kind: List, items: [" + secret + "," + service + "]}", 1, ""},
		{"list of Secrets", "a.yml", "{apiVersion: v1, kind: SecretList, items: [{metadata: {name: a}, data: {a: hunter2}}]}", 0, ""},
		{"ytt", "a.yaml", "apiVersion: v1\nkind: Service\nmetadata:\n  name: a\n  annotations: #@ login()\n", 1, "a template"},
		{"Helm", "a.yaml", "{{ include 'a' }}", 0, "a template"},
		{"number", "a.yaml", "{apiVersion: v1, kind: Service, metadata: {name: a, annotations: {a: 2, b: '{{KEY}}'}}}", 0, "in quotes"},
		{"values", "values.yaml", "a: b", 0, "helm template"},
		{"Ansible's vault", "a.yaml", "$ANSIBLE_VAULT;1.1", 0, "encrypted"},
		{"age", "a.yaml.age", "a", 0, "encrypted"},
		{"other name", "manifests", service, 0, "not named"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			if tt.file != "" {
				if err := os.WriteFile(tt.file, []byte(tt.content), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			var v Inventory
			if err := v.ReadPath("."); err != nil {
				t.Fatal(err)
			}
			gaps := fmt.Sprint(v.Gaps)
			if len(v.Objects) != tt.objects || (len(v.Gaps) == 0) != (tt.gap == "") || !strings.Contains(gaps, tt.gap) {
				t.Errorf("got %d objects and the gaps %s, want %d and %q", len(v.Objects), gaps, tt.objects, tt.gap)
			}
			if strings.Contains(gaps, "hunter2") {
				t.Errorf("the gaps quote the input: %s", gaps)
			}
		})
	}
}

func TestLinksThatAreNotFollowedAreGaps(t *testing.T) {
	dir := t.TempDir()
	for name, target := range map[string]string{"broken.yaml": "missing", "loop": "."} {
		if err := os.Symlink(target, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	var v Inventory
	if err := v.ReadPath(dir); err != nil || len(v.Gaps) != 2 {
		t.Errorf("got the error %v and the gaps %v, want a gap for each link", err, v.Gaps)
	}
}
