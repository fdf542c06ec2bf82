package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"k8s.io/apimachinery/pkg/api/resource"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/imagearchive"
	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

const chunk = 256 << 10 // bytes of an archive per message

// imageCommands holds what the commands below `wherry image` share.
type imageCommands struct {
	*session
	address string   // --grpc-address
	nodes   []string // --node
}

func imageCommand(s *session) *cobra.Command {
	c := &imageCommands{session: s}
	root := &cobra.Command{
		Use: "image", Short: "Manage container images on the nodes",
		Long: "Manage container images on the nodes, on all of them or on those given by --node.",
	}
	grpcAddressFlag(root.PersistentFlags(), &c.address)
	root.PersistentFlags().StringSliceVar(&c.nodes, "node", nil, "only these nodes; default: all")
	root.AddCommand(c.list(), c.importArchives(), c.export(), c.remove(), c.pull(), c.prune(), c.verify())
	return root
}

// images runs fn with a client of the Images service.
func (c *imageCommands) images(fn func(wherryv1.ImagesClient) error) error {
	conn, err := c.connect(c.address)
	if err != nil {
		return err
	}
	defer conn.Close()
	return fn(wherryv1.NewImagesClient(conn))
}

func (c *imageCommands) list() *cobra.Command {
	var output string
	cmd := &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List the images on the nodes", Args: cobra.NoArgs,
		RunE: run(func(ctx context.Context, _ []string) error {
			return c.images(func(api wherryv1.ImagesClient) error {
				r, err := api.ListImages(ctx, &wherryv1.ListImagesRequest{Nodes: c.nodes})
				if err != nil {
					return err
				}
				c.warnAll(r.GetWarnings())
				switch output {
				case "json":
					return c.printJSON(r.GetImages())
				case "":
					return c.printImages(r.GetImages())
				}
				return fmt.Errorf("--output must be json or empty, not %q", output)
			})
		}),
	}
	cmd.Flags().StringVarP(&output, "output", "o", "", "output format: json; default: a table")
	return cmd
}

func (c *imageCommands) printImages(images []*wherryv1.NodeImage) error {
	if len(images) == 0 {
		fmt.Fprintln(c.ErrOut, "No images found")
		return nil
	}
	w := tabwriter.NewWriter(c.Out, 0, 8, 3, ' ', 0)
	fmt.Fprintln(w, "NODE\tIMAGE\tID\tSIZE\tSOURCE")
	for _, i := range images {
		source := "pulled"
		if i.GetImported() {
			source = "imported"
		}
		for _, name := range imageNames(i) {
			printRow(w, i.GetNode(), name, shortID(i.GetId()), size(i.GetSize()), source)
		}
	}
	return w.Flush()
}

// imageNames returns at least one name.
func imageNames(i *wherryv1.NodeImage) []string {
	switch {
	case len(i.GetTags()) > 0:
		return i.GetTags()
	case len(i.GetDigests()) > 0:
		return i.GetDigests()
	}
	return []string{"<none>"}
}

// describeImage returns an image's names and ID.
func describeImage(i *wherryv1.NodeImage) string {
	return fmt.Sprintf("%s (%s)", strings.Join(imageNames(i), ", "), shortID(i.GetId()))
}

func shortID(id string) string {
	_, hex, ok := strings.Cut(id, ":")
	if !ok {
		hex = id
	}
	return hex[:min(12, len(hex))]
}

// size formats a number of bytes in whole KiB or MiB.
func size(n int64) string {
	q := resource.NewQuantity(n>>10<<10, resource.BinarySI)
	if n >= 10<<20 {
		q = resource.NewQuantity(n>>20<<20, resource.BinarySI)
	}
	return q.String()
}

func (c *imageCommands) importArchives() *cobra.Command {
	return &cobra.Command{
		Use: "import FILE…", Short: "Load images from archives onto the nodes", Args: cobra.MinimumNArgs(1),
		Long: "Load images from archives (an OCI layout in a tar file, or what `docker save` writes; all tags in it) onto the nodes. " +
			"The file - is standard input. Only missing layers are sent. " +
			"Nodes that are off, or join later, get the images from the others.",
		Example: "  docker save web:1 | wherry image import -\n  wherry image import web.tar --node n1,n2",
		RunE: run(func(ctx context.Context, files []string) error {
			return c.images(func(api wherryv1.ImagesClient) error {
				for _, name := range files {
					if err := c.importFile(ctx, api, c.nodes, name); err != nil {
						return err
					}
				}
				return nil
			})
		}),
	}
}

