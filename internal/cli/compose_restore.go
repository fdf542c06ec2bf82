package cli

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/cli/compose/deploy"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/report"
)

// projectTerms words messages about a namespace for the user of its Compose project.
type projectTerms struct{ name, namespace, command string }

func termsOf(c deploy.Config) projectTerms {
	return projectTerms{name: c.Name, namespace: c.Namespace, command: c.Command()}
}

// word is report.InComposeTerms, and also replaces the commands that `wherry compose` has too.
func (t projectTerms) word(message string) string {
	for _, verb := range []string{" history", " restore"} {
		message = strings.ReplaceAll(message, "`wherry -n "+t.namespace+verb, "`"+t.command+verb)
	}
	return report.InComposeTerms(message)
}

func (c *composeCommands) history() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "history [KIND/NAME|DIRECTORY]",
		Short: "List the project's restore points",
		Long:  "List the restore points of the project, the newest first.\n\n" + aboutHistory,
		Args:  cobra.MaximumNArgs(1),
	}
	output := historyOutputFlag(cmd)
	cmd.RunE = c.withName(noArguments, func(ctx context.Context, p *deploy.Project, args []string) error {
		return c.withHistory(termsOf(p.Config), func(client wherryv1.HistoryClient) error {
			return c.printProjectHistory(ctx, client, p.Namespace, args, *output)
		})
	})
	return cmd
}

func (c *composeCommands) restore() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore [KIND/NAME|DIRECTORY]",
		Short: "Return the project to a restore point",
		Long: "Return the project to a restore point.\n\n" + report.InComposeTerms(aboutRestore) + "\n\n" +
			"The project's own files, such as compose.yaml and .env, return to a new subdirectory, and never replace the present files. " +
			"If they are lost, name the project with -p.",
		Example: "  wherry compose restore --to before-update\n  wherry compose restore --to last-backup\n" +
			"  wherry compose restore ./data --to 36h --as ./old-data\n" +
			"  wherry compose -p gitea restore",
		Args: cobra.MaximumNArgs(1),
	}
	r := &restoring{console: c.console}
	r.addFlags(cmd)
	cmd.RunE = c.withFileIfAny(noArguments, func(ctx context.Context, p *deploy.Project, file *project.Project, args []string) error {
		dir, err := filepath.Abs(c.files.Directory)
		if err != nil {
			return err
		}
		if file != nil {
			dir = file.WorkingDir
		}
		restoreFiles := func() (bool, error) {
			return p.RestoreFiles(ctx, deploy.FilesOptions{Directory: dir, OnlyMissing: r.to == "", DryRun: r.dryRun})
		}
		return c.withHistory(termsOf(p.Config), func(client wherryv1.HistoryClient) error {
			r.client = client
			r.project = termsOf(p.Config)
			r.ask = r.asker()
			return r.runWithFiles(ctx, p.Namespace, args, restoreFiles)
		})
	})
	return cmd
}

func (c *composeCommands) withHistory(terms projectTerms, do func(wherryv1.HistoryClient) error) error {
	conn, err := c.connect(c.address)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := do(wherryv1.NewHistoryClient(conn)); err != nil {
		return errors.New(terms.word(err.Error()))
	}
	return nil
}

// printProjectHistory is printHistory in the terms of Compose.
func (c *console) printProjectHistory(
	ctx context.Context, client wherryv1.HistoryClient, namespace string, args []string, output string,
) error {
	list, err := listHistory(ctx, client, namespace, args, output)
	if err != nil {
		return err
	}
	err = c.printPointList(list, namespace, output, report.InComposeTerms)
	for _, o := range list.GetOmittedPaths() {
		fmt.Fprintf(c.ErrOut, "Warning: %s is not backed up: `wherry compose up -d --backup PATH` adds a directory\n", oneLine(o.GetPath()))
	}
	return err
}

// runWithFiles is run for a project. restoreFiles fetches the files that the cluster has now, and reports whether any were needed.
func (r *restoring) runWithFiles(ctx context.Context, namespace string, args []string, restoreFiles func() (bool, error)) error {
	if len(args) > 0 || r.dataOnly || r.cancel {
		return r.run(ctx, namespace, args)
	}
	// Missing files come first, because the cluster may lack nothing. Their failure must not keep the data from returning.
	var filesErr error
	if r.to == "" {
		r.hasFiles, filesErr = restoreFiles()
	}
	err := r.run(ctx, namespace, nil)
	areCurrent := r.hasFiles && r.to == ""
	if err == nil && !r.dryRun && !areCurrent {
		_, filesErr = restoreFiles()
	}
	if filesErr != nil {
		return errors.Join(err, fmt.Errorf("the project's own files have not returned: %w", filesErr))
	}
	return err
}

// hasBackups reports whether backups are configured.
func hasBackups(ctx context.Context, client wherryv1.BackupsClient) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	list, err := client.ListBackups(ctx, &wherryv1.ListBackupsRequest{}, grpc.MaxCallRecvMsgSize(maxHistory))
	return list.GetAddress() != "", err
}
