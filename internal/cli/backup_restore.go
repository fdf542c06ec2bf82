package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
)

// restoreFlags holds the flags of `wherry backup restore`. at is in RFC 3339 once it has been parsed.
type restoreFlags struct {
	at, id, as, node string
	evict            bool
}

var backupID = regexp.MustCompile(`^[0-9a-f]{8}$`)

// parse returns the flags with --at as a time in RFC 3339 or, for a claim, as the ID of a backup.
func (f restoreFlags) parse(forClaim bool, now time.Time) (restoreFlags, error) {
	if f.at == "" {
		return f, nil
	}
	if forClaim && backupID.MatchString(f.at) {
		f.id = f.at
		f.at = ""
		return f, nil
	}
	at, err := statefile.ParseTime(f.at, now)
	f.at = at.Format(time.RFC3339)
	return f, err
}

func (b *backups) restore() *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use:   "restore CLAIM | --namespace NAMESPACE",
		Short: "Restore a claim or a namespace",
		Args:  cobra.MaximumNArgs(1),
		Long: "Restore a claim, also a deleted one. Its present data go to the trash when the backup " +
			"has been restored and verified. Pods wait meanwhile. The restore continues if the command " +
			"is interrupted.\n\n" +
			"Without a claim, restore a namespace: create its missing objects, and restore all its " +
			"claims. Other objects that exist are left as they are.",
		Example: "  # Look at last week's data beside the present data\n" +
			"  wherry backup restore data --at 2030-01-02 --as old-data\n\n" +
			"  # Go back to the newest backup, and restart the pods\n" +
			"  wherry backup restore data --evict\n\n" +
			"  wherry backup restore --namespace shop",
		ValidArgsFunction: b.complete(claimsResource),
		RunE: b.connected(func(ctx context.Context, args []string) error {
			if len(args) == 0 && (*b.flags.Namespace == "" || f.as != "") {
				return errors.New("name a claim, or a namespace with --namespace; --as is only for a claim")
			}
			parsed, err := f.parse(len(args) > 0, time.Now())
			if err != nil {
				return err
			}
			r := newRestorer(b.v, b.client, parsed)
			if len(args) > 0 {
				return r.restoreClaim(ctx, args[0])
			}
			objects, err := dynamicClient(b.flags)
			if err != nil {
				return err
			}
			return r.restoreNamespace(ctx, objects)
		}),
	}
	cmd.Flags().StringVar(&f.at, "at", "",
		`use the last backup up to a time, such as 2030-01-02, "2030-01-02 15:04" or 36h (ago), `+
			`or the backup with an ID`)
	cmd.Flags().StringVar(&f.as, "as", "", "restore into the claim with this name")
	cmd.Flags().StringVar(&f.node, "node", "",
		"node for a new volume; default: the former node, or the node with the most free space")
	cmd.Flags().BoolVar(&f.evict, "evict", false,
		"evict the pods that use the claim, so that their controllers start them again")
	return cmd
}

// restorer is one run of `wherry backup restore`.
type restorer struct {
	volumes *volumes
	backups wherryv1.BackupsClient
	flags   restoreFlags
	// successors maps former nodes to the nodes that get their volumes, which pods may need together.
	successors map[string]string
}

func newRestorer(v *volumes, backups wherryv1.BackupsClient, f restoreFlags) *restorer {
	return &restorer{volumes: v, backups: backups, flags: f, successors: map[string]string{}}
}

// restoration is a backup and the claim that is to get it.
type restoration struct {
	target
	from *wherryv1.FindBackupResponse
	// users are the pods that have to be evicted.
	users []corev1.Pod
	// receipt is set once the restore has been requested.
	receipt receipt
}

func (r *restorer) warn(warning string) { fmt.Fprintln(r.volumes.errOut, "Warning:", warning) }

func (r *restorer) restoreClaim(ctx context.Context, claim string) error {
	from, err := r.find(ctx, claim)
	if err != nil {
		return err
	}
	planned, err := r.plan(ctx, from)
	if err != nil {
		return err
	}
	if err := r.request(ctx, planned); err != nil {
		return err
	}
	return r.await(ctx, planned)
}

func (r *restorer) find(ctx context.Context, claim string) (*wherryv1.FindBackupResponse, error) {
	return r.backups.FindBackup(ctx, &wherryv1.FindBackupRequest{
		Namespace: r.volumes.namespace,
		Claim:     claim,
		At:        r.flags.at,
		Id:        r.flags.id,
	})
}

// plan checks a restore, and changes nothing.
func (r *restorer) plan(ctx context.Context, from *wherryv1.FindBackupResponse) (*restoration, error) {
	want := &corev1.PersistentVolumeClaim{}
	if err := json.Unmarshal(from.GetClaim(), want); err != nil {
		return nil, fmt.Errorf("read the claim of the backup: %w", err)
	}
	if r.flags.as != "" {
		// The copy does not belong to the application, which may delete its claims by their labels.
		want.ObjectMeta = metav1.ObjectMeta{Name: r.flags.as}
	}
	former := from.GetNode()
	t, err := r.volumes.target(ctx, want, r.flags.node, cmp.Or(r.successors[former], former))
	if err != nil {
		return nil, err
	}
	r.successors[former] = t.node
	for _, warning := range from.GetWarnings() {
		r.warn(warning)
	}
	if err := cmp.Or(t.accepts(claims.Restore), t.fit(from.GetGeneration().GetBytes())); err != nil {
		return nil, err
	}
	planned := &restoration{target: t, from: from}
	if !t.replaces { // without data, pods are only waiting
		return planned, nil
	}
	planned.users, err = r.volumes.users(ctx, want.Name)
	if err != nil {
		return nil, err
	}
	if err := movable(want.Name, planned.users, r.flags.evict); err != nil {
		return nil, err
	}
	return planned, nil
}

func (r *restorer) request(ctx context.Context, planned *restoration) (err error) {
	planned.receipt, err = r.volumes.submit(ctx, planned.target, claims.Transfer{
		Kind:     claims.Restore,
		Series:   planned.from.GetSeries(),
		Snapshot: planned.from.GetGeneration().GetId(),
		Evict:    r.flags.evict && planned.replaces,
	})
	return err
}

func (r *restorer) await(ctx context.Context, requested *restoration) error {
	name := requested.claim.Name
	defer r.volumes.line.begin("restore claim " + name).Done()
	err := r.volumes.await(ctx, requested.receipt)
	if requested.replaces && errors.Is(err, errGivenUp) {
		return fmt.Errorf("claim %s keeps its present data: the restore has %w", name, err)
	}
	if err != nil {
		return transferError(ctx, "the restore of claim "+name, err)
	}
	g := requested.from.GetGeneration()
	r.volumes.done(requested.target, "restored backup "+g.GetId()+" of "+localTime(g.GetTime()))
	return nil
}