func (c *imageCommands) importFile(ctx context.Context, api wherryv1.ImagesClient, nodes []string, name string) error {
	in, source := c.In, "standard input"
	if name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return err
		}
		defer file.Close()
		if info, err := file.Stat(); err == nil && info.IsDir() {
			return fmt.Errorf("%s is a directory; an image is imported from a file (`tar -cf IMAGE.tar -C %s .` creates one)", name, name)
		}
		in, source = file, name
	}
	p := c.progress("reading " + source)
	defer p.Done()
	if info, err := stat(in); err != nil || !info.Mode().IsRegular() { // Open reads a regular file in place
		pipe := interruptible(ctx, in)
		defer pipe.Close()
		in = p.reading(pipe)
	}
	archive, err := imagearchive.Open(in)
	if err != nil {
		return err
	}
	defer archive.Close()
	p.Done()
	p = c.progress("importing")
	defer p.Done()
	r, sent, err := load(ctx, api, nodes, archive, p.Set)
	if err != nil {
		return err
	}
	p.Done()
	for _, i := range r.GetImages() {
		fmt.Fprintf(c.Out, "imported %s on %s\n", describeImage(i), i.GetNode())
	}
	fmt.Fprintf(c.Out, "sent %s\n", size(sent))
	c.warnAll(r.GetWarnings())
	return nil
}

// interruptible returns a reader of r that fails when ctx ends, even while r blocks.
func interruptible(ctx context.Context, r io.Reader) io.ReadCloser {
	reader, writer := io.Pipe()
	stop := context.AfterFunc(ctx, func() { writer.CloseWithError(ctx.Err()) })
	go func() {
		defer stop()
		_, err := io.Copy(writer, r)
		writer.CloseWithError(err)
	}()
	return reader
}

func stat(r io.Reader) (os.FileInfo, error) {
	if f, ok := r.(*os.File); ok {
		return f.Stat()
	}
	return nil, os.ErrInvalid
}

// load describes the images of an archive to the server and sends the layers that the server asks for. It returns their
// size.
func load(ctx context.Context, api wherryv1.ImagesClient, nodes []string, archive *imagearchive.Archive, show func(string),
) (result *wherryv1.ImportImagesResponse, sent int64, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := api.LoadImages(ctx)
	if err != nil {
		return nil, 0, err
	}
	first := &wherryv1.LoadImagesRequest{Nodes: nodes}
	for _, i := range archive.Images {
		first.Images = append(first.Images, &wherryv1.ArchivedImage{Name: i.Name, Digest: i.Digest, Manifest: i.Manifest, Config: i.Config})
	}
	for err = stream.Send(first); err == nil || errors.Is(err, io.EOF); { // after io.EOF, Recv returns the reason
		var m *wherryv1.LoadImagesResponse
		if m, err = stream.Recv(); err != nil || m.GetResult() != nil {
			return m.GetResult(), sent, err
		}
		var layer *io.SectionReader
		if layer, err = archive.Layer(m.GetWant()); err != nil {
			break
		}
		for left := layer.Size(); left > 0 && err == nil; left -= chunk {
			data := make([]byte, min(left, chunk))
			if _, err := io.ReadFull(layer, data); err != nil {
				return nil, sent, fmt.Errorf("read the archive: %w", err)
			}
			err = stream.Send(&wherryv1.LoadImagesRequest{Data: data})
			sent += int64(len(data))
			show(size(sent) + " of " + size(max(sent, m.GetTotalBytes())))
		}
		if sent >= m.GetTotalBytes() {
			show(size(sent) + " sent; the nodes are unpacking")
		}
	}
	return nil, sent, err
}

func (c *imageCommands) export() *cobra.Command {
	var output string
	cmd := &cobra.Command{
		Use: "export IMAGE --node NODE -o FILE", Short: "Write an image of a node to an archive", Args: cobra.ExactArgs(1),
		Example: "  wherry image export web:1 --node n1 -o web.tar",
		RunE: run(func(ctx context.Context, args []string) error {
			if len(c.nodes) != 1 {
				return errors.New("an image is exported from one node: give --node once")
			}
			if output == "" {
				return errors.New("-o is missing: name the file to write, or - for standard output")
			}
			return c.images(func(api wherryv1.ImagesClient) error {
				stream, err := api.ExportImage(ctx, &wherryv1.ExportImageRequest{Node: c.nodes[0], Reference: args[0]})
				if err != nil {
					return err
				}
				if output == "-" {
					return receive(stream, c.raw.Out)
				}
				return receiveFile(stream, output)
			})
		}),
	}
	cmd.Flags().StringVarP(&output, "output", "o", "", "file to write, - for standard output")
	return cmd
}

