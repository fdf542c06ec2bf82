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

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/ui"
)

// uiServer is `wherry ui` with its flags.
type uiServer struct {
	*session
	grpcAddress string
	port        uint16
	openBrowser bool
}

func uiCommand(s *session) *cobra.Command {
	u := &uiServer{session: s}
	cmd := &cobra.Command{
		Use:   "ui",
		Short: "Open a read-only web page about the cluster",
		Long: "Serve a read-only web page on localhost until this command is interrupted, and open it in a " +
			"browser. The page shows what your kubeconfig may read, in all namespaces unless -n names one. " +
			"Its address contains a secret token.",
		Example:           "  wherry ui\n  ssh -t -L 8001:localhost:8001 n1 sudo wherry ui --port 8001",
		Annotations:       map[string]string{ownsTerminal: "true"},
		Args:              cobra.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE:              run(u.serve),
	}
	grpcAddressFlag(cmd.Flags(), &u.grpcAddress)
	cmd.Flags().Uint16Var(&u.port, "port", 0, "port on 127.0.0.1; default: any free port")
	cmd.Flags().BoolVar(&u.openBrowser, "open", true, "open a browser")
	return cmd
}

// serve serves the page until ctx ends.
func (u *uiServer) serve(ctx context.Context, _ []string) error {
	u.line.terminal = nil // the page shows slow requests
	site, err := ui.New(ctx, *u.flags.Namespace, u.clients)
	if err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", fmt.Sprint("127.0.0.1:", u.port))
	if err != nil {
		return fmt.Errorf("%w: choose another --port", err)
	}
	server := &http.Server{Handler: site, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute}
	context.AfterFunc(ctx, func() { server.Close() })

	origin := "http://" + listener.Addr().String()
	fmt.Fprintln(u.Out, origin+site.Root)
	fmt.Fprintln(u.ErrOut, "Serving the page at this address. Press Ctrl-C to stop.")
	if browser := browserCommand(); u.openBrowser && browser != "" {
		//nolint:noctx // the browser outlives the command
		_ = exec.Command(browser, origin+site.Ticket()).Start() // otherwise the user opens the address
	}
	err = server.Serve(listener)
	if ctx.Err() != nil {
		return nil //nolint:nilerr // the end of ctx is no failure
	}
	return err
}

// clients connects to a member that answers now, which may be another than before.
func (u *uiServer) clients() (*ui.Clients, error) {
	u.reached = sync.Once{}
	kube, err := u.kubeClient()
	if err != nil {
		return nil, err
	}
	conn, err := u.connect(u.grpcAddress)
	if err != nil {
		return nil, err
	}
	return &ui.Clients{
		Kube:    kube,
		Status:  wherryv1.NewStatusClient(conn),
		Pods:    wherryv1.NewPodsClient(conn),
		Routes:  wherryv1.NewRoutesClient(conn),
		History: wherryv1.NewHistoryClient(conn),
		Closer:  conn,
	}, nil
}

// browserCommand returns the program that opens a URL, or "" without a desktop. A browser must not run
// as root.
func browserCommand() string {
	hasDisplay := os.Getenv("DISPLAY") != "" || os.Getenv("WAYLAND_DISPLAY") != ""
	switch {
	case os.Geteuid() == 0:
		return ""
	case runtime.GOOS == "linux" && hasDisplay:
		return "xdg-open"
	case runtime.GOOS == "darwin":
		return "open"
	case runtime.GOOS == "windows":
		return "explorer"
	default:
		return ""
	}
}
