package configfile

import (
	"os"
	"path/filepath"
	"testing"
)

func TestSet(t *testing.T) {
	keys := map[string]any{"name": "n1", "list": []string{"c"}}
	const added = "list:\n- c\nname: n1\n"
	for _, tt := range []struct{ what, old, want string }{
		{"only comments", "# name: x", "# name: x\n" + added},
		{"keys to replace", "list:\n- a\n# why\n- b\n\nother:\n  name: x\nname: old\n", "# why\n\nother:\n  name: x\n" + added},
		{"a document marker", "---\nother: 1\n", "---\nother: 1\n" + added},
		{"one line", "{other: 1}\n", ""},
		{"a quoted key", "\"name\": old\n", ""},
	} {
		file := filepath.Join(t.TempDir(), "a.yaml")
		if err := os.WriteFile(file, []byte(tt.old), 0o600); err != nil {
			t.Fatal(err)
		}
		undo, err := Set(file, keys)
		if got, _ := os.ReadFile(file); tt.want == "" && (err == nil || string(got) != tt.old) ||
			tt.want != "" && (err != nil || string(got) != tt.want) {
			t.Errorf("%s: the file is %q, %v; want %q (if empty, an error and no change)",
				tt.what, got, err, tt.want)
		}
		if err := undo(); err != nil {
			t.Fatal(err)
		}
		info, err := os.Stat(file)
		if got, _ := os.ReadFile(file); err != nil || string(got) != tt.old || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: after undo %q, %v; want %q with mode 0600", tt.what, got, err, tt.old)
		}
	}

	root := t.TempDir()
	file := filepath.Join(root, "etc", "a.yaml")
	undo, err := Set(file, keys)
	if got, _ := os.ReadFile(file); err != nil || string(got) != header+added {
		t.Fatalf("a new file: %q, %v", got, err)
	}
	err = undo()
	if left, _ := os.ReadDir(root); err != nil || len(left) > 0 {
		t.Errorf("undo has left %v: %v", left, err)
	}
}
