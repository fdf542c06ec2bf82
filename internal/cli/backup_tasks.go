package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// The tasks that a user can request.
const (
	taskBackup = wherryv1.BackupTask_BACKUP_TASK_BACKUP
	taskDrill  = wherryv1.BackupTask_BACKUP_TASK_DRILL
	taskForget = wherryv1.BackupTask_BACKUP_TASK_FORGET
	taskClose  = wherryv1.BackupTask_BACKUP_TASK_CLOSE
)

func (b *backups) now() *cobra.Command {
	var anew bool
	cmd := &cobra.Command{
		Use: "now [CLAIM|DIRECTORY…]", Short: "Back up now", ValidArgsFunction: b.complete(claimsResource),
		Long: "Back up the named claims and directories, those of the namespace given by -n, or else all. " +
			"Without names, the cluster's state follows. Data that a pod uses together are always backed up together. " +
			"The backup continues if the command is interrupted.\n\n" + aboutDirectories,
		RunE: b.connected(func(ctx context.Context, args []string) error {
			return b.backUp(ctx, args, anew)
		}),
	}
	cmd.Flags().BoolVar(&anew, "new", false,
		"begin a new series that shares no data with earlier backups, because they are damaged")
	return cmd
}

// backUp backs up the selected series, or with anew their successors.
func (b *backups) backUp(ctx context.Context, args []string, anew bool) error {
	if anew {
		if len(args) == 0 {
			return errors.New("--new needs the name of a claim or a directory")
		}
		if err := b.runOnSelected(ctx, taskClose, args); err != nil {
			return err
		}
	}
	return b.runOnSelected(ctx, taskBackup, args)
}

func (b *backups) drill() *cobra.Command {
	return &cobra.Command{
		Use: "drill [CLAIM|DIRECTORY…]", Short: "Restore backups on trial", ValidArgsFunction: b.complete(claimsResource),
		Long: "Run the weekly drill now: restore the newest backups on trial, and compare them with their " +
			"checksums. Claims and directories are selected as for `wherry backup now`, and are not changed.",
		RunE: b.connected(func(ctx context.Context, args []string) error {
			return b.runOnSelected(ctx, taskDrill, args)
		}),
	}
}

func (b *backups) forget() *cobra.Command {
	return &cobra.Command{
		Use:   "forget CLAIM|DIRECTORY|SERIES",
		Short: "Remove the backups of a deleted claim or a former directory for good",
		Args:  cobra.ExactArgs(1),
		Long: "Remove the backups of the deleted claims with a name, or of a directory that is no longer backed up. " +
			"They otherwise stay, and cannot be brought back.\n\n" +
			"The backups of an existing claim or directory are removed only by the name of their series, " +
			"which `wherry history pvc/CLAIM -o wide` shows.",
		RunE: b.connected(func(ctx context.Context, args []string) error { return b.remove(ctx, args[0]) }),
	}
}

// remove removes the series with a name, or the ended series of the claim or directory with that name.
func (b *backups) remove(ctx context.Context, name string) error {
	list, err := b.selected(ctx, []string{name})
	if err != nil {
		return err
	}
	var names []string
	for _, s := range list.GetSeries() {
		if !s.GetCurrent() || s.GetName() == name {
			names = append(names, s.GetName())
		}
	}
	first := list.GetSeries()[0]
	// A path alone may stand for the directories of several nodes and namespaces.
	isOther := func(s *wherryv1.BackupSeries) bool {
		return s.GetDirectory() != first.GetDirectory() || s.GetNamespace() != first.GetNamespace()
	}
	if first.GetDirectory() != "" && slices.ContainsFunc(list.GetSeries(), isOther) {
		return fmt.Errorf("several nodes or namespaces have backups of %s: write NODE:/PATH, and pass -n", name)
	}
	if len(names) == 0 {
		return fmt.Errorf("%s exists; to remove all its backups anyway, run `wherry backup forget %s`",
			hostdirs.Describe(cmp.Or(oneLine(first.GetDirectory()), name)), first.GetName())
	}
	return b.runTask(ctx, taskForget, names...)
}

// runOnSelected runs a task on the selected series. The state comes last, so that its backup lists the new
// backups of the claims.
func (b *backups) runOnSelected(ctx context.Context, task wherryv1.BackupTask, args []string) error {
	list, err := b.selected(ctx, args)
	if err != nil {
		return err
	}
	if task != taskClose { // a backup follows that
		defer b.warnOfOmitted(list.GetOmittedPaths())
	}
	var names []string
	var withState bool
	for _, s := range list.GetSeries() {
		if s.GetName() == stateSeries {
			withState = true
		} else if taskApplies(task, s, args) {
			names = append(names, s.GetName())
		}
	}
	if len(names) == 0 && !withState {
		return errors.New("the claims or directories were deleted, or are not backed up: " +
			"`wherry backup list` shows their state")
	}
	// The state has a namespace's objects. If it followed only a minute later, it might have the update that the user is about to make.
	if task == taskBackup && len(args) == 0 {
		withState = true
	}
	err = b.runTask(ctx, task, names...)
	if !withState || ctx.Err() != nil {
		return err
	}
	return errors.Join(err, b.runTask(ctx, task, stateSeries))
}

// taskApplies reports whether a task is to run on a series that args have selected.
func taskApplies(task wherryv1.BackupTask, s *wherryv1.BackupSeries, args []string) bool {
	switch {
	case slices.Contains(args, s.GetName()):
		return true
	case !s.GetCurrent():
		return false
	case len(args) > 0: // the user has named the claim
		return true
	case task == taskDrill && len(s.GetGenerations()) == 0:
		return false
	default:
		return !s.GetOptedOut()
	}
}

// runTask requests a task, and prints its results. It fails if any series has failed.
func (b *backups) runTask(ctx context.Context, task wherryv1.BackupTask, names ...string) error {
	stream, err := b.client.RunBackups(ctx, &wherryv1.RunBackupsRequest{Task: task, Series: names})
	if err != nil {
		return err
	}
	p := b.progress(strings.ToLower(strings.TrimPrefix(task.String(), "BACKUP_TASK_")))
	defer p.Done()
	var failed error
	for done := 0; ; done++ {
		p.Set(fmt.Sprintf("%d of %d done", done, len(names)))
		r, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF):
			return failed
		case ctx.Err() != nil, errors.Is(err, apierr.ErrUnavailable):
			err = fmt.Errorf("the cluster continues without this command (see `wherry backup list`): %w", err)
			return errors.Join(failed, err)
		case err != nil:
			return errors.Join(failed, err)
		case r.GetError() != "":
			failed = errors.Join(failed, errors.New(r.GetSubject()+": "+r.GetError()))
		default:
			fmt.Fprintf(b.Out, "%s: %s\n", r.GetSubject(), r.GetNote())
		}
	}
}