func receive(stream grpc.ServerStreamingClient[wherryv1.ExportImageResponse], out io.Writer) error {
	for {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if _, err := out.Write(m.GetData()); err != nil {
			return err
		}
	}
}

// receiveFile writes the received archive to path atomically: after an error there is
// no partial file.
func receiveFile(stream grpc.ServerStreamingClient[wherryv1.ExportImageResponse], path string) error {
	return atomicfile.Options{TempDir: filepath.Dir(path)}.Stream(path, 0o644, func(w io.Writer) error { return receive(stream, w) })
}

func (c *imageCommands) remove() *cobra.Command {
	return &cobra.Command{
		Use: "remove IMAGE…", Aliases: []string{"rm"}, Short: "Remove images from the nodes", Args: cobra.MinimumNArgs(1),
		Long: "Remove images from the nodes, by name or by the ID that `wherry image list` prints. An imported image is also " +
			"removed from the nodes that are off, when they return.",
		RunE: run(func(ctx context.Context, images []string) error {
			return c.images(func(api wherryv1.ImagesClient) error {
				for _, image := range images {
					r, err := api.RemoveImage(ctx, &wherryv1.RemoveImageRequest{Nodes: c.nodes, Reference: image})
					if err != nil {
						return err
					}
					fmt.Fprintf(c.Out, "removed %s from %d nodes\n", image, r.GetNodes())
					c.warnAll(r.GetWarnings())
				}
				return nil
			})
		}),
	}
}

func (c *imageCommands) pull() *cobra.Command {
	return &cobra.Command{
		Use: "pull IMAGE…", Short: "Pull images onto the nodes", Args: cobra.MinimumNArgs(1),
		RunE: run(func(ctx context.Context, images []string) error {
			return c.images(func(api wherryv1.ImagesClient) error {
				for _, image := range images {
					r, err := api.PullImage(ctx, &wherryv1.PullImageRequest{Nodes: c.nodes, Reference: image})
					if err != nil {
						return err
					}
					for _, i := range r.GetImages() {
						fmt.Fprintf(c.Out, "pulled %s (%s) on %s\n", image, shortID(i.GetId()), i.GetNode())
					}
					c.warnAll(r.GetWarnings())
				}
				return nil
			})
		}),
	}
}

func (c *imageCommands) prune() *cobra.Command {
	return &cobra.Command{
		Use: "prune", Short: "Remove the pulled images that no pod uses", Args: cobra.NoArgs,
		Long: "Remove the pulled images that no pod uses, the images that an import has replaced, and the remains of failed pulls. " +
			"Imported images stay.",
		RunE: run(func(ctx context.Context, _ []string) error {
			return c.images(func(api wherryv1.ImagesClient) error {
				r, err := api.PruneImages(ctx, &wherryv1.PruneImagesRequest{Nodes: c.nodes})
				if err != nil {
					return err
				}
				for _, i := range r.GetImages() {
					fmt.Fprintf(c.Out, "removed %s from %s\n", describeImage(i), i.GetNode())
				}
				fmt.Fprintf(c.Out, "freed %s\n", size(r.GetFreedBytes()))
				c.warnAll(r.GetWarnings())
				return nil
			})
		}),
	}
}

func (c *imageCommands) verify() *cobra.Command {
	return &cobra.Command{
		Use: "verify [IMAGE…]", Short: "Check images against their digests and repair them",
		Long: "Read all files of the given images, or of all images, and compare them with their digests. " +
			"A damaged layer is fetched again, from another node or from the registry.",
		RunE: run(func(ctx context.Context, images []string) error {
			return c.images(func(api wherryv1.ImagesClient) error {
				r, err := api.VerifyImages(ctx, &wherryv1.VerifyImagesRequest{Nodes: c.nodes, References: images})
				if err != nil {
					return err
				}
				c.warnAll(r.GetWarnings())
				var failed error
				for _, v := range r.GetImages() {
					image := describeImage(v.GetImage()) + " on " + v.GetImage().GetNode()
					switch {
					case v.GetRepairError() != "":
						failed = errors.Join(failed, fmt.Errorf("%s is damaged: %s", image, v.GetRepairError()))
					case v.GetDamaged():
						fmt.Fprintf(c.Out, "repaired %s; restart the pods that use it\n", image)
					}
				}
				fmt.Fprintf(c.Out, "verified %d images\n", len(r.GetImages()))
				return failed
			})
		}),
	}
}
