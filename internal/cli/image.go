package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// imageCommands holds what the commands below `wherry image` share.
type imageCommands struct {
	*session
	address string   // --grpc-address
	nodes   []string // --node
}

func imageCommand(s *session) *cobra.Command {
	c := &imageCommands{session: s}
	root := &cobra.Command{
		Use:   "image",
		Short: "Manage container images on the nodes",
		Long:  "Manage container images on the nodes, on all of them or on those given by --node.",
	}
	grpcAddressFlag(root.PersistentFlags(), &c.address)
	root.PersistentFlags().StringSliceVar(&c.nodes, "node", nil, "only these nodes; default: all")
	root.AddCommand(c.list(), c.importArchives(), c.export(), c.remove(), c.pull(), c.prune(), c.verify(), c.outdated())
	return root
}

// connected is run for a command that calls the Images service.
func (c *imageCommands) connected(
	f func(context.Context, wherryv1.ImagesClient, []string) error,
) func(*cobra.Command, []string) error {
	return run(func(ctx context.Context, args []string) error {
		conn, err := c.connect(c.address)
		if err != nil {
			return err
		}
		defer conn.Close()
		return f(ctx, wherryv1.NewImagesClient(conn), args)
	})
}

func (c *imageCommands) list() *cobra.Command {
	var output outputFormat
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the images on the nodes",
		Args:    cobra.NoArgs,
		PreRunE: func(*cobra.Command, []string) error { return output.validate() },
		RunE: c.connected(func(ctx context.Context, api wherryv1.ImagesClient, _ []string) error {
			r, err := api.ListImages(ctx, &wherryv1.ListImagesRequest{Nodes: c.nodes})
			if err != nil {
				return err
			}
			c.warnAll(r.GetWarnings())
			if output.isJSON() {
				return c.printJSON(r.GetImages())
			}
			return c.printImages(r.GetImages())
		}),
	}
	output.addFlag(cmd)
	return cmd
}

func (c *imageCommands) printImages(images []*wherryv1.NodeImage) error {
	if len(images) == 0 {
		fmt.Fprintln(c.ErrOut, "No images found")
		return nil
	}
	w := newTable(c.Out)
	fmt.Fprintln(w, "NODE\tIMAGE\tID\tSIZE\tSOURCE")
	for _, i := range images {
		source := "pulled"
		if i.GetImported() {
			source = "imported"
		}
		for _, name := range imageNames(i) {
			printRow(w, i.GetNode(), name, shortID(i.GetId()), size(i.GetSizeBytes()), source)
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

func (c *imageCommands) remove() *cobra.Command {
	return &cobra.Command{
		Use:     "remove IMAGE…",
		Aliases: []string{"rm"},
		Short:   "Remove images from the nodes",
		Args:    cobra.MinimumNArgs(1),
		Long: "Remove images from the nodes, by name or by the ID that `wherry image list` prints. An " +
			"imported image is also removed from the nodes that are off, when they return.",
		RunE: c.connected(func(ctx context.Context, api wherryv1.ImagesClient, images []string) error {
			for _, image := range images {
				r, err := api.RemoveImage(ctx, &wherryv1.RemoveImageRequest{Nodes: c.nodes, Reference: image})
				if err != nil {
					return err
				}
				fmt.Fprintf(c.Out, "removed %s from %d nodes\n", image, r.GetNodeCount())
				c.warnAll(r.GetWarnings())
			}
			return nil
		}),
	}
}

func (c *imageCommands) pull() *cobra.Command {
	return &cobra.Command{
		Use:   "pull IMAGE…",
		Short: "Pull images onto the nodes",
		Args:  cobra.MinimumNArgs(1),
		RunE: c.connected(func(ctx context.Context, api wherryv1.ImagesClient, images []string) error {
			for _, image := range images {
				r, err := api.PullImage(ctx, &wherryv1.PullImageRequest{Nodes: c.nodes, Reference: image})
				if err != nil {
					return err
				}
				for _, i := range r.GetImages() {
					outcome := "pulled"
					if i.GetImported() {
						outcome = "kept the imported"
					}
					fmt.Fprintf(c.Out, "%s %s (%s) on %s\n", outcome, image, shortID(i.GetId()), i.GetNode())
				}
				c.warnAll(r.GetWarnings())
			}
			return nil
		}),
	}
}

func (c *imageCommands) prune() *cobra.Command {
	return &cobra.Command{
		Use:   "prune",
		Short: "Remove the pulled images that no pod uses",
		Args:  cobra.NoArgs,
		Long: "Remove the pulled images that no pod uses, the images that an import has replaced, and the " +
			"remains of failed pulls. Imported images stay.",
		RunE: c.connected(func(ctx context.Context, api wherryv1.ImagesClient, _ []string) error {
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
		}),
	}
}

func (c *imageCommands) verify() *cobra.Command {
	return &cobra.Command{
		Use:   "verify [IMAGE…]",
		Short: "Check images against their digests and repair them",
		Long: "Read all files of the given images, or of all images, and compare them with their digests. " +
			"A damaged layer is fetched again, from another node or from the registry.",
		RunE: c.connected(func(ctx context.Context, api wherryv1.ImagesClient, images []string) error {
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
		}),
	}
}
