package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

const aboutRestore = "Without --to, the command brings back what is missing, in its newest state: a deleted namespace, deleted " +
	"objects, claims that were deleted or have lost their data, and missing or empty directories. It replaces nothing.\n\n" +
	"With --to, it stops the pods, and returns the claims, the directories, the workloads' templates and their configuration " +
	"to that point. What it replaces becomes a restore point, so `--to before-restore` undoes it for seven days.\n\n" +
	"The command shows its plan and asks. The restore continues if the command is interrupted, and the same command follows it " +
	"again. It needs the rights of a cluster administrator.\n\n" + aboutDirectories

// restoreTimeout is how long the command follows its restore.
const restoreTimeout = 7 * 24 * time.Hour

// restoring is one run of `wherry restore`.
type restoring struct {
	*console
	client wherryv1.HistoryClient
	// project is the Compose project, or the zero value.
	project projectTerms
	// ask is nil without a terminal.
	ask func(ctx context.Context, question string) (string, error)

	to, as, node                  string
	dataOnly, dryRun, yes, cancel bool
	// hasFiles means that the command has brought back the files of a Compose project, which may be all that was missing.
	hasFiles bool
}

// word returns a message in the terms of the user's command.
func (r *restoring) word(message string) string {
	if r.project.name == "" {
		return message
	}
	return r.project.word(message)
}

func (r *restoring) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&r.to, "to", "", `a point of "wherry history"; last-backup, before-update or before-restore; a VolumeSnapshot; a volume; `+
		`or a time, such as 2030-01-02, "2030-01-02 15:04" or 36h (ago)`)
	f.StringVar(&r.as, "as", "", "give the data to this claim or directory instead, which is created if it is missing")
	f.StringVar(&r.node, "node", "",
		"node for new volumes, and for the directories of a removed node; default: the former node, or one that suits the application")
	f.BoolVar(&r.dataOnly, "data-only", false, "leave the objects as they are")
	f.BoolVar(&r.dryRun, "dry-run", false, "only show the plan")
	f.BoolVarP(&r.yes, "yes", "y", false, "do not ask")
	f.BoolVar(&r.cancel, "cancel", false, "end an unfinished or failed restore, and start its containers on the data as they are"+
		points.MixtureWarning)
	for _, flag := range []string{"to", "as", "node", "data-only"} {
		cmd.MarkFlagsMutuallyExclusive("cancel", flag)
	}
}

func restoreCommand(s *session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore [KIND/NAME|DIRECTORY]",
		Short: "Return a namespace, a workload, a claim or a directory to a restore point",
		Long:  "Return a namespace, a workload, a claim or a directory to a restore point.\n\n" + aboutRestore,
		Example: "  # Bring back a deleted namespace, or a deleted claim\n  wherry restore -n gitea\n  wherry restore pvc/photos\n\n" +
			"  # Return to last night, or undo an update together with its data\n  wherry restore -n gitea --to last-backup\n" +
			"  wherry restore statefulset/db --to before-update\n\n" +
			"  # Look at old data beside the present data\n  wherry restore pvc/photos --to 2030-01-02 --as old-photos\n" +
			"  wherry restore n1:/srv/photos --to 2030-01-02 --as /srv/old-photos",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	r := &restoring{console: s.console}
	r.addFlags(cmd)
	return s.onConnection(cmd, func(ctx context.Context, conn *grpc.ClientConn, args []string) error {
		namespace, _, err := s.flags.ToRawKubeConfigLoader().Namespace()
		if err != nil {
			return err
		}
		r.client = wherryv1.NewHistoryClient(conn)
		r.ask = r.asker()
		return plainRefusal(r.run(ctx, namespace, args))
	})
}

