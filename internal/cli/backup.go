package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
)

func backupCommand(s *session) *cobra.Command {
	b := &backups{session: s}
	root := &cobra.Command{
		Use: "backup", Short: "Back up the cluster and its claims every night, and restore them",
		Long: "Back up the cluster's state and all local claims every night, with restic, and restore them. " +
			"These commands need the administrator's kubeconfig.\n\n" +
			"If all machines are lost, `wherry cluster create --restore REPOSITORY` brings everything back.",
		Example: "  wherry backup configure n1:/mnt/usb/wherry --passphrase-file passphrase\n  wherry backup now\n" +
			"  wherry backup restore data --at 2030-01-02 --as old-data",
	}
	grpcAddressFlag(root.PersistentFlags(), &b.address)
	root.AddCommand(b.configure(), b.list(), b.now(), b.drill(), b.restore(), b.forget())
	return root
}

// backups holds what the commands below `wherry backup` share.
type backups struct {
	*session
	address string
	client  wherryv1.BackupsClient
	v       *volumes
}

// connected is run for a command that needs the clients.
func (b *backups) connected(f func(context.Context, []string) error) func(*cobra.Command, []string) error {
	return run(func(ctx context.Context, args []string) error {
		conn, err := b.connect(b.address)
		if err != nil {
			return err
		}
		defer conn.Close()
		b.client = wherryv1.NewBackupsClient(conn)
		if b.v, err = b.volumes(); err != nil {
			return err
		}
		return f(ctx, args)
	})
}

func (b *backups) warn(warnings ...string) {
	for _, w := range warnings {
		fmt.Fprintln(b.ErrOut, "Warning:", w)
	}
}

// stateSeries is the name of the series with the cluster's state.
const stateSeries = "cluster"

func (b *backups) configure() *cobra.Command {
	var loginFile string
	cmd := &cobra.Command{
		Use: "configure REPOSITORY", Short: "Set up the nightly backups", Args: cobra.ExactArgs(1),
		Long: "Try a repository from every machine, create it if it is new, and back up to it every night from then on. " +
			"Every machine needs the package restic. REPOSITORY is one of:\n\n" +
			"    NODE:/DIRECTORY            a disk at one node\n" +
			"    /DIRECTORY                 a directory that all machines have mounted\n" +
			"    sftp:USER@HOST:/DIRECTORY  --login-file is a private SSH key\n" +
			"    s3:https://HOST/BUCKET     --login-file sets AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY\n" +
			"    rest:https://HOST/         --login-file sets RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD\n\n" +
			"Keep the address, the login and the passphrase outside the cluster: nothing can be restored without them.",
		Example: "  wherry backup configure n1:/mnt/usb/wherry --passphrase-file passphrase\n" +
			"  wherry backup configure s3:https://s3.example.com/home --login-file s3.env --passphrase-file passphrase",
	}
	file := passphraseFlag(cmd.Flags())
	cmd.Flags().StringVar(&loginFile, "login-file", "", "file with the login for the repository: lines NAME=VALUE, or an SSH key")
	cmd.RunE = b.connected(func(ctx context.Context, args []string) error {
		login, err := statefile.Login(loginFile)
		if err != nil {
			return err
		}
		passphrase, err := b.passphrase(ctx, *file, true)
		if err != nil {
			return err
		} else if !utf8.Valid(passphrase) {
			return errors.New("the passphrase must be one line of text")
		}
		resp, err := b.client.ConfigureBackups(ctx, &wherryv1.ConfigureBackupsRequest{Address: args[0], Login: login,
			Passphrase: string(passphrase)})
		if err != nil {
			return err
		}
		for _, step := range resp.GetSteps() {
			fmt.Fprintln(b.Out, step)
		}
		b.warn(resp.GetWarnings()...)
		if err := b.start(ctx, wherryv1.BackupTask_BACKUP_TASK_BACKUP, stateSeries); err != nil {
			return fmt.Errorf("backups are set up, but the first has failed: %w", err)
		}
		fmt.Fprintln(b.Out, "\nBackups are set up. `wherry backup now` backs up the claims without waiting for the night.\n"+
			"Keep the address, the login and the passphrase outside the cluster: nothing can be restored without them.")
		return nil
	})
	return cmd
}

// start requests a task, and prints its results. It fails if any series has failed.
func (b *backups) start(ctx context.Context, task wherryv1.BackupTask, names ...string) error {
	stream, err := b.client.RunBackups(ctx, &wherryv1.RunBackupsRequest{Task: task, Series: names})
	if err != nil {
		return err
	}
	p := b.progress(strings.ToLower(strings.TrimPrefix(task.String(), "BACKUP_TASK_")))
	defer p.Done()
	var failed error
	for done := 0; ; done++ {
		p.Set(fmt.Sprintf("%d of %d done", done, len(names)))
		switch r, err := stream.Recv(); {
		case errors.Is(err, io.EOF):
			return failed
		case ctx.Err() != nil, errors.Is(err, apierr.ErrUnavailable):
			return errors.Join(failed, fmt.Errorf("the cluster continues without this command (see `wherry backup list`): %w", err))
		case err != nil:
			return errors.Join(failed, err)
		case r.GetError() != "":
			failed = errors.Join(failed, errors.New(r.GetSubject()+": "+r.GetError()))
		default:
			fmt.Fprintf(b.Out, "%s: %s\n", r.GetSubject(), r.GetNote())
		}
	}
}

