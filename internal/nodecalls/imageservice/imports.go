package imageservice

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/dispatch"
	"github.com/wherry-project/wherry/internal/image/imagearchive"
	"github.com/wherry-project/wherry/internal/image/imports"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// stageIdle is how long a node may neither ask for a layer nor read one, for example while it unpacks.
	stageIdle = 15 * time.Minute
	// fetchers is the number of nodes that fetch an import at the same time. Each then serves the following nodes.
	fetchers = 8
)

// LoadImages implements wherryv1.ImagesServer.
func (g *Images) LoadImages(stream grpc.BidiStreamingServer[wherryv1.LoadImagesRequest, wherryv1.LoadImagesResponse]) error {
	if err := g.allowed(stream.Context(), "create"); err != nil {
		return err
	}
	first, err := stream.Recv()
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	result, err := g.load(stream.Context(), first, first.GetImages(), func(w io.Writer, digest string, size, total int64) error {
		err := stream.Send(&wherryv1.LoadImagesResponse{Want: digest, TotalBytes: total})
		var nodeErr error
		for err == nil && size > 0 { // reads on after a node's error, so that the next layer starts at its first byte
			var m *wherryv1.LoadImagesRequest
			if m, err = stream.Recv(); err == nil && nodeErr == nil {
				_, nodeErr = w.Write(m.GetData())
			}
			size -= int64(len(m.GetData()))
		}
		if errors.Is(err, io.EOF) {
			return apierr.BadField("data", "the stream has ended within the layer %s", digest)
		}
		return cmp.Or(err, nodeErr)
	})
	if err != nil {
		return err
	}
	return stream.Send(&wherryv1.LoadImagesResponse{Result: result})
}

// ImportImages implements wherryv1.ImagesServer.
func (g *Images) ImportImages(in grpc.ClientStreamingServer[wherryv1.ImportImagesRequest, wherryv1.ImportImagesResponse]) error {
	if err := g.allowed(in.Context(), "create"); err != nil {
		return err
	}
	first, err := in.Recv()
	if errors.Is(err, io.EOF) {
		return apierr.Required("data")
	} else if err != nil {
		return err
	}
	rest := bytestream.NewReader(bytestream.Payloads(in.Recv))
	archive, err := imagearchive.Open(io.MultiReader(bytes.NewReader(first.GetData()), rest))
	if err != nil {
		return apierr.InField("data", apierr.BadRequest("%v", err))
	}
	defer archive.Close()
	var images []*wherryv1.ArchivedImage
	for _, i := range archive.Images {
		images = append(images, &wherryv1.ArchivedImage{Name: i.Name, Digest: i.Digest, Manifest: i.Manifest, Config: i.Config})
	}
	result, err := g.load(in.Context(), first, images, func(w io.Writer, digest string, _, _ int64) error {
		layer, err := archive.Layer(digest)
		if err == nil {
			_, err = io.Copy(w, layer)
		}
		return err
	})
	if err != nil {
		return apierr.InField("data", err)
	}
	return in.SendAndClose(result)
}

// loadRequest is the first message of LoadImages or ImportImages.
type loadRequest interface {
	GetNodes() []string
	GetValidateOnly() bool
}

// layerSource writes a layer of an import. total is the size of all layers that will probably be needed.
type layerSource func(w io.Writer, digest string, size, total int64) error

// importedImage is an image of an import, with one of its names.
type importedImage struct {
	*wherryv1.ArchivedImage
	entry  imports.Entry
	layers map[string]int64 // sizes by digest
}

// loader runs one import.
type loader struct {
	*Images
	set    *nodeSet
	images []*importedImage
	source layerSource
	arch   map[string]string // by node
	total  int64             // see layerSource
}

