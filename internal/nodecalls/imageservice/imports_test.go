package imageservice

import (
	"context"
	"fmt"
	"io"
	"slices"
	"testing"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/image/imports"
)

// The layers of the image, and its config.
const (
	baseLayer = "a large base layer"
	appLayer  = "a program"
	appConfig = `{"os": "linux", "architecture": "amd64"}`
)

func allLayers() map[string]string {
	return map[string]string{digestOf(baseLayer): baseLayer, digestOf(appLayer): appLayer}
}

func appManifest() string {
	return fmt.Sprintf(`{"config": {"digest": %q}, "layers": [{"digest": %q, "size": %d}, {"digest": %q, "size": %d}]}`,
		digestOf(appConfig), digestOf(baseLayer), len(baseLayer), digestOf(appLayer), len(appLayer))
}

func (n *node) missing() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	all := []string{digestOf(baseLayer), digestOf(appLayer)}
	return slices.DeleteFunc(all, func(digest string) bool { return n.layers[digest] != "" })
}

func (n *node) MissingLayers(context.Context, *internalv1.MissingLayersRequest) (*internalv1.MissingLayersResponse, error) {
	return &internalv1.MissingLayersResponse{Architecture: n.arch, Digests: n.missing()}, nil
}

func (n *node) StageImage(stream internalv1.Node_StageImageServer) error {
	if _, err := stream.Recv(); err != nil {
		return err
	}
	wants := n.wants
	if wants == nil {
		wants = n.missing()
	}
	data := bytestream.NewReader(bytestream.Payloads(stream.Recv))
	for _, digest := range wants {
		if err := stream.Send(&internalv1.StageImageResponse{Want: digest}); err != nil {
			return err
		}
		layer := make([]byte, len(allLayers()[digest]))
		if _, err := io.ReadFull(data, layer); err != nil {
			return err
		}
		if digestOf(string(layer)) != digest {
			return apierr.BadRequest("the layer %q does not have the digest %s", layer, digest)
		}
		n.addLayer(string(layer))
	}
	return nil
}

func (n *node) addLayer(layer string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.layers == nil {
		n.layers = map[string]string{}
	}
	n.layers[digestOf(layer)] = layer
}

func (n *node) FetchImports(_ context.Context, r *internalv1.FetchImportsRequest) (*internalv1.FetchImportsResponse, error) {
	switch {
	case r.GetRevision() == 0 || !slices.Equal(r.GetNames(), []string{appName}):
		return nil, apierr.BadRequest("the request is %v", r)
	case len(n.missing()) > 0 && (n.isolated || r.GetStaged()):
		return nil, apierr.Unavailable("layers are missing")
	}
	return &internalv1.FetchImportsResponse{Images: []*wherryv1.NodeImage{{}}}, nil
}

// load imports the image as the command line does, and also returns the layers that it had to send.
func (c *cluster) load() (result *wherryv1.ImportImagesResponse, sent []string, err error) {
	stream, err := c.images.LoadImages(c.Context())
	c.check(err)
	image := &wherryv1.ArchivedImage{Name: appName, Manifest: []byte(appManifest()), Config: []byte(appConfig)}
	request := &wherryv1.LoadImagesRequest{Images: []*wherryv1.ArchivedImage{image}}
	for {
		_ = stream.Send(request) // Recv returns the reason
		m, err := stream.Recv()
		if err != nil || m.GetResult() != nil {
			return m.GetResult(), sent, err
		}
		layer := allLayers()[m.GetWant()]
		sent = append(sent, layer)
		request = &wherryv1.LoadImagesRequest{Data: []byte(layer)}
	}
}

func TestLoadImages(t *testing.T) {
	hasBase := func() map[string]string { return map[string]string{digestOf(baseLayer): baseLayer} }
	cases := []struct {
		name               string
		n1, n2             *node
		kind               apierr.Kind
		seed               string // empty if the image must not be listed
		sent               []string
		answered, warnings []string
	}{
		{
			name:     "the client sends each layer once",
			n1:       &node{},
			n2:       &node{},
			seed:     "n1",
			sent:     []string{baseLayer, appLayer},
			answered: []string{"n1", "n2"},
		},
		{
			name:     "the node that lacks least is the seed",
			n1:       &node{},
			n2:       &node{layers: hasBase()},
			seed:     "n2",
			sent:     []string{appLayer},
			answered: []string{"n1", "n2"},
		},
		{
			name:     "a node without peers gets its layers from the client",
			n1:       &node{layers: hasBase()},
			n2:       &node{isolated: true},
			seed:     "n1",
			sent:     []string{appLayer, baseLayer, appLayer},
			answered: []string{"n1", "n2"},
		},
		{
			name:     "a node of another architecture is left out",
			n1:       &node{arch: "arm64"},
			n2:       &node{arch: "amd64"},
			seed:     "n2",
			sent:     []string{baseLayer, appLayer},
			answered: []string{"n2"},
			warnings: []string{"node n1 is arm64, and the archive has no image for that architecture"},
		},
		{
			name: "no node has the architecture",
			n1:   &node{arch: "arm64"},
			n2:   &node{arch: "arm64"},
			kind: apierr.ErrBadRequest,
		},
		{
			name:     "the next node replaces a seed that fails",
			n1:       &node{wants: []string{digestOf("a secret of the client")}},
			n2:       &node{},
			seed:     "n2",
			sent:     []string{baseLayer, appLayer},
			answered: []string{"n1", "n2"},
		},
		{
			name: "nodes ask for what they cannot need",
			n1:   &node{wants: []string{digestOf("a secret of the client")}},
			n2:   &node{wants: slices.Repeat([]string{digestOf(appLayer)}, 10)},
			kind: apierr.ErrUnavailable,
			sent: []string{appLayer, appLayer},
		},
	}
	for _, tt := range cases {
		t.Run(tt.name, func(t *testing.T) {
			c := newCluster(t, admin(), map[string]*node{"n1": tt.n1, "n2": tt.n2})
			result, sent, err := c.load()
			checkKind(t, err, tt.kind)
			equal(t, "layers from the client", sent, tt.sent)
			equal(t, "nodes with the image", nodesOf(result.GetImages()), tt.answered)
			equal(t, "warnings", result.GetWarnings(), tt.warnings)
			var want imports.List
			if tt.seed != "" {
				want = imports.List{{
					Name:     appName,
					Arch:     "amd64",
					ID:       digestOf(appConfig),
					Manifest: digestOf(appManifest()),
					Seed:     tt.seed,
				}}
			}
			equal(t, "imports", c.imports(), want)
		})
	}
}
