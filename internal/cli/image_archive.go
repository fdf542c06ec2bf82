package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/image/imagearchive"
)

const chunk = 256 << 10 // bytes of an archive per message

func (c *imageCommands) importArchives() *cobra.Command {
	return &cobra.Command{
		Use:   "import FILE…",
		Short: "Load images from archives onto the nodes",
		Args:  cobra.MinimumNArgs(1),
		Long: "Load images from archives (an OCI layout in a tar file, or what `docker save` writes; all " +
			"tags in it) onto the nodes. The file - is standard input. Only missing layers are sent. Nodes " +
			"that are off, or join later, get the images from the others.",
		Example: "  docker save web:1 | wherry image import -\n  wherry image import web.tar --node n1,n2",
		RunE: c.connected(func(ctx context.Context, api wherryv1.ImagesClient, files []string) error {
			for _, name := range files {
				if err := c.importFile(ctx, api, name); err != nil {
					return err
				}
			}
			return nil
		}),
	}
}

// importFile loads the images of the archive with a name, or of standard input for "-", onto the nodes.
func (c *imageCommands) importFile(ctx context.Context, api wherryv1.ImagesClient, name string) error {
	if name == "-" {
		return c.importFrom(ctx, api, c.In, "standard input")
	}
	file, err := os.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	if info, err := file.Stat(); err == nil && info.IsDir() {
		return fmt.Errorf("%s is a directory; an image is imported from a file "+
			"(`tar -cf IMAGE.tar -C %[1]s .` creates one)", name)
	}
	return c.importFrom(ctx, api, file, name)
}

func (c *imageCommands) importFrom(
	ctx context.Context, api wherryv1.ImagesClient, in io.Reader, source string,
) error {
	reading := c.transfer("reading " + source)
	defer reading.Done()
	if !isRegularFile(in) { // Open reads a regular file in place
		pipe := interruptible(ctx, in)
		defer pipe.Close()
		in = reading.reading(pipe)
	}
	archive, err := imagearchive.Open(in)
	if err != nil {
		return err
	}
	defer archive.Close()
	reading.Done()
	importing := c.transfer("importing")
	defer importing.Done()
	upload := &imageUpload{archive: archive, show: importing.Set}
	r, err := upload.run(ctx, api, c.nodes)
	if err != nil {
		return err
	}
	importing.Done()
	for _, i := range r.GetImages() {
		fmt.Fprintf(c.Out, "imported %s on %s\n", describeImage(i), i.GetNode())
	}
	fmt.Fprintf(c.Out, "sent %s\n", size(upload.sent))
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

func isRegularFile(r io.Reader) bool {
	f, ok := r.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode().IsRegular()
}

// imageUpload sends the images of one archive.
type imageUpload struct {
	archive *imagearchive.Archive
	show    func(progress string)
	sent    int64 // bytes of layers
}

// run describes the images to the server, and sends the layers that the server asks for.
func (u *imageUpload) run(
	ctx context.Context, api wherryv1.ImagesClient, nodes []string,
) (*wherryv1.ImportImagesResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := api.LoadImages(ctx)
	if err != nil {
		return nil, err
	}
	// When the server has ended the call, Send returns io.EOF, and Recv the reason.
	if err := stream.Send(u.describe(nodes)); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	for {
		m, err := stream.Recv()
		if err != nil || m.GetResult() != nil {
			return m.GetResult(), err
		}
		if err := u.sendLayer(stream, m.GetWant(), m.GetTotalBytes()); err != nil {
			return nil, err
		}
	}
}

func (u *imageUpload) describe(nodes []string) *wherryv1.LoadImagesRequest {
	r := &wherryv1.LoadImagesRequest{Nodes: nodes}
	for _, i := range u.archive.Images {
		r.Images = append(r.Images, &wherryv1.ArchivedImage{
			Name:     i.Name,
			Digest:   i.Digest,
			Manifest: i.Manifest,
			Config:   i.Config,
		})
	}
	return r
}

// sendLayer sends the layer with a digest. total is the size of all layers that the server wants.
func (u *imageUpload) sendLayer(stream wherryv1.Images_LoadImagesClient, digest string, total int64) error {
	layer, err := u.archive.Layer(digest)
	if err != nil {
		return err
	}
	for left := layer.Size(); left > 0; left -= chunk {
		data := make([]byte, min(left, chunk))
		if _, err := io.ReadFull(layer, data); err != nil {
			return fmt.Errorf("read the archive: %w", err)
		}
		if err := stream.Send(&wherryv1.LoadImagesRequest{Data: data}); errors.Is(err, io.EOF) {
			return nil // Recv returns the reason
		} else if err != nil {
			return err
		}
		u.sent += int64(len(data))
		u.show(size(u.sent) + " of " + size(max(u.sent, total)))
	}
	if u.sent >= total {
		u.show(size(u.sent) + " sent; the nodes are unpacking")
	}
	return nil
}

func (c *imageCommands) export() *cobra.Command {
	var output string
	cmd := &cobra.Command{
		Use:     "export IMAGE --node NODE -o FILE",
		Short:   "Write an image of a node to an archive",
		Args:    cobra.ExactArgs(1),
		Example: "  wherry image export web:1 --node n1 -o web.tar",
		PreRunE: func(*cobra.Command, []string) error {
			if len(c.nodes) != 1 {
				return errors.New("an image is exported from one node: give --node once")
			}
			if output == "" {
				return errors.New("-o is missing: name the file to write, or - for standard output")
			}
			return nil
		},
		RunE: c.connected(func(ctx context.Context, api wherryv1.ImagesClient, args []string) error {
			r := &wherryv1.ExportImageRequest{Node: c.nodes[0], Reference: args[0]}
			stream, err := api.ExportImage(ctx, r)
			if err != nil {
				return err
			}
			if output == "-" {
				return receive(stream, c.raw.Out)
			}
			return receiveFile(stream, output)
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
	return writeOutputFile(path, 0o644, func(w io.Writer) error { return receive(stream, w) })
}
