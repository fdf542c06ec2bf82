package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

func backupCommand(s *session) *cobra.Command {
	b := &backups{session: s}
	root := &cobra.Command{
		Use: "backup", Short: "Back up the cluster and its data every night",
		Long: "Back up the cluster's state, all local claims, and the directories that pods name, every night, with restic. " +
			"`wherry restore` brings them back. These commands need the administrator's kubeconfig.\n\n" +
			"If all machines are lost, `wherry cluster create --restore REPOSITORY` brings everything back.",
		Example: "  wherry backup configure n1:/mnt/usb/wherry --passphrase-file passphrase\n" +
			"  wherry backup now\n" +
			"  wherry backup list",
	}
	grpcAddressFlag(root.PersistentFlags(), &b.address)
	root.AddCommand(b.configure(), b.list(), b.now(), b.drill(), b.forget())
	return root
}

// backups holds what the commands below `wherry backup` share.
type backups struct {
	*session
	address string
	client  wherryv1.BackupsClient
	// namespace is that of the flag, or else of the kubeconfig.
	namespace string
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
		if b.namespace, _, err = b.flags.ToRawKubeConfigLoader().Namespace(); err != nil {
			return err
		}
		return f(ctx, args)
	})
}

// stateSeries is the name of the series with the cluster's state.
const stateSeries = "cluster"

// selected returns the series with the given names, and the series of the claims and directories with such names. Without
// names, it returns the series of the namespace in the flag, or else all series. Only the omitted paths of their namespaces remain.
func (b *backups) selected(ctx context.Context, names []string) (*wherryv1.ListBackupsResponse, error) {
	list, err := b.client.ListBackups(ctx, &wherryv1.ListBackupsRequest{}, grpc.MaxCallRecvMsgSize(64<<20))
	if err != nil {
		return nil, err
	}
	if list.GetAddress() == "" {
		return nil, errors.New("backups are not set up: run `wherry backup configure REPOSITORY`")
	}
	list.Series = slices.DeleteFunc(list.GetSeries(), func(s *wherryv1.BackupSeries) bool {
		return !b.selects(names, s)
	})
	for _, name := range names {
		if !slices.ContainsFunc(list.GetSeries(), func(s *wherryv1.BackupSeries) bool { return b.isNamed(s, name) }) {
			return nil, b.errUnknown(name)
		}
	}
	list.OmittedPaths = filter.Slice(list.GetOmittedPaths(), func(o *wherryv1.OmittedPath) bool {
		if len(names) == 0 {
			return b.covers(o.GetNamespace())
		}
		return slices.ContainsFunc(list.GetSeries(), func(s *wherryv1.BackupSeries) bool { return s.GetNamespace() == o.GetNamespace() })
	})
	if len(list.GetSeries()) == 0 {
		b.warnOfOmitted(list.GetOmittedPaths())
		return nil, fmt.Errorf("namespace %s has no claim with a local volume, and no directory that is backed up: "+
			"`wherry backup list` shows all namespaces", b.namespace)
	}
	return list, nil
}

func (b *backups) errUnknown(name string) error {
	if dir, isDirectory, _ := parseDirectory(name); isDirectory {
		return fmt.Errorf("directory %s is not among those of `wherry backup list`: to add it, %s", cmp.Or(dir, name), addDirectory)
	}
	return fmt.Errorf("namespace %s has no claim %s with backups or with a local volume: `wherry backup list` shows all namespaces",
		b.namespace, name)
}

// covers reports whether the flag -n is missing, or names a namespace.
func (b *backups) covers(namespace string) bool {
	return *b.flags.Namespace == "" || namespace == b.namespace
}

func (b *backups) selects(names []string, s *wherryv1.BackupSeries) bool {
	if len(names) == 0 {
		return b.covers(s.GetNamespace())
	}
	return slices.ContainsFunc(names, func(name string) bool { return b.isNamed(s, name) })
}

// isNamed reports whether name is that of a series, of its directory, or of its claim in the current namespace.
func (b *backups) isNamed(s *wherryv1.BackupSeries, name string) bool {
	if dir, isDirectory, err := parseDirectory(name); isDirectory {
		own, _ := hostdirs.Parse(s.GetDirectory())
		return err == nil && b.covers(s.GetNamespace()) && slices.Contains([]string{own.Path, own.String()}, dir)
	}
	namesClaim := name == s.GetClaim() && s.GetNamespace() == b.namespace
	return name == s.GetName() || namesClaim
}
