package cli

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
)

func (c *volumeCommands) volumeImport() *cobra.Command {
	var node string
	var evict bool
	var capacity resource.QuantityValue
	cmd := &cobra.Command{
		Use:   "import CLAIM DIRECTORY|TAR",
		Short: "Fill a claim from a directory or a tar archive",
		Args:  cobra.ExactArgs(2),
		Long: "Fill a claim with the files of a directory on this machine, or of a tar archive, which " +
			"may be compressed with gzip; - is standard input. Owners, modes, links, holes and extended " +
			"attributes are preserved. A directory needs GNU tar.\n\n" +
			"With --size, the command creates the claim if it is missing. Pods that use the claim must be " +
			"stopped or evicted, and wait meanwhile. Its former data go to the trash when the import is complete.",
		Example:           "  sudo wherry volume import data /var/lib/docker/volumes/app_data/_data --size 10Gi",
		ValidArgsFunction: c.complete(claimsResource, ""),
		RunE: c.connected(func(ctx context.Context, service wherryv1.VolumesClient, namespace string, args []string) error {
			r := &wherryv1.ImportVolumeRequest{Namespace: namespace, Claim: args[0], Node: node, Evict: evict, ValidateOnly: true}
			if !capacity.IsZero() {
				r.Capacity = capacity.String()
			}
			if _, err := upload(ctx, service, r, strings.NewReader("")); err != nil { // reading the source may block
				return err
			}
			r.ValidateOnly = false
			p := c.progress("import " + args[1])
			defer p.Done()
			var result *wherryv1.ImportVolumeResponse
			err := c.readArchive(ctx, args[1], func(archive io.Reader) (err error) {
				result, err = upload(ctx, service, r, p.reading(archive))
				return err
			})
			if err != nil {
				return err
			}
			c.warnAll(result.GetWarnings())
			printDone(c.Out, namespace, args[0], result.GetNode(), "imported "+args[1], result.GetReplaced())
			return nil
		}),
	}
	cmd.Flags().Var(&capacity, "size", "size of the claim, if it has to be created, such as 10Gi")
	cmd.Flags().StringVar(&node, "node", "",
		"node for a new volume; default: the node with the most free space that suits the claim's pods")
	cmd.Flags().BoolVar(&evict, "evict", false, "evict the pods that use the claim, so that their controllers start them again")
	return cmd
}

// upload sends an import's request and its archive.
func upload(
	ctx context.Context, service wherryv1.VolumesClient, r *wherryv1.ImportVolumeRequest, archive io.Reader,
) (*wherryv1.ImportVolumeResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // unless the stream was closed, the server sees an error instead of the end of the archive
	stream, err := service.ImportVolume(ctx)
	if err != nil {
		return nil, err
	}
	// A read of standard input cannot be interrupted, so nothing waits for this goroutine.
	from, to := io.Pipe()
	var sent atomic.Bool
	go func() {
		_, err := io.Copy(to, archive)
		sent.Store(err == nil && !r.GetValidateOnly())
		to.CloseWithError(err)
	}()
	context.AfterFunc(ctx, func() { to.CloseWithError(ctx.Err()) })
	chunk := func(b []byte) *wherryv1.ImportVolumeRequest { return &wherryv1.ImportVolumeRequest{Data: b} }
	response, err := volumedata.Upload(stream, r, chunk, from)
	if err == nil {
		return response, nil
	}
	err = cmp.Or(ctx.Err(), err)
	if unanswered := ctx.Err() != nil || errors.Is(err, apierr.ErrUnavailable); unanswered && sent.Load() {
		return nil, errContinues("if the archive has arrived, the import", err)
	}
	return nil, err
}

// readArchive passes a directory, a file or standard input to send, as a tar archive.
func (c *volumeCommands) readArchive(ctx context.Context, source string, send func(io.Reader) error) error {
	in := c.In
	if info, err := os.Stat(source); source != "-" && err == nil && info.IsDir() {
		return archiveDirectory(ctx, source, send)
	} else if source != "-" {
		f, err := os.Open(source)
		if err != nil {
			return err
		}
		defer f.Close()
		in = f
	}
	r := bufio.NewReader(in)
	if magic, _ := r.Peek(2); string(magic) == "\x1f\x8b" {
		z, err := gzip.NewReader(r)
		if err != nil {
			return err
		}
		r = bufio.NewReader(z)
	}
	const magicAt, magic = 257, "ustar"
	if head, _ := r.Peek(magicAt + len(magic)); !strings.HasSuffix(string(head), magic) {
		return fmt.Errorf("%s is not a tar archive; only gzip is unpacked here, so pipe other formats "+
			"through their program", source)
	}
	return send(r)
}

