// Package definitions has the standard CustomResourceDefinitions of the Gateway API, unchanged from the module
// sigs.k8s.io/gateway-api (copyright The Kubernetes Authors, Apache License 2.0). Only the command line links them.
package definitions

import (
	"bytes"
	"compress/gzip"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"slices"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/yaml"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/gateway-api/pkg/consts"
)

// Version is the release of the definitions. The import also puts the module into the program's build information, from
// which a release takes its licences and its SBOM.
const Version = consts.BundleVersion

//go:generate env WHERRY_UPDATE=1 go test -run ^TestEqualToModule$ .
//go:embed standard.yaml.gz
var standard []byte

// Standard returns the definitions, sorted by name. It omits the admission policy safe-upgrades, which would refuse a
// user's experimental definitions.
func Standard() ([]*unstructured.Unstructured, error) {
	text, err := gzip.NewReader(bytes.NewReader(standard))
	if err != nil {
		return nil, fmt.Errorf("read the embedded definitions: %w", err)
	}
	var list []*unstructured.Unstructured
	for decoder := yaml.NewYAMLToJSONDecoder(text); ; {
		definition := &unstructured.Unstructured{}
		err := decoder.Decode(definition)
		if errors.Is(err, io.EOF) {
			return list, nil
		}
		if err != nil {
			return nil, fmt.Errorf("read the embedded definitions: %w", err)
		}
		list = append(list, definition)
	}
}

// Versions maps each kind to the versions that its definition serves, the newest first.
type Versions map[string][]string

// Served returns the versions of the Standard definitions.
func Served() (Versions, error) {
	list, err := Standard()
	if err != nil {
		return nil, err
	}
	served := Versions{}
	for _, d := range list {
		kind, _, _ := unstructured.NestedString(d.Object, "spec", "names", "kind")
		versions, _, _ := unstructured.NestedFieldNoCopy(d.Object, "spec", "versions")
		for _, version := range versions.([]any) {
			if fields := version.(map[string]any); fields["served"] == true {
				served[kind] = append(served[kind], fields["name"].(string))
			}
		}
	}
	return served, nil
}

// Hint says what to do about an object that the definitions do not serve. It returns "" if they serve it.
func (v Versions) Hint(kind, version string) string {
	switch {
	case len(v[kind]) == 0:
		return fmt.Sprintf("the Gateway API %s has no kind %s; correct the kind, or leave the object out", Version, kind)
	case !slices.Contains(v[kind], version):
		return fmt.Sprintf("the Gateway API %s does not serve %s in %s; change its apiVersion to %s/%s", Version, kind, version,
			gatewayv1.GroupName, v[kind][0])
	}
	return ""
}
