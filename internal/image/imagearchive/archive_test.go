package imagearchive

import (
	"archive/tar"
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// TestPlatforms reads what docker save writes with containerd's image store: an index with attestations, and with
// platforms that were not pulled.
func TestPlatforms(t *testing.T) {
	var file bytes.Buffer
	w := tar.NewWriter(&file)
	put := func(name, body string) {
		err := w.WriteHeader(&tar.Header{Name: name, Size: int64(len(body))})
		if _, writeErr := w.Write([]byte(body)); err != nil || writeErr != nil {
			t.Fatal(err, writeErr)
		}
	}
	describe := func(body string) string {
		return fmt.Sprintf(`{"digest":%q,"size":%d}`, digestOf([]byte(body)), len(body))
	}
	blob := func(body string) string { put(blobFile(digestOf([]byte(body))), body); return describe(body) }
	image := func(os, arch, variant, layer string) string {
		config := blob(fmt.Sprintf(`{"os":%q,"architecture":%q,"variant":%q}`, os, arch, variant))
		return blob(fmt.Sprintf(`{"config":%s,"layers":[%s]}`, config, layer))
	}
	index := blob(`{"manifests":[` + strings.Join([]string{
		describe("not saved"), image("linux", "amd64", "", blob("a")), image("linux", "amd64", "v3", blob("b")),
		image("unknown", "unknown", "", blob("c")), image("linux", "s390x", "", describe("not saved")),
		image("linux", "arm64", "", blob("d")),
	}, ",") + `]}`)
	put("index.json", `{"manifests":[{"annotations":{"`+annotationName+`":"app:1"},`+index[1:]+`]}`)
	a, err := Open(&file)
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	var got []string
	for _, img := range a.Images {
		c, err := Describe(img.Manifest, img.Config)
		v3 := bytes.Contains(img.Config, []byte("v3"))
		got = append(got, fmt.Sprintln(img.Name, c.Arch, strings.Contains(index, img.Digest), v3, err))
	}
	if want := []string{"app:1 amd64 true false <nil>\n", "app:1 arm64 true false <nil>\n"}; !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}
