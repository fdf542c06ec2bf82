package cli

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
)

// tarOf returns a tar archive with the file "data".
func tarOf(t *testing.T, mode int64) string {
	t.Helper()
	var out strings.Builder
	w := tar.NewWriter(&out)
	checkError(t, w.WriteHeader(&tar.Header{Name: "./", Typeflag: tar.TypeDir, Mode: 0o755}), "")
	checkError(t, w.WriteHeader(&tar.Header{Name: "./data", Mode: mode, Size: 512}), "")
	_, err := io.WriteString(w, strings.Repeat("x", 512))
	checkError(t, errors.Join(err, w.Close()), "")
	return out.String()
}

func gzipOf(t *testing.T, text string) string {
	t.Helper()
	var out strings.Builder
	z := gzip.NewWriter(&out)
	_, err := io.WriteString(z, text)
	checkError(t, errors.Join(err, z.Close()), "")
	return out.String()
}

func testVolumeCommands(stdin string) (*volumeCommands, *strings.Builder) {
	c, out := testConsole(stdin)
	return &volumeCommands{session: &session{console: c}}, out
}

// TestReadArchive checks the formats. The server checks that a tar archive is complete.
func TestReadArchive(t *testing.T) {
	archive := tarOf(t, 0o644)
	compressed := gzipOf(t, archive)
	for _, tt := range []struct{ name, input, err string }{
		{name: "tar", input: archive},
		{name: "gzip", input: compressed},
		{name: "gzip without its checksum", input: compressed[:len(compressed)-4], err: "unexpected EOF"},
		{name: "another format", input: strings.Repeat("zip", 500), err: "is not a tar archive"},
		{name: "nothing", err: "is not a tar archive"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for _, source := range []string{"-", write(t, filepath.Join(t.TempDir(), "archive"), tt.input)} {
				c, _ := testVolumeCommands(tt.input)
				var got strings.Builder
				err := c.readArchive(t.Context(), source, func(r io.Reader) error {
					_, err := io.Copy(&got, r)
					return err
				})
				checkError(t, err, tt.err)
				if err == nil && got.String() != archive {
					t.Errorf("from %s came %d bytes, want the %d of the archive", source, got.Len(), len(archive))
				}
			}
		})
	}
}

func TestWriteArchiveToFile(t *testing.T) {
	archive := tarOf(t, 0o644)
	for _, tt := range []struct{ name, want string }{
		{"data.tar", archive},
		{"data.tar.gz", gzipOf(t, archive)},
		{"data.tgz", gzipOf(t, archive)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c, _ := testVolumeCommands("")
			dir := t.TempDir()
			file := filepath.Join(dir, tt.name)
			cut := io.MultiReader(strings.NewReader(archive[:600]), iotest.ErrReader(errors.New("node lost")))
			checkError(t, c.writeArchive(t.Context(), file, cut), "node lost")
			checkEqual(t, "files after a failure", filesIn(t, dir), map[string]string{})

			checkError(t, c.writeArchive(t.Context(), file, strings.NewReader(archive)), "")
			checkEqual(t, "files", filesIn(t, dir), map[string]string{tt.name: tt.want})
			info, err := os.Stat(file)
			checkError(t, err, "")
			checkEqual(t, "mode", info.Mode(), fs.FileMode(0o600))
		})
	}
}

func TestExportOverwritesNothing(t *testing.T) {
	server := fixedAPI(t, http.StatusNotFound, nil)
	dir := t.TempDir()
	file := write(t, filepath.Join(dir, "data.tar"), "mine")
	for _, tt := range []struct{ name, to, err string }{
		{"a file", file, "already exists"},
		{"a directory with files", dir, "already exists"},
		{"an empty directory is accepted", t.TempDir(), "does not use TLS"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, _, err := execute("", "volume", "export", "data", tt.to, server)
			checkError(t, err, tt.err)
			checkEqual(t, "files", filesIn(t, dir), map[string]string{"data.tar": "mine"})
		})
	}
}
