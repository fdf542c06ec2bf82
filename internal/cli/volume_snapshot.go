package cli

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

func (c *volumeCommands) volumeSnapshot() *cobra.Command {
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "snapshot CLAIM [NAME]",
		Short: "Take a snapshot of a claim",
		Args:  cobra.RangeArgs(1, 2),
		Long: "Create a VolumeSnapshot of a claim, and wait until it is ready. Its default name has the claim's name and the time. " +
			"The first snapshot makes the cluster install the definitions of VolumeSnapshots.\n\n" +
			"The snapshot is crash-consistent, also while pods use the claim. It is on the disk of the claim's node, so it is " +
			"no backup. `wherry restore` returns to it, and `wherry delete volumesnapshot` removes it. " +
			"If it cannot be taken, the command says why, and leaves no snapshot behind.",
		Example:           "  wherry volume snapshot data-db-0 before-upgrade",
		ValidArgsFunction: c.complete(claimsResource),
		RunE: c.connected(func(ctx context.Context, service wherryv1.VolumesClient, namespace string, args []string) error {
			name := snapshotName(args[0], time.Now())
			if len(args) > 1 {
				name = args[1]
			}
			call := func(ctx context.Context, f *follower) error {
				r := &wherryv1.SnapshotVolumeRequest{Namespace: namespace, Claim: args[0], Snapshot: name, RequestId: f.requestID}
				r.FollowOnly = f.stored
				stream, err := service.SnapshotVolume(ctx, r)
				return receiveAll(stream, err, func(m *wherryv1.SnapshotVolumeResponse) error {
					f.show(m.GetProgress(), m.GetCreated())
					return nil
				})
			}
			continues := func(err error) error {
				return fmt.Errorf("snapshot %s is taken without this command, and `wherry volume list` shows it: %w", name, err)
			}
			if err := c.follow(ctx, "taking snapshot "+name, timeout, call, continues); err != nil {
				return err
			}
			_, err := fmt.Fprintf(c.Out, "snapshot %s/%s is ready; `wherry -n %[1]s restore pvc/%[3]s --to %[2]s` returns to it\n",
				namespace, name, args[0])
			return err
		}),
	}
	cmd.Flags().DurationVar(&timeout, "timeout", 24*time.Hour, "how long the command waits for the snapshot")
	return cmd
}

// snapshotName returns the default name of a snapshot.
func snapshotName(claim string, now time.Time) string {
	suffix := now.Format("-20060102-150405")
	return strings.TrimRight(claim[:min(len(claim), validation.DNS1123SubdomainMaxLength-len(suffix))], ".") + suffix
}

// withSnapshotHint is like withInstallHint for the kinds of snapshots.
func withSnapshotHint(text string) string {
	const (
		inFile     = `no matches for kind "VolumeSnapshot\w*" in version "snapshot\.storage\.k8s\.io/`
		inArgument = `(?i)doesn't have a resource type "(volumesnapshot(s|class|classes|contents?)?|vs|vsc|vscs|vsclass|vsclasses)"`
	)
	if !regexp.MustCompile(inFile + "|" + inArgument).MatchString(text) {
		return text
	}
	return strings.TrimSuffix(text, "\n") + "\nFirst " + snapshots.InstallAdvice
}
