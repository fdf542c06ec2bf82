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

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/yaml"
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
