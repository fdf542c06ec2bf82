package cli

import (
	"context"
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
)

const keepCredentials = "Keep the address, the credentials and the passphrase outside the cluster: " +
	"nothing can be restored without them."

func (b *backups) configure() *cobra.Command {
	var credentialsFile string
	cmd := &cobra.Command{
		Use: "configure REPOSITORY", Short: "Set up the nightly backups", Args: cobra.ExactArgs(1),
		Long: "Try a repository from every machine, create it if it is new, and back up to it every night " +
			"from then on. Every machine needs the package restic. REPOSITORY is one of:\n\n" +
			"    NODE:/DIRECTORY            a disk at one node\n" +
			"    /DIRECTORY                 a directory that all machines have mounted\n" +
			"    sftp:USER@HOST:/DIRECTORY  --credentials-file is a private SSH key\n" +
			"    s3:https://HOST/BUCKET     --credentials-file sets AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY\n" +
			"    rest:https://HOST/         --credentials-file sets RESTIC_REST_USERNAME and RESTIC_REST_PASSWORD\n\n" +
			keepCredentials,
		Example: "  wherry backup configure n1:/mnt/usb/wherry --passphrase-file passphrase\n" +
			"  wherry backup configure s3:https://s3.example.com/home " +
			"--credentials-file s3.env --passphrase-file passphrase",
	}
	passphraseFile := passphraseFlag(cmd.Flags())
	cmd.Flags().StringVar(&credentialsFile, "credentials-file", "",
		"file with the credentials for the repository: lines NAME=VALUE, or an SSH key")
	cmd.RunE = b.connected(func(ctx context.Context, args []string) error {
		credentials, err := statefile.Login(credentialsFile)
		if err != nil {
			return err
		}
		passphrase, err := b.passphrase(ctx, *passphraseFile, true)
		if err != nil {
			return err
		}
		if !utf8.Valid(passphrase) {
			return errors.New("the passphrase must be one line of text")
		}
		return b.setUp(ctx, &wherryv1.ConfigureBackupsRequest{
			Address:     args[0],
			Credentials: credentials,
			Passphrase:  string(passphrase),
		})
	})
	return cmd
}

// setUp configures the backups, and makes the first backup of the state.
func (b *backups) setUp(ctx context.Context, r *wherryv1.ConfigureBackupsRequest) error {
	resp, err := b.client.ConfigureBackups(ctx, r)
	if err != nil {
		return err
	}
	for _, step := range resp.GetSteps() {
		fmt.Fprintln(b.Out, step)
	}
	b.warnAll(resp.GetWarnings())
	if err := b.runTask(ctx, taskBackup, stateSeries); err != nil {
		return fmt.Errorf("backups are set up, but the first has failed: %w", err)
	}
	fmt.Fprintln(b.Out, "\nBackups are set up. "+
		"`wherry backup now` backs up the claims without waiting for the night.")
	fmt.Fprintln(b.Out, keepCredentials)
	return nil
}
