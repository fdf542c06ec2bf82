package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

const aboutHistory = "A restore point is a moment of an application: backups, snapshots, and data that were deleted or replaced. " +
	"`wherry restore --to POINT` returns to it. `-o wide` shows each copy.\n\n" + aboutDirectories

const aboutDirectories = "A DIRECTORY of a node is /PATH or NODE:/PATH; on that node, ./PATH works too."

const (
	claimKind     = "PersistentVolumeClaim"
	directoryKind = "Directory"
	// maxHistory limits the list of points, in bytes.
	maxHistory = 64 << 20
)

func historyCommand(s *session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "history [KIND/NAME|DIRECTORY]",
		Short: "List the restore points of a namespace, a workload, a claim or a directory",
		Long: "List the restore points of a namespace, a workload, a claim or a directory, the newest first.\n\n" +
			aboutHistory,
		Example: "  wherry history -n gitea\n  wherry history statefulset/db\n" +
			"  wherry history pvc/photos -o wide\n  wherry history ./data",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	output := historyOutputFlag(cmd)
	return s.onConnection(cmd, func(ctx context.Context, conn *grpc.ClientConn, args []string) error {
		namespace, _, err := s.flags.ToRawKubeConfigLoader().Namespace()
		if err != nil {
			return err
		}
		return s.printHistory(ctx, wherryv1.NewHistoryClient(conn), namespace, args, *output)
	})
}

// dataWithHistory returns the names of a namespace's claims and directories that have data in restore points.
func (c *console) dataWithHistory(ctx context.Context, client wherryv1.HistoryClient, namespace string) (names []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	request := &wherryv1.ListRestorePointsRequest{Namespace: namespace, AwaitNodes: true}
	list, err := client.ListRestorePoints(ctx, request, grpc.MaxCallRecvMsgSize(maxHistory))
	for _, p := range list.GetPoints() {
		for _, data := range p.GetCopies() {
			if data.GetClaim() != "" || data.GetSizeBytes() > 0 {
				names = append(names, cmp.Or(data.GetClaim(), data.GetDirectory()))
			}
		}
	}
	for _, place := range list.GetUnavailablePlaces() {
		if place.GetNode() != "" {
			fmt.Fprintln(c.ErrOut, "Warning:", oneLine(place.GetMessage()))
		}
	}
	return names, err
}

func historyOutputFlag(cmd *cobra.Command) *string {
	return cmd.Flags().StringP("output", "o", "", "json, or wide for a row for each copy")
}

// subjectKinds has the kinds that have a history, each with the names that kubectl accepts for it besides the plural.
var subjectKinds = [][]string{
	{"PersistentVolumeClaim", "pvc"}, {"Deployment", "deploy"}, {"StatefulSet", "sts"}, {"DaemonSet", "ds"}, {"CronJob", "cj"},
	{"Job"}, {"Pod", "po"},
}

// parseDirectory returns an absolute path or NODE:PATH, and reports whether an argument names a directory.
// A relative path begins with a dot.
func parseDirectory(arg string) (_ string, isDirectory bool, _ error) {
	if strings.HasPrefix(arg, ".") {
		absolute, err := filepath.Abs(arg)
		return filepath.ToSlash(absolute), true, err
	}
	_, isDirectory = hostdirs.Parse(arg)
	return path.Clean(arg), isDirectory, nil
}

// parseSubject parses the argument KIND/NAME or DIRECTORY, if there is one. A name alone is a claim's.
func parseSubject(args []string) (*wherryv1.HistorySubject, error) {
	if len(args) == 0 {
		return nil, nil
	}
	if dir, isDirectory, err := parseDirectory(args[0]); isDirectory {
		return &wherryv1.HistorySubject{Kind: directoryKind, Name: dir}, err
	}
	kind, name, hasKind := strings.Cut(args[0], "/")
	if !hasKind {
		return &wherryv1.HistorySubject{Kind: claimKind, Name: args[0]}, nil
	}
	kind, _, _ = strings.Cut(kind, ".")
	isKind := func(known string) bool { return strings.EqualFold(kind, known) || strings.EqualFold(kind, known+"s") }
	for _, names := range subjectKinds {
		if slices.ContainsFunc(names, isKind) {
			return &wherryv1.HistorySubject{Kind: names[0], Name: name}, nil
		}
	}
	return nil, fmt.Errorf("%q is no claim, workload or directory: write pvc/NAME, deployment/NAME, ./PATH or the like", args[0])
}

func (c *console) printHistory(ctx context.Context, client wherryv1.HistoryClient, namespace string, args []string, output string) error {
	list, err := listHistory(ctx, client, namespace, args, output)
	if err != nil {
		return err
	}
	err = c.printPointList(list, namespace, output, func(text string) string { return text })
	if output != "json" {
		c.warnOfOmitted(list.GetOmittedPaths())
	}
	return err
}

func listHistory(
	ctx context.Context, client wherryv1.HistoryClient, namespace string, args []string, output string,
) (*wherryv1.ListRestorePointsResponse, error) {
	if !slices.Contains([]string{"", "wide", "json"}, output) {
		return nil, fmt.Errorf("--output must be json, wide or empty, not %q", output)
	}
	subject, err := parseSubject(args)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	request := &wherryv1.ListRestorePointsRequest{Namespace: namespace, Subject: subject}
	return client.ListRestorePoints(ctx, request, grpc.MaxCallRecvMsgSize(maxHistory))
}

// printPointList prints the points. word puts a text in the terms of the user's command.
func (c *console) printPointList(list *wherryv1.ListRestorePointsResponse, namespace, output string, word func(string) string) error {
	if output == "json" {
		_, err := fmt.Fprintln(c.Out, protojson.Format(list))
		return err
	}
	w := newTable(c.Out)
	switch {
	case len(list.GetPoints()) == 0:
		fmt.Fprintf(c.ErrOut, "No restore points found in %s %s.\n", word("namespace"), namespace)
	case output == "wide":
		printCopies(w, list.GetPoints(), word)
	default:
		printPoints(w, list.GetPoints(), word)
	}
	err := w.Flush()
	for _, place := range list.GetUnavailablePlaces() {
		fmt.Fprintln(c.ErrOut, "Warning:", oneLine(place.GetMessage()))
	}
	return err
}

func printPoints(w io.Writer, list []*wherryv1.RestorePoint, word func(string) string) {
	printRow(w, "POINT", "AGE", "REASON", "WHERE", "DATA", "IMAGES")
	for _, p := range list {
		const reason = 2
		row := report.PointRow(p)
		row[reason] = word(row[reason])
		printRow(w, row...)
	}
}

func printCopies(w io.Writer, list []*wherryv1.RestorePoint, word func(string) string) {
	printRow(w, "POINT", "DATA", "COPY", "TIME", "SIZE", "REASON", "WHERE", "IMAGES")
	for _, p := range list {
		for _, c := range p.GetCopies() {
			name := c.GetSource()
			place := report.Place(c)
			if c.GetForm() == wherryv1.DataCopyForm_DATA_COPY_FORM_BACKUP {
				name = c.GetId()
				place += ", series " + c.GetSource()
			}
			printRow(w, p.GetId(), report.DataName(c), cmp.Or(name, "-"), localTime(c.GetCreateTime()), size(c.GetSizeBytes()),
				word(report.PointReason(p)), place, cmp.Or(report.Distinct(c.GetImages()), "-"))
		}
	}
}