// load imports images. For each architecture, the node that lacks least gets the missing layers from the client. Then the
// names go into the cluster's list, and the other nodes fetch from their peers. Names and IDs come from the client alone.
func (g *Images) load(ctx context.Context, r loadRequest, images []*wherryv1.ArchivedImage, source layerSource,
) (*wherryv1.ImportImagesResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, workTimeout)
	defer cancel()
	set, err := g.nodes(ctx, "create", r.GetNodes())
	if err != nil {
		return nil, err
	}
	l := &loader{Images: g, set: set, source: source, arch: map[string]string{}}
	for i, img := range images {
		described, err := describeImport(img, r.GetNodes())
		if err != nil {
			return nil, apierr.BadField(fmt.Sprintf("images[%d]", i), "image %q: %v", img.GetName(), err)
		}
		l.images = append(l.images, described)
	}
	if len(images) == 0 {
		return nil, apierr.BadField("images", "is empty: the first message must describe the images")
	}
	candidates, err := l.plan(ctx, images)
	if err != nil {
		return nil, err
	}
	if r.GetValidateOnly() {
		return &wherryv1.ImportImagesResponse{Warnings: set.warnings}, nil
	}
	for _, arch := range slices.Sorted(maps.Keys(candidates)) {
		if err := l.seed(ctx, candidates[arch]); err != nil {
			return nil, err
		}
	}
	revision, err := g.editImports(ctx, func(list imports.List) imports.List {
		for _, img := range l.images {
			listed := slices.ContainsFunc(list, func(e imports.Entry) bool { return equality.Semantic.DeepEqual(e, img.entry) })
			if img.entry.Seed != "" && !listed {
				list = list.With(img.entry)
			}
		}
		return list
	})
	if err != nil {
		return nil, err
	}
	return l.spread(ctx, revision)
}

func describeImport(img *wherryv1.ArchivedImage, nodes []string) (*importedImage, error) {
	c, err := imagearchive.Describe(img.GetManifest(), img.GetConfig())
	e := imports.Entry{Name: c.ID, Arch: c.Arch, ID: c.ID, Manifest: c.Manifest, Nodes: nodes}
	if err == nil && img.GetName() != "" {
		e.Name, e.Pinned, err = imports.Names(img.GetName(), img.GetDigest())
	}
	return &importedImage{ArchivedImage: img, entry: e, layers: c.Layers}, err
}

// imagesFor returns the images for a node's architecture.
func (l *loader) imagesFor(node string) []*importedImage {
	return slices.DeleteFunc(slices.Clone(l.images), func(i *importedImage) bool { return !i.entry.For(l.arch[node]) })
}

// plan returns the nodes of each architecture, ordered by the bytes that they lack.
func (l *loader) plan(ctx context.Context, images []*wherryv1.ArchivedImage) (map[string][]string, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	request := &internalv1.MissingLayersRequest{Images: images}
	answers, err := ask(ctx, l.Images, l.set, internalv1.NodeClient.MissingLayers, request)
	if err != nil {
		return nil, err
	}
	candidates := map[string][]string{}
	missing := map[string]int64{}
	served := map[string]bool{}
	for i, node := range l.set.names {
		l.arch[node] = answers[i].GetArchitecture()
		sizes := map[string]int64{}
		for _, img := range l.imagesFor(node) {
			maps.Copy(sizes, img.layers)
			served[img.entry.Name] = true
		}
		if len(l.imagesFor(node)) == 0 {
			l.set.leaveOut(node, fmt.Sprintf("is %s, and the archive has no image for that architecture", l.arch[node]))
			continue
		}
		for _, digest := range answers[i].GetDigests() {
			missing[node] += sizes[digest]
			delete(sizes, digest)
		}
		candidates[l.arch[node]] = append(candidates[l.arch[node]], node)
	}
	for _, img := range l.images {
		if !served[img.entry.Name] {
			return nil, apierr.FailedPrecondition(
				fmt.Errorf("image %s is for %s, but the nodes are %v: build or save it with --platform",
					img.entry.Name, img.entry.Arch, slices.Compact(slices.Sorted(maps.Values(l.arch)))),
				apierr.Violation{Type: "NO_NODE_OF_ARCHITECTURE", Subject: "images/" + img.entry.Name})
		}
	}
	for _, nodes := range candidates {
		slices.SortStableFunc(nodes, func(a, b string) int { return cmp.Compare(missing[a], missing[b]) })
		l.total += missing[nodes[0]]
	}
	return candidates, nil
}

// seed stages the images on the first node that takes them, of at most three.
func (l *loader) seed(ctx context.Context, nodes []string) (err error) {
	for _, node := range nodes[:min(3, len(nodes))] {
		failed := l.stage(ctx, node)
		if failed == nil {
			for _, img := range l.imagesFor(node) {
				img.entry.Seed = node
			}
			return nil
		}
		err = errors.Join(err, failed)
	}
	return err
}