// archiveDirectory passes a directory to send, as a tar archive. The files are for runTar.
func archiveDirectory(ctx context.Context, dir string, send func(io.Reader) error, files ...*os.File) error {
	from, to := io.Pipe()
	var failed error
	var running sync.WaitGroup
	running.Go(func() {
		failed = runTar(ctx, nil, to, volumedata.TarArgs("--create", dir, "."), files...)
		to.CloseWithError(failed)
	})
	err := send(from)
	from.Close()
	running.Wait()
	return cmp.Or(err, failed)
}

// runTar runs GNU tar, which gets the files as its descriptors from 3 on.
func runTar(ctx context.Context, in io.Reader, out io.Writer, args []string, files ...*os.File) error {
	program, err := exec.LookPath("gtar") // its name on macOS
	if err != nil {
		program = "tar"
	}
	var messages strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdin = in
	cmd.Stdout = out
	cmd.Stderr = &messages
	cmd.ExtraFiles = files
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("GNU tar on this machine: %w: %.1000s", err, strings.TrimSpace(messages.String()))
	}
	return nil
}

func (c *volumeCommands) volumeExport() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export CLAIM DIRECTORY|TAR",
		Short: "Copy the files of a claim to a directory or a tar archive",
		Args:  cobra.ExactArgs(2),
		Long: "Copy the files of a claim to this machine, with owners, modes, links, holes and " +
			"extended attributes. A name that ends in .tar, .tar.gz or .tgz is a new archive, - is " +
			"standard output, and any other name is a new or empty directory. A directory needs GNU tar, " +
			"and root for the owners.\n\n" +
			"The copy is crash-consistent, also while pods use the claim. If the node keeps its volumes " +
			"on xfs or btrfs, or has dm-snapshot, it is made from a clone. Otherwise the node copies the volume on its " +
			"disk first, and pods that write wait meanwhile, for at most --max-pause. If that is too " +
			"short, or if the disk has no room for the copy, stop the pods first.\n\n" +
			"The copy is not encrypted; those of `wherry backup` are.",
		Example: "  wherry volume export data data.tar.gz\n" +
			"  sudo wherry volume export data /srv/data",
		ValidArgsFunction: c.complete(claimsResource, ""),
	}
	pause := cmd.Flags().Duration("max-pause", time.Minute,
		"how long pods that use a volume may wait when they write, while it is copied on the disk of its "+
			"node")
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		if !isVacant(args[1]) {
			return fmt.Errorf("%s already exists: choose another name", args[1])
		}
		return nil
	}
	cmd.RunE = c.connected(func(ctx context.Context, service wherryv1.VolumesClient, namespace string, args []string) error {
		p := c.progress("export claim " + args[0])
		defer p.Done()
		stream, err := service.ExportVolume(ctx,
			&wherryv1.ExportVolumeRequest{Namespace: namespace, Claim: args[0], MaxPause: durationpb.New(*pause)})
		if err != nil {
			return err
		}
		archive := bytestream.NewReader(bytestream.Payloads(stream.Recv))
		if _, err := archive.Read(nil); err != nil { // a refusal creates no file
			return err
		}
		if err := c.writeArchive(ctx, args[1], p.reading(archive)); err != nil {
			return err
		}
		if args[1] != "-" {
			fmt.Fprintf(c.Out, "claim %s/%s exported to %s\n", namespace, args[0], args[1])
		}
		return nil
	})
	return cmd
}

// isVacant reports whether a path is missing or an empty directory, so that an export overwrites nothing.
func isVacant(name string) bool {
	entries, err := os.ReadDir(name)
	if len(entries) > 0 {
		return false
	}
	return err == nil || errors.Is(err, fs.ErrNotExist)
}

func (c *volumeCommands) writeArchive(ctx context.Context, to string, archive io.Reader) error {
	write := func(w io.Writer) error {
		_, err := io.Copy(w, archive)
		return err
	}
	switch {
	case to == "-":
		return write(c.raw.Out)
	case strings.HasSuffix(to, ".tar"):
		return writeOutputFile(to, 0o600, write)
	case strings.HasSuffix(to, ".tar.gz"), strings.HasSuffix(to, ".tgz"):
		return writeOutputFile(to, 0o600, func(w io.Writer) error {
			z := gzip.NewWriter(w)
			return cmp.Or(write(z), z.Close())
		})
	}
	return c.extract(ctx, to, archive)
}
