package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/base/filecopy"
	"github.com/wherry-project/wherry/internal/cli/compose/deploy"
)

// copyJob is one `wherry compose cp`. A local path may be "-", for an archive on a standard stream.
type copyJob struct {
	source      filecopy.Source
	destination string
	archive     bool // --archive
}

func (c *composeCommands) cp() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cp [SERVICE:]SOURCE [SERVICE:]DESTINATION",
		Short: "Copy files between a service's running container and this machine",
		Long: "Copy a file or directory between a service's running container and this machine. The image needs no program for that. " +
			"DIRECTORY/. stands for the contents of a directory, and - for a tar archive on standard input or output.\n\n" +
			"Files in the container keep the numbers of their owners. Files on this machine belong to you, and lose setuid and setgid. " +
			"A destination on this machine must not lead through a symbolic link.",
		Example: "  wherry compose cp db:/tmp/dump.sql .\n  wherry compose cp ./site/. web:/usr/share/nginx/html",
		Args:    cobra.ExactArgs(2),
	}
	var job copyJob
	f := cmd.Flags()
	f.BoolVarP(&job.source.FollowLink, "follow-link", "L", false, "if the source is a symbolic link, copy its target")
	f.BoolVarP(&job.archive, "archive", "a", false, "give the files to the container's user, or keep their owners on this machine")
	index := f.Int("index", 0, "container of a service with several; default: to all, or from the first")
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		if len(servicesOfCopy(args)) != 1 {
			return errors.New("exactly one of the two paths must begin with SERVICE:, as in `cp web:/etc/nginx .`")
		}
		return nil
	}
	cmd.RunE = c.withName(servicesOfCopy, func(ctx context.Context, p *deploy.Project, args []string) error {
		var from, to string
		from, job.source.Path = splitService(args[0])
		to, job.destination = splitService(args[1])
		if job.source.Path == "" || job.destination == "" {
			return errors.New("a path is empty: name a file or directory")
		}
		containers, err := p.Running(ctx, cmp.Or(from, to), *index)
		switch {
		case err != nil:
			return err
		case from != "":
			return c.copyFrom(ctx, containers[0], job)
		case job.source.Path == "-" && len(containers) > 1:
			return errors.New("the standard input can go to only one container: choose it with --index")
		}
		for _, container := range containers {
			if err := c.copyTo(ctx, container, job); err != nil {
				return err
			}
		}
		return nil
	})
	return cmd
}

// splitService splits SERVICE:PATH. The service is empty for a local path.
func splitService(argument string) (service, path string) {
	service, path, found := strings.Cut(argument, ":")
	if !found || filepath.IsAbs(argument) || strings.Contains(service, "/") {
		return "", argument
	}
	return service, path
}

func servicesOfCopy(args []string) (services []string) {
	for _, argument := range args {
		if service, _ := splitService(argument); service != "" {
			services = append(services, service)
		}
	}
	return services
}

func (c *composeCommands) copyFrom(ctx context.Context, container deploy.RunningContainer, job copyJob) error {
	pack := func(archive io.Writer) error {
		return c.serveCopy(ctx, container, filecopy.Request{Pack: &job.source}, process{out: archive})
	}
	if job.destination == "-" {
		return pack(c.raw.Out)
	}
	to := filecopy.Destination{Path: job.destination, Name: job.source.Name(), Chown: job.archive && os.Geteuid() == 0}
	return pipeArchive(pack, func(archive io.Reader) error {
		if err := to.Unpack(archive, c.ErrOut); err != nil {
			return err
		}
		_, err := io.Copy(io.Discard, archive) // the command's result follows the archive
		return err
	})
}

func (c *composeCommands) copyTo(ctx context.Context, container deploy.RunningContainer, job copyJob) error {
	to := filecopy.Destination{Path: job.destination, Chown: container.RootOwnsFiles, SetID: true, FollowLinks: true}
	if job.archive && container.UID != 0 {
		to.Owner = &filecopy.Owner{UID: container.UID, GID: container.GID}
	}
	unpack := func(archive io.Reader) error {
		return c.serveCopy(ctx, container, filecopy.Request{Unpack: &to}, process{in: archive})
	}
	if job.source.Path == "-" {
		return (&volumeCommands{session: c.session}).readArchive(ctx, "-", unpack)
	}
	to.Name = job.source.Name()
	return pipeArchive(func(archive io.Writer) error { return job.source.Pack(archive, c.ErrOut) }, unpack)
}

// pipeArchive connects both ends of a copy. An error of pack reaches unpack as the error of a read.
func pipeArchive(pack func(io.Writer) error, unpack func(io.Reader) error) error {
	from, to := io.Pipe()
	var packing sync.WaitGroup
	packing.Go(func() { to.CloseWithError(pack(to)) })
	defer packing.Wait()
	defer from.Close()
	return unpack(from)
}

// serveCopy runs the container's end of a copy, with the streams of p.
func (c *composeCommands) serveCopy(ctx context.Context, container deploy.RunningContainer, r filecopy.Request, p process) error {
	command, err := r.Command()
	if err != nil {
		return err
	}
	p.errOut = c.ErrOut
	p.start = container.Exec(command)
	p.start.WorkingDir = "/"
	if container.RootOwnsFiles && container.UID != 0 {
		p.start.User = "0:0"
	}
	code, err := runProcess(ctx, container.Pods, p)
	if err == nil && code != 0 {
		return fmt.Errorf("the copy has failed in the container, with the exit code %d", code)
	}
	return err
}