// selected returns the series with the given names, and the series of the claims with such names. Without names, it returns the
// series of the namespace in the flag, or else all series.
func (b *backups) selected(ctx context.Context, names []string) (*wherryv1.ListBackupsResponse, error) {
	list, err := b.client.ListBackups(ctx, &wherryv1.ListBackupsRequest{}, grpc.MaxCallRecvMsgSize(64<<20))
	if err != nil {
		return nil, err
	} else if list.GetAddress() == "" {
		return nil, errors.New("backups are not set up: run `wherry backup configure REPOSITORY`")
	}
	missing := slices.Clone(names)
	list.Series = slices.DeleteFunc(list.GetSeries(), func(s *wherryv1.BackupSeries) bool {
		match := func(name string) bool {
			return name == s.GetName() || name == s.GetClaim() && s.GetNamespace() == b.v.namespace
		}
		if missing = slices.DeleteFunc(missing, match); len(names) > 0 {
			return !slices.ContainsFunc(names, match)
		}
		return *b.flags.Namespace != "" && s.GetNamespace() != b.v.namespace
	})
	if len(missing) > 0 || len(list.GetSeries()) == 0 {
		return nil, fmt.Errorf("namespace %s has no %s with backups or with a local volume: `wherry backup list` shows all namespaces",
			b.v.namespace, strings.TrimSpace("claim "+strings.Join(missing, ", ")))
	}
	return list, nil
}

// startSelected runs a task on the current series that selected returns, and on the state last.
func (b *backups) startSelected(ctx context.Context, task wherryv1.BackupTask, args []string) error {
	list, err := b.selected(ctx, args)
	if err != nil {
		return err
	}
	var names, state []string
	for _, s := range list.GetSeries() {
		skipped := s.GetOptedOut() || task == wherryv1.BackupTask_BACKUP_TASK_DRILL && len(s.GetGenerations()) == 0
		if s.GetName() == stateSeries {
			state = []string{stateSeries}
		} else if s.GetCurrent() && (len(args) > 0 || !skipped) || slices.Contains(args, s.GetName()) {
			names = append(names, s.GetName())
		}
	}
	if len(names)+len(state) == 0 {
		return errors.New("the claims were deleted, or are not backed up: `wherry backup list` shows their state")
	}
	if err = b.start(ctx, task, names...); len(state) == 0 || ctx.Err() != nil {
		return err
	}
	return errors.Join(err, b.start(ctx, task, state...))
}

func (b *backups) now() *cobra.Command {
	var anew bool
	cmd := &cobra.Command{
		Use: "now [CLAIM…]", Short: "Back up now", ValidArgsFunction: b.complete(claimsResource),
		Long: "Back up the named claims, the claims of the namespace given by -n, or else all claims and the cluster's state. " +
			"Claims that a pod uses together are always backed up together. The backup continues if the command is interrupted.",
		RunE: b.connected(func(ctx context.Context, args []string) error {
			if anew && len(args) == 0 {
				return errors.New("--new needs the name of a claim")
			} else if anew {
				if err := b.startSelected(ctx, wherryv1.BackupTask_BACKUP_TASK_CLOSE, args); err != nil {
					return err
				}
			}
			return b.startSelected(ctx, wherryv1.BackupTask_BACKUP_TASK_BACKUP, args)
		}),
	}
	cmd.Flags().BoolVar(&anew, "new", false, "begin a new series that shares no data with earlier backups, because they are damaged")
	return cmd
}

func (b *backups) drill() *cobra.Command {
	return &cobra.Command{
		Use: "drill [CLAIM…]", Short: "Restore backups on trial", ValidArgsFunction: b.complete(claimsResource),
		Long: "Run the weekly drill now: restore the newest backups on trial, and compare them with their checksums. " +
			"The claims are selected as for `wherry backup now`, and are not changed.",
		RunE: b.connected(func(ctx context.Context, args []string) error {
			return b.startSelected(ctx, wherryv1.BackupTask_BACKUP_TASK_DRILL, args)
		}),
	}
}

func (b *backups) forget() *cobra.Command {
	return &cobra.Command{
		Use: "forget CLAIM|SERIES", Short: "Remove the backups of a deleted claim for good", Args: cobra.ExactArgs(1),
		Long: "Remove the backups of the deleted claims with a name, which otherwise stay for ever. They cannot be brought back.\n\n" +
			"The backups of an existing claim are removed only by the name of their series, which `wherry backup list CLAIM` shows.",
		RunE: b.connected(func(ctx context.Context, args []string) error {
			list, err := b.selected(ctx, args)
			if err != nil {
				return err
			}
			var names []string
			for _, s := range list.GetSeries() {
				if !s.GetCurrent() || s.GetName() == args[0] {
					names = append(names, s.GetName())
				}
			}
			if len(names) == 0 {
				return fmt.Errorf("claim %s exists; to remove all its backups anyway, run `wherry backup forget %s`",
					args[0], list.GetSeries()[0].GetName())
			}
			return b.start(ctx, wherryv1.BackupTask_BACKUP_TASK_FORGET, names...)
		}),
	}
}
