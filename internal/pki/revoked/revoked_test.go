package revoked

import (
	"path/filepath"
	"testing"
)

func TestFile(t *testing.T) {
	dir := t.TempDir()
	node := Beside(filepath.Join(dir, "noded.yaml"))
	if has, err := node.Has("a"); has || err != nil {
		t.Errorf("without the file: %v, %v", has, err)
	}
	if err := Beside(filepath.Join(dir, "controld.yaml")).Write([]string{"a", "bc"}); err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]bool{"a": true, "bc": true, "b": false, "": false} {
		if has, err := node.Has(key); has != want || err != nil {
			t.Errorf("key %q: %v, %v; want %v", key, has, err, want)
		}
	}
	for range 2 {
		if err := node.Remove(); err != nil {
			t.Error(err)
		}
	}
	if has, err := node.Has("a"); has || err != nil {
		t.Errorf("after Remove: %v, %v", has, err)
	}
	if _, err := File(dir).Has("a"); err == nil {
		t.Error("an unreadable file is no error")
	}
}