func (r *restoring) run(ctx context.Context, namespace string, args []string) error {
	request, err := r.request(namespace, args, time.Now())
	if err != nil {
		return err
	}
	if r.cancel {
		return r.end(ctx, request)
	}
	plan, err := r.plan(ctx, request)
	if r.hasFiles && lacksNothing(err) {
		fmt.Fprintln(r.ErrOut, "In the cluster:", r.word(oneLine(err.Error())))
		return nil
	}
	if choices := choicesIn(err); len(choices) > 0 {
		if request.Moment, err = r.choose(ctx, r.commandLine(namespace, args), r.word(err.Error()), choices); err != nil {
			return err
		}
		r.to = request.GetPoint()
		plan, err = r.plan(ctx, request)
	}
	if err != nil {
		return err
	}
	if err := r.printPlan(namespace, plan); err != nil || r.dryRun {
		return err
	}
	if err := r.confirm(ctx, r.yes || plan.GetRunning(), "Restore?"); err != nil {
		return err
	}
	return r.carryOut(ctx, request, plan)
}

func (r *restoring) request(namespace string, args []string, now time.Time) (*wherryv1.RestoreApplicationRequest, error) {
	subject, err := parseSubject(args)
	if err != nil {
		return nil, err
	}
	request := &wherryv1.RestoreApplicationRequest{
		Namespace: namespace,
		Subject:   subject,
		DataOnly:  r.dataOnly,
		Node:      r.node,
	}
	switch {
	case r.as == "":
	case subject.GetKind() == claimKind:
		request.TargetClaim = r.as
	case subject.GetKind() == directoryKind:
		if request.TargetPath, _, err = parseDirectory(r.as); err != nil {
			return nil, err
		}
		if !path.IsAbs(request.GetTargetPath()) {
			return nil, fmt.Errorf("--as %s: a directory returns on its node, so write /PATH or ./PATH", r.as)
		}
	default:
		return nil, errors.New("--as is only for a claim or a directory: name it as pvc/NAME or by its path")
	}
	switch at, err := statefile.ParseTime(r.to, now); {
	case r.to == "":
	case err == nil:
		request.Moment = &wherryv1.RestoreApplicationRequest_LatestTime{LatestTime: timestamppb.New(at)}
	default:
		request.Moment = &wherryv1.RestoreApplicationRequest_Point{Point: r.to}
	}
	return request, nil
}

// commandLine returns the command without --to.
func (r *restoring) commandLine(namespace string, args []string) string {
	// Only `wherry compose` brings a project's files back.
	program := cmp.Or(r.project.command, translate.ShellLine("wherry", "-n", namespace))
	words := append([]string{"restore"}, args...)
	if r.as != "" {
		words = append(words, "--as", r.as)
	}
	if r.node != "" {
		words = append(words, "--node", r.node)
	}
	if r.dataOnly {
		words = append(words, "--data-only")
	}
	if r.dryRun {
		words = append(words, "--dry-run")
	}
	if r.yes {
		words = append(words, "--yes")
	}
	return program + " " + translate.ShellLine(words...)
}

func (r *restoring) plan(ctx context.Context, request *wherryv1.RestoreApplicationRequest) (plan *wherryv1.RestorePlan, err error) {
	defer r.progress("planning the restore").Done()
	request.ValidateOnly = true
	stream, err := r.client.RestoreApplication(ctx, request)
	err = receiveAll(stream, err, func(resp *wherryv1.RestoreApplicationResponse) error {
		plan = resp.GetPlan()
		return nil
	})
	return plan, err
}

// pointName matches the names of points that are safe in a command. A node chooses the names of its volumes.
var pointName = regexp.MustCompile(`^\w[\w.@-]*$`)

// choicesIn returns the points among which an error asks to choose, with their IDs as the subjects.
func choicesIn(err error) (choices []apierr.Violation) {
	for _, v := range apierr.Violations(err) {
		v.Subject = strings.TrimPrefix(v.Subject, "points/")
		if v.Type == "CHOICE" && pointName.MatchString(v.Subject) {
			choices = append(choices, v)
		}
	}
	return choices
}

// lacksNothing reports whether an error says that a restore without a point has nothing to do.
func lacksNothing(err error) bool {
	return slices.ContainsFunc(apierr.Violations(err), func(v apierr.Violation) bool { return v.Type == "NOTHING_MISSING" })
}