// stage sends a node the layers that it asks for.
func (l *loader) stage(ctx context.Context, node string) error {
	done := map[string]bool{}
	for _, img := range l.imagesFor(node) {
		if !done[img.entry.Manifest] {
			if err := l.stageImage(ctx, node, img); err != nil {
				return err
			}
		}
		done[img.entry.Manifest] = true
	}
	return nil
}

func (l *loader) stageImage(ctx context.Context, node string, img *importedImage) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	idle := time.AfterFunc(stageIdle, cancel)
	defer idle.Stop()
	stream, err := l.Nodes.Client(node).StageImage(ctx)
	if err != nil {
		return err
	}
	out := bytestream.Writer(func(b []byte) error {
		idle.Reset(stageIdle)
		err := stream.Send(&internalv1.StageImageRequest{Data: b})
		if errors.Is(err, io.EOF) {
			return errCallEnded
		}
		return err
	})
	err = stream.Send(&internalv1.StageImageRequest{Image: img.ArchivedImage})
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	sent := map[string]int{}
	for {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		digest := m.GetWant()
		size, ok := img.layers[digest]
		sent[digest]++
		if !ok || sent[digest] > 2 {
			return apierr.Unavailable("node %q asked for %.80q, which it cannot need", node, digest)
		}
		if err := l.source(out, digest, size, l.total); err != nil && !errors.Is(err, errCallEnded) {
			return fmt.Errorf("send layer %s to node %q: %w", digest, node, err)
		}
	}
}

// errCallEnded means that a node has ended a call before it received all data. The next Recv has the reason.
var errCallEnded = errors.New("the node has ended the call")

// spread returns when all nodes have the images under their names. A node that cannot fetch from its peers gets the
// layers from the client.
func (l *loader) spread(ctx context.Context, revision uint64) (*wherryv1.ImportImagesResponse, error) {
	nodes := l.set.names
	answers := make([]*internalv1.FetchImportsResponse, len(nodes))
	errs := make([]error, len(nodes))
	fetch := func(i int, staged bool) {
		r := &internalv1.FetchImportsRequest{Revision: revision, Staged: staged}
		for _, img := range l.imagesFor(nodes[i]) {
			r.Names = append(r.Names, img.entry.Name)
		}
		answers[i], errs[i] = l.Nodes.Client(nodes[i]).FetchImports(ctx, r)
	}
	var group errgroup.Group
	group.SetLimit(fetchers)
	for i, node := range nodes {
		group.Go(func() error { fetch(i, l.imagesFor(node)[0].entry.Seed == node); return nil })
	}
	_ = group.Wait() // the errors are in errs
	out := &wherryv1.ImportImagesResponse{}
	for i, node := range nodes {
		if errs[i] != nil && !errors.Is(errs[i], dispatch.ErrNotConnected) {
			errs[i] = l.stage(ctx, node)
			if errs[i] == nil {
				fetch(i, true)
			}
		}
		errs[i] = l.set.settle(node, errs[i])
		out.Images = append(out.Images, on(node, answers[i].GetImages())...)
	}
	out.Warnings = l.set.warnings
	return out, errors.Join(errs...)
}

// editImports changes the cluster's list of imports, and returns a revision that has the change. It calls edit even
// without a leader.
func (g *Images) editImports(ctx context.Context, edit func(imports.List) imports.List) (revision uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for range 20 {
		snap, readErr := g.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
		if readErr != nil { // edit must still see the list
			if snap, err = g.Store.Snapshot(context.WithoutCancel(ctx), store.At{Level: store.Any}); err != nil {
				return 0, err
			}
		}
		obj := snap.Lookup(imports.Key)
		list, err := imports.Read(obj)
		if err != nil {
			return 0, err
		}
		next := edit(list)
		if readErr != nil {
			return 0, readErr
		}
		if !equality.Semantic.DeepEqual(list, next) {
			write := g.Writer.Update
			if obj == nil {
				write = g.Writer.Create
			}
			if obj, err = next.Write(obj); err == nil {
				obj, err = write(ctx, obj)
			}
		}
		switch {
		case errors.Is(err, apierr.ErrConflict), errors.Is(err, apierr.ErrAlreadyExists):
		case err != nil || obj == nil:
			return 0, err
		default:
			return strconv.ParseUint(obj.GetResourceVersion(), 10, 64)
		}
	}
	return 0, apierr.Unavailable("the list of imported images is changing all the time; try again")
}
