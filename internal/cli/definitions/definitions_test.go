package definitions

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"sigs.k8s.io/gateway-api/pkg/consts"
)

// moduleText returns the module's files of definitions as one YAML stream.
func moduleText(t *testing.T) []byte {
	list := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", "sigs.k8s.io/gateway-api")
	list.Stderr = t.Output()
	dir, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob(filepath.Join(strings.TrimSpace(string(dir)), "config/crd/standard/*.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	var texts [][]byte
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(filepath.Base(file), "_vap_") {
			texts = append(texts, text)
		}
	}
	return bytes.Join(texts, []byte("---\n"))
}

// TestEqualToModule writes the embedded file if WHERRY_UPDATE is set.
func TestEqualToModule(t *testing.T) {
	want := moduleText(t)
	if os.Getenv("WHERRY_UPDATE") != "" {
		var packed bytes.Buffer
		w, err := gzip.NewWriterLevel(&packed, gzip.BestCompression)
		if err != nil {
			t.Fatal(err)
		}
		_, err = w.Write(want)
		if err := errors.Join(err, w.Close(), os.WriteFile("standard.yaml.gz", packed.Bytes(), 0o644)); err != nil {
			t.Fatal(err)
		}
		return
	}
	r, err := gzip.NewReader(bytes.NewReader(standard))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, want) {
		t.Errorf("standard.yaml.gz differs from the module's files (%v): run `go generate ./internal/cli/definitions`", err)
	}
}

func TestStandard(t *testing.T) {
	list, err := Standard()
	if err != nil || len(list) != 10 {
		t.Fatalf("%d definitions, %v; want 10", len(list), err)
	}
	for _, d := range list {
		a := d.GetAnnotations()
		if d.GetKind() != "CustomResourceDefinition" || a[consts.BundleVersionAnnotation] != Version ||
			a[consts.ChannelAnnotation] != "standard" {
			t.Errorf("%s %s has the annotations %v", d.GetKind(), d.GetName(), a)
		}
	}
}
