package cli

import (
	"bufio"
	"bytes"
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
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func (c *volumeCommands) volumeImport() *cobra.Command {
	var f restoreFlags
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
		RunE: run(func(ctx context.Context, args []string) error {
			v, err := c.volumes()
			if err != nil {
				return err
			}
			t, err := v.importTarget(ctx, args[0], capacity.Quantity, f.node, f.evict)
			if err != nil {
				return err
			}
			p := c.progress("import " + args[1])
			defer p.Done()
			err = c.readArchive(ctx, args[1], func(r io.Reader) error { return v.upload(ctx, t, p.reading(r)) })
			if err != nil {
				return err
			}
			v.done(t, "imported "+args[1])
			return nil
		}),
	}
	cmd.Flags().Var(&capacity, "size", "size of the claim, if it has to be created, such as 10Gi")
	cmd.Flags().StringVar(&f.node, "node", "",
		"node for a new volume; default: the node with the most free space")
	f.addEvict(cmd)
	return cmd
}

// readArchive passes a directory, a file or standard input to send, as a tar archive.
func (c *volumeCommands) readArchive(ctx context.Context, source string, send func(io.Reader) error) error {
	in := c.In
	if info, err := os.Stat(source); source != "-" && err == nil && info.IsDir() {
		from, to := io.Pipe()
		var failed error
		var running sync.WaitGroup
		running.Go(func() {
			failed = runTar(ctx, nil, to, volumedata.TarArgs("--create", source, "."))
			to.CloseWithError(failed)
		})
		err := send(from)
		from.Close()
		running.Wait()
		return cmp.Or(err, failed)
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
	return send(&completeArchive{Reader: r})
}

// completeArchive fails unless a tar archive ends with its two blocks of zeros. tar accepts an archive that
// was cut between two files.
type completeArchive struct {
	io.Reader
	zeros int
}

// Read implements io.Reader.
func (a *completeArchive) Read(p []byte) (int, error) {
	n, err := a.Reader.Read(p)
	data := len(bytes.TrimRight(p[:n], "\x00"))
	if data > 0 {
		a.zeros = 0
	}
	a.zeros += n - data
	if errors.Is(err, io.EOF) && a.zeros < 1024 {
		err = errors.New("the archive is incomplete")
	}
	return n, err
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
	cmd.RunE = run(func(ctx context.Context, args []string) error {
		if !isVacant(args[1]) {
			return fmt.Errorf("%s already exists: choose another name", args[1])
		}
		v, err := c.volumes()
		if err != nil {
			return err
		}
		claim, pv, err := v.local(ctx, args[0])
		if err != nil {
			return err
		}
		p := c.progress("export claim " + args[0])
		defer p.Done()
		archive, err := v.node(claims.Home(pv)).Export(ctx, pv.Name, claim.UID, *pause)
		if err != nil {
			return err
		}
		defer archive.Close()
		if err := c.writeArchive(ctx, args[1], p.reading(archive)); err != nil {
			return err
		}
		if args[1] != "-" {
			fmt.Fprintf(c.Out, "claim %s/%s exported to %s\n", v.namespace, args[0], args[1])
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
