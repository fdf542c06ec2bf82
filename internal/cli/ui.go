package cli

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"time"

	"github.com/spf13/cobra"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/ui"
)

func uiCommand(s *session) *cobra.Command {
	cmd := &cobra.Command{
		Use: "ui", Short: "Open a read-only web page about the cluster", Args: cobra.NoArgs, ValidArgsFunction: cobra.NoFileCompletions,
		Long: "Serve a read-only web page on localhost until this command is interrupted, and open it in a browser. " +
			"The page shows what your kubeconfig may read, in all namespaces unless -n names one. Its address contains a secret token.",
		Example:     "  wherry ui\n  ssh -t -L 8001:localhost:8001 n1 sudo wherry ui --port 8001",
		Annotations: map[string]string{ownsTerminal: "true"},
	}
	var address string
	grpcAddressFlag(cmd.Flags(), &address)
	port := cmd.Flags().Uint16("port", 0, "port on 127.0.0.1; default: any free port")
	open := cmd.Flags().Bool("open", true, "open a browser")
	cmd.RunE = run(func(ctx context.Context, _ []string) error {
		s.line.terminal = nil // the page shows slow requests
		site, err := ui.New(ctx, *s.flags.Namespace, func() (*ui.Clients, error) {
			s.reached = sync.Once{} // another member may answer now
			kube, err := s.kubeClient()
			if err != nil {
				return nil, err
			}
			conn, err := s.connect(address)
			return &ui.Clients{Kube: kube, Status: wherryv1.NewStatusClient(conn), Closer: conn}, err
		})
		if err != nil {
			return err
		}
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", fmt.Sprint("127.0.0.1:", *port))
		if err != nil {
			return fmt.Errorf("%w: choose another --port", err)
		}
		server := &http.Server{Handler: site, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute}
		context.AfterFunc(ctx, func() { server.Close() })
		fmt.Fprintf(s.Out, "http://%s%s\n", l.Addr(), site.Root)
		fmt.Fprintln(s.ErrOut, "Serving the page at this address. Press Ctrl-C to stop.")
		if browser := browserCommand(); *open && browser != "" {
			_ = exec.Command(browser, "http://"+l.Addr().String()+site.Ticket()).Start() // otherwise the user opens the address
		}
		if err := server.Serve(l); ctx.Err() == nil {
			return err
		}
		return nil
	})
	return cmd
}

// browserCommand returns the program that opens a URL, or "" without a desktop. A browser must not run as root.
func browserCommand() string {
	if os.Geteuid() == 0 || runtime.GOOS == "linux" && os.Getenv("DISPLAY")+os.Getenv("WAYLAND_DISPLAY") == "" {
		return ""
	}
	return map[string]string{"linux": "xdg-open", "darwin": "open", "windows": "explorer"}[runtime.GOOS]
}
