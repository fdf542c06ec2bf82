package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/spf13/cobra"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/cli/bugreport"
	"github.com/wherry-project/wherry/internal/nodeapi/diagnostics"
)

func reportCommand(s *session, version string) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "report [FILE]",
		Short: "Write an archive for a bug report",
		Long: "Write an archive for a bug report, and list its contents: the status, the settings and the recent " +
			"Events of the cluster, and the version, settings, log and `wherry doctor` of each daemon. It has no " +
			"Secret, token, key, value of a variable or pod's log. Nothing is uploaded.\n\n" +
			"Only an administrator gets the daemons' files. Whatever does not answer is listed as missing, and " +
			"the command then adds what this machine knows, for which it needs root. FILE must not exist; the " +
			"default is wherry-report-TIME.tar.gz.",
		Example: "  wherry report\n\n  # On a machine that does not reach the cluster\n  sudo wherry report",
		Args:    cobra.MaximumNArgs(1),
	}
	var address string
	grpcAddressFlag(cmd.Flags(), &address)
	timeout := cmd.Flags().Duration("timeout", 30*time.Second, "how long to wait for the API, and for each daemon")
	cmd.RunE = run(func(ctx context.Context, args []string) error {
		if *timeout <= 0 {
			return fmt.Errorf("--timeout must be positive, such as 30s, not %v", *timeout)
		}
		file := "wherry-report-" + time.Now().UTC().Format("20060102-150405") + ".tar.gz"
		if len(args) == 1 {
			file = args[0]
		}
		return s.writeReport(ctx, file, address, bugreport.Config{Version: version, Timeout: *timeout})
	})
	return cmd
}

// writeReport completes cfg, and writes the report to a new file.
func (s *session) writeReport(ctx context.Context, file, address string, cfg bugreport.Config) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s already exists: choose another name", file)
	} else if err != nil {
		return err
	}
	progress := s.transfer("writing " + file)
	defer progress.Done()
	cfg.Progress = progress.Set
	cfg.Local = diagnostics.NewReader(diagnostics.Self{})
	conn, err := s.connect(address)
	if err == nil {
		defer conn.Close()
		cfg.Cluster.Status = wherryv1.NewStatusClient(conn)
		cfg.Cluster.Diagnostics = wherryv1.NewDiagnosticsClient(conn)
		cfg.Cluster.Core, err = s.coreClient()
	}
	cfg.NoCluster = err
	contents, err := bugreport.Write(ctx, f, cfg)
	if err := errors.Join(err, f.Close()); err != nil {
		return errors.Join(fmt.Errorf("write the report: %w", err), os.Remove(file))
	}
	progress.Done()
	fmt.Fprintf(s.Out, "%s\nThe report is in %s.\n", contents, file)
	return nil
}

func (s *session) coreClient() (coreclient.CoreV1Interface, error) {
	kube, err := s.kubeClient()
	if err != nil {
		return nil, err
	}
	return kube.CoreV1(), nil
}
