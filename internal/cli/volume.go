package cli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// volumeCommands holds what the commands below `wherry volume` share.
type volumeCommands struct{ *session }

func volumeCommand(s *session) *cobra.Command {
	c := &volumeCommands{session: s}
	root := &cobra.Command{
		Use:   "volume",
		Short: "Import, export, move, replicate and snapshot the data of claims",
		Long: "Import, export, move, replicate and snapshot the data of PersistentVolumeClaims. `wherry backup` " +
			"backs them up every night, and `wherry restore` brings them back.\n\n" +
			"These commands are for claims of the classes local and replicated, whose data are on the disks of " +
			"the nodes. All but snapshot need the rights of an administrator. Other storage has tools of its own.",
		Example: "  wherry volume list\n  wherry volume import data /srv/data\n  wherry volume move data n2",
	}
	root.AddCommand(c.volumeList(), c.volumeImport(), c.volumeExport(), c.volumeMove(), c.volumeReplicate(), c.volumePromote(),
		c.volumeSnapshot(), c.volumePurge())
	return root
}

const (
	claimsResource = "persistentvolumeclaims"
	nodesResource  = "nodes"
)

// connected is run for a command that calls the service Volumes, in the kubeconfig's namespace.
func (c *volumeCommands) connected(
	f func(ctx context.Context, service wherryv1.VolumesClient, namespace string, args []string) error,
) func(*cobra.Command, []string) error {
	return run(func(ctx context.Context, args []string) error {
		namespace, _, err := c.flags.ToRawKubeConfigLoader().Namespace()
		if err != nil {
			return err
		}
		conn, err := c.connect("")
		if err != nil {
			return err
		}
		defer conn.Close()
		return plainRefusal(f(ctx, wherryv1.NewVolumesClient(conn), namespace, args))
	})
}

// plainRefusal keeps kubectl from putting "Error from server (BadRequest)" before a refusal, which says all by itself.
func plainRefusal(err error) error {
	if errors.Is(err, apierr.ErrBadRequest) {
		return errors.New(err.Error())
	}
	return err
}

// receiveAll passes each response of a call to handle. err is the error of the call's start.
func receiveAll[Response any](stream grpc.ServerStreamingClient[Response], err error, handle func(*Response) error) error {
	for err == nil {
		var r *Response
		if r, err = stream.Recv(); errors.Is(err, io.EOF) {
			return nil
		} else if err == nil {
			err = handle(r)
		}
	}
	return err
}

// reconnectInterval is the time between two attempts to follow a request again.
const reconnectInterval = time.Second

// follower follows a long call.
type follower struct {
	report  printedReport
	timeout time.Duration
	// requestID is the same in all attempts.
	requestID string
	// stored means that the server has accepted the request, which continues without the command. Further attempts only follow it,
	// because somebody may have cancelled it.
	stored bool
	// responded is called for each response.
	responded func()
}

// follow runs a long call, and shows its progress. If the connection breaks, it calls again, which may reach another member. timeout
// counts from the first response. continues explains an interrupt or a timeout.
func (c *console) follow(
	ctx context.Context, label string, timeout time.Duration, call func(context.Context, *follower) error, continues func(error) error,
) error {
	if timeout <= 0 {
		return fmt.Errorf("--timeout must be a duration such as 1h, not %v", timeout)
	}
	p := c.transfer(label)
	defer p.Done()
	f := &follower{report: printedReport{out: c.ErrOut, progress: p}, timeout: timeout, requestID: rand.Text()}
	return f.run(ctx, call, continues)
}

func (f *follower) run(ctx context.Context, call func(context.Context, *follower) error, continues func(error) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var timer *time.Timer
	f.responded = func() {
		if timer == nil {
			timer = time.AfterFunc(f.timeout, func() { cancel(context.DeadlineExceeded) })
		}
	}
	defer func() {
		if timer != nil {
			timer.Stop()
		}
	}()
	for printed := ""; ; wake.Sleep(ctx, reconnectInterval) {
		err := call(ctx, f)
		lost := errors.Is(err, apierr.ErrUnavailable) || errors.Is(err, apierr.ErrTimeout) || errors.Is(err, apierr.ErrServerTimeout)
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil && f.stored:
			return continues(context.Cause(ctx))
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case !lost || !f.stored:
			return err
		case err.Error() != printed:
			printed = err.Error()
			f.report.Retry(printed)
		}
	}
}

// show prints the progress in a response. stored says whether the response confirms the request.
func (f *follower) show(p *wherryv1.Progress, stored bool) {
	f.responded()
	f.stored = f.stored || stored
	for _, warning := range p.GetWarnings() {
		f.report.Warn(warning)
	}
	if p.GetProblem() != "" {
		f.report.Retry(p.GetProblem())
	}
	f.report.Show(p.GetDetail())
}

// errContinues returns the error for work that the command no longer follows.
func errContinues(work string, err error) error {
	return fmt.Errorf("%s continues without this command, and `wherry volume list` shows it: %w", work, err)
}

// printedReport prints the progress of a call. progress may be nil.
type printedReport struct {
	out      io.Writer
	progress *progress
}

// Warn prints a warning.
func (r printedReport) Warn(warning string) { fmt.Fprintln(r.out, "Warning:", printable(warning)) }

// Retry prints a problem that delays the work.
func (r printedReport) Retry(problem string) {
	fmt.Fprintf(r.out, "%s; trying again\n", printable(problem))
}

// Show updates the status line.
func (r printedReport) Show(detail string) {
	if r.progress != nil {
		r.progress.Set(detail)
	}
}

func printUnlisted(out io.Writer, n *wherryv1.UnlistedNode) {
	fmt.Fprintf(out, "deleted volumes on node %s are missing here: %s\n", n.GetNode(), printable(n.GetError()))
}

// printDone says that a claim has its data. replaced means that it had others before.
func printDone(out io.Writer, namespace, claim, node, what string, replaced bool) {
	if replaced {
		what += fmt.Sprintf("; its former data are in the trash; `wherry -n %s restore pvc/%s --to before-restore` puts them back",
			namespace, claim)
	}
	fmt.Fprintf(out, "claim %s/%s on node %s: %s\n", namespace, claim, node, what)
}
