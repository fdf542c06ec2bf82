package images

import (
	"strings"
	"testing"
)

func TestBundlesThatCannotBe(t *testing.T) {
	digest := "sha256:" + strings.Repeat("ab", 32)
	valid := func() *bundle {
		b := &bundle{}
		b.manifest.Layers = []descriptor{{Digest: digest, Size: 1}}
		b.config.RootFS.DiffIDs = []string{digest}
		b.config.OS = "linux"
		b.config.Architecture = "amd64"
		return b
	}
	if err := valid().check("linux", "amd64"); err != nil {
		t.Fatal(err)
	}
	for want, change := range map[string]func(*bundle){
		"image is for windows/amd64": func(b *bundle) { b.config.OS = "windows" },
		"image is for linux/arm64":   func(b *bundle) { b.config.Architecture = "arm64" },
		"no layers":                  func(b *bundle) { b.manifest.Layers = nil },
		"manifest has 1 layers":      func(b *bundle) { b.config.RootFS.DiffIDs = nil },
		"the maximum is 127":         func(b *bundle) { b.manifest.Layers = make([]descriptor, 128) },
		"declares 128 volumes": func(b *bundle) {
			b.config.Config.Volumes = map[string]struct{}{}
			for i := range 128 {
				b.config.Config.Volumes[strings.Repeat("/x", i+1)] = struct{}{}
			}
		},
		"not a sha256 digest": func(b *bundle) { b.manifest.Layers[0].Digest = "sha256:../../etc" },
		"or diff ID":          func(b *bundle) { b.config.RootFS.DiffIDs[0] = "sha512:00" },
		"size -1":             func(b *bundle) { b.manifest.Layers[0].Size = -1 },
	} {
		b := valid()
		change(b)
		if err := b.check("linux", "amd64"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", want, err)
		}
	}
}
