package images

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestChoose(t *testing.T) {
	for _, tt := range []struct{ node, index, want string }{
		{"amd64", "linux/arm64 linux/amd64", "linux/amd64"},
		{"amd64", "linux/amd64/v3 linux/amd64/v2 linux/amd64", "linux/amd64"},
		{"amd64", "linux/amd64/v3 linux/amd64/v1", "linux/amd64/v1"},
		{"amd64", "linux/386 linux/amd64/v3 linux/amd64/v2", "linux/amd64/v2"},
		{"amd64", "windows/amd64 linux/x86_64", "linux/x86_64"},
		{"amd64", "linux/arm64 linux/386", "linux/386"},
		{"amd64", "none linux/amd64", "linux/amd64"},
		{"amd64", "attestation signature unknown/unknown linux/arm64 none", "none"},
		{"arm64", "linux/arm/v7 linux/arm64/v9 linux/arm64/v8", "linux/arm64/v8"},
		{"arm64", "linux/amd64 linux/aarch64", "linux/aarch64"},
		{"arm64", "linux/amd64 linux/arm/v6 linux/arm/v7", "linux/arm/v7"},
		{"s390x", "linux/arm/v7 unknown/unknown linux/amd64", "image is for linux/arm/v7, linux/amd64, this node is linux/s390x"},
	} {
		var all []descriptor
		for _, entry := range strings.Fields(tt.index) {
			d := descriptor{Digest: entry}
			switch part := strings.Split(entry+"/", "/"); entry {
			case "attestation":
				d.Annotations = map[string]string{"vnd.docker.reference.type": "attestation-manifest"}
			case "signature":
				d.ArtifactType = "application/x-signature"
			case "none":
			default:
				d.Platform = &platform{OS: part[0], Architecture: part[1], Variant: part[2]}
			}
			all = append(all, d)
		}
		if d, err := choose(all, "linux", tt.node); d.Digest != tt.want && (err == nil || !strings.HasPrefix(err.Error(), tt.want)) {
			t.Errorf("%s in %q: got %q, %v; want %s", tt.node, tt.index, d.Digest, err, tt.want)
		}
	}
}

func TestAssemble(t *testing.T) {
	docs := map[string][]byte{}
	put := func(mediaType, doc string) descriptor {
		docs[digestOf([]byte(doc))] = []byte(doc)
		return descriptor{MediaType: mediaType, Digest: digestOf([]byte(doc))}
	}
	image := func(arch, configType, layerType string) string {
		config := put(configType, fmt.Sprintf(`{"os":"linux","architecture":%q,"rootfs":{"diff_ids":[%q]}}`, arch, digestOf(nil)))
		layers := []descriptor{{MediaType: layerType, Digest: digestOf(nil)}}
		return string(must(json.Marshal(manifest{SchemaVersion: 2, Config: config, Layers: layers}))(t))
	}
	index := func(on *platform, doc string) string {
		d := put(typeManifest, doc)
		d.Platform = on
		return string(must(json.Marshal(ociIndex{SchemaVersion: 2, Manifests: []descriptor{d}}))(t))
	}
	good := image("arm64", typeConfig, typeLayer)
	foreign := image("amd64", typeConfig, typeLayer)
	swapped := index(nil, good+" ")
	docs[digestOf([]byte(good+" "))] = []byte(good)
	get := func(_ context.Context, d descriptor) ([]byte, error) { return docs[d.Digest], nil }
	s := platform{OS: "linux", Architecture: "arm64"}
	for what, tt := range map[string]struct {
		doc     string
		indexes int
		want    string
	}{
		"Docker's types":           {image("arm64", typeDockConfig, "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip"), 0, ""},
		"32 bits":                  {image("arm", typeConfig, typeLayer), 0, ""},
		"index in an index":        {index(nil, index(nil, good)), 2, ""},
		"cross-built":              {index(&platform{OS: "linux", Architecture: "arm64"}, foreign), 1, ""},
		"entry without a platform": {index(nil, foreign), 0, "image is for linux/amd64, this node is linux/arm64"},
		"endless indexes":          {index(nil, index(nil, index(nil, index(nil, good)))), 0, "nested too deep"},
		"another manifest":         {swapped, 0, "does not match its digest"},
		"schema 1":                 {`{"schemaVersion":1,"fsLayers":[]}`, 0, "push it again"},
		"Helm chart":               {image("", "application/vnd.cncf.helm.config.v1+json", ""), 0, "not to a container"},
		"encrypted":                {image("arm64", typeConfig, typeLayer+"+gzip+encrypted"), 0, "is encrypted"},
		"ambiguous":                {`{"manifests":[{}],"layers":[{}]}`, 0, "both an index and a manifest"},
		"path as digest":           {`{"config":{"digest":"../../x"}}`, 0, "not a sha256 digest"},
	} {
		b, err := s.assemble(t.Context(), []byte(tt.doc), get)
		if tt.want == "" && (err != nil || len(b.indexes) != tt.indexes) || tt.want != "" && !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: %v, want %q", what, err, tt.want)
		}
	}
}