// choose returns the point that the user chooses. Without a terminal or a valid answer, its error has the command for each point.
func (r *restoring) choose(
	ctx context.Context, command, why string, choices []apierr.Violation,
) (*wherryv1.RestoreApplicationRequest_Point, error) {
	var menu, commands strings.Builder
	for i, c := range choices {
		fmt.Fprintf(&menu, "  %d) %s: %s\n", i+1, c.Subject, oneLine(c.Description))
		fmt.Fprintf(&commands, "\n  %s --to %s   # %s", command, c.Subject, oneLine(c.Description))
	}
	if r.ask != nil && !r.yes {
		answer, err := r.ask(ctx, fmt.Sprintf("%s\n%sWhich point do you want? ", oneLine(why), &menu))
		if err != nil {
			return nil, err
		}
		for i, c := range choices {
			if answer == c.Subject || answer == strconv.Itoa(i+1) {
				return &wherryv1.RestoreApplicationRequest_Point{Point: c.Subject}, nil
			}
		}
	}
	return nil, fmt.Errorf("%s; name the point to use:%s", oneLine(why), &commands)
}

func (r *restoring) carryOut(ctx context.Context, request *wherryv1.RestoreApplicationRequest, plan *wherryv1.RestorePlan) error {
	request.ValidateOnly = false
	request.Etag = plan.GetEtag()
	var rate byteRate
	call := func(ctx context.Context, f *follower) error {
		request.RequestId = f.requestID
		request.FollowOnly = f.stored || plan.GetRunning()
		if !request.GetFollowOnly() {
			f.report.Show("checking the point; the restore has not begun yet")
		}
		stream, err := r.client.RestoreApplication(ctx, request)
		return receiveAll(stream, err, func(resp *wherryv1.RestoreApplicationResponse) error {
			progress := &wherryv1.Progress{Detail: r.word(resp.GetProgress().GetDetail()), Problem: r.word(resp.GetProgress().GetProblem())}
			for _, warning := range resp.GetProgress().GetWarnings() {
				progress.Warnings = append(progress.Warnings, r.word(warning))
			}
			begins := resp.GetPlan() != nil
			if begins {
				rate = byteRate{}
			}
			f.show(progress, begins)
			if resp.GetTotalBytes() < 1e6 { // the unit is MB
				return nil
			}
			text := rate.describe(resp.GetRestoredBytes(), resp.GetTotalBytes(), time.Now())
			if !f.stored {
				text = progress.GetDetail() + ": " + text
			}
			f.report.Show(text)
			return nil
		})
	}
	continues := func(err error) error {
		return fmt.Errorf("the restore continues without this command: `wherry status` reports if it fails, and "+
			"`wherry -n %s restore --cancel` ends it%s: %w", request.GetNamespace(), points.MixtureWarning, err)
	}
	if err := r.follow(ctx, "restore", restoreTimeout, call, continues); err != nil {
		return err
	}
	r.printResult(request, plan)
	return nil
}

// end cancels the unfinished and failed restores.
func (r *restoring) end(ctx context.Context, request *wherryv1.RestoreApplicationRequest) error {
	resp, err := r.client.CancelRestore(ctx,
		&wherryv1.CancelRestoreRequest{Namespace: request.GetNamespace(), Subject: request.GetSubject(), ValidateOnly: r.dryRun})
	if err != nil {
		return err
	}
	r.printList("Restored", resp.GetRestoredClaims())
	r.printList("Not restored", resp.GetUnrestoredClaims())
	for _, name := range resp.GetUnrestoredClaims() {
		if d, isDirectory := hostdirs.Parse(name); isDirectory {
			r.warnAll([]string{oneLine("if node " + d.Node + " was out of reach, it may have restored " + d.Path + " all the same: " +
				"`wherry history` then has the former files")})
		}
	}
	if !r.dryRun {
		fmt.Fprintln(r.Out, "The restore is cancelled.")
	}
	return nil
}
