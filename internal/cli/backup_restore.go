package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// aboutRecoveryPoints is a paragraph of the help of the commands that bring data back.
const aboutRecoveryPoints = "The command lists all copies of a claim's data, in the trash and in backups. If there " +
	"is doubt which of them is wanted, it asks. Without a terminal, it then fails, and prints the command " +
	"for each copy."

// restoreFlags holds the flags of the commands that bring data back. at is in RFC 3339 once it has been
// parsed.
type restoreFlags struct {
	at, as, node string
	// from has names of recovery points, at most one for each claim.
	from  []string
	evict bool
}

func (f *restoreFlags) addFrom(cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&f.from, "from", nil,
		"use this copy: a deleted volume, or the ID of a backup; for a namespace, one for each claim")
}

func (f *restoreFlags) addEvict(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.evict, "evict", false,
		"evict the pods that use the claim, so that their controllers start them again")
}

var backupID = regexp.MustCompile(`^[0-9a-f]{8}$`)

// parse returns the flags with --at as a time in RFC 3339 or, for a claim, as the name of a recovery point.
func (f restoreFlags) parse(forClaim bool, now time.Time) (restoreFlags, error) {
	if f.at == "" {
		return f, nil
	}
	if forClaim && backupID.MatchString(f.at) {
		f.from = append(f.from, f.at)
		f.at = ""
		return f, nil
	}
	at, err := statefile.ParseTime(f.at, now)
	f.at = at.Format(time.RFC3339)
	return f, err
}

// String returns the flags that are set, each after a space.
func (f restoreFlags) String() string {
	var text strings.Builder
	add := func(flag, value string) {
		if value != "" {
			fmt.Fprintf(&text, " --%s %s", flag, value)
		}
	}
	add("at", f.at)
	add("as", f.as)
	add("node", f.node)
	add("from", strings.Join(f.from, ","))
	if f.evict {
		text.WriteString(" --evict")
	}
	return text.String()
}

// target returns the name of the claim that gets the data of a claim.
func (f restoreFlags) target(claim string) string { return cmp.Or(f.as, claim) }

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
			"claims. Other objects that exist are left as they are. A claim that was deleted gets its " +
			"last data from the trash, unless --at or --from selects a backup.\n\n" + aboutRecoveryPoints,
		Example: "  # Look at last week's data beside the present data\n" +
			"  wherry backup restore data --at 2030-01-02 --as old-data\n\n" +
			"  # Go back to the newest backup, and restart the pods\n" +
			"  wherry backup restore data --evict\n\n" +
			"  wherry backup restore --namespace shop",
		ValidArgsFunction: b.complete(claimsResource),
		RunE: b.connected(func(ctx context.Context, args []string) error {
			validForNamespace := *b.flags.Namespace != "" && f.as == ""
			if len(args) == 0 && !validForNamespace {
				return errors.New("name a claim, or a namespace with --namespace; --as is only for a claim")
			}
			parsed, err := f.parse(len(args) > 0, time.Now())
			if err != nil {
				return err
			}
			r := newRestorer(b.v, b.client, parsed)
			r.ask = b.asker()
			if len(args) > 0 {
				r.command += " " + args[0]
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
	f.addFrom(cmd)
	f.addEvict(cmd)
	return cmd
}

// source is the kind of recovery point that a command is made for.
type source int

const (
	fromBackup source = iota
	fromTrash
)

// restorer is one run of a command that brings data back.
type restorer struct {
	volumes *volumes
	backups wherryv1.BackupsClient
	flags   restoreFlags
	prefers source
	// command is the command line without its flags.
	command string
	// ask asks the user a question. It is nil without a terminal.
	ask func(ctx context.Context, question string) (string, error)

	inventory inventory
	// successors maps former nodes to the nodes that get their volumes, which pods may need together.
	successors map[string]string
}

// newRestorer returns a restorer for `wherry backup restore`.
func newRestorer(v *volumes, backups wherryv1.BackupsClient, f restoreFlags) *restorer {
	return &restorer{
		volumes:    v,
		backups:    backups,
		flags:      f,
		command:    "backup restore",
		successors: map[string]string{},
	}
}

// restoration is a recovery point and the claim that is to get it.
type restoration struct {
	transfers.Target
	request claims.Transfer
	// result says what the claim has got, when it has.
	result string
	// users are the pods that have to be evicted.
	users []*corev1.Pod
	// transfer is set once the restore has been requested.
	transfer transfers.Ref
}

func (r *restorer) warn(warning string) { fmt.Fprintln(r.volumes.errOut, "Warning:", warning) }

func (r *restorer) restoreClaim(ctx context.Context, claim string) error {
	if len(r.flags.from) > 1 {
		return errors.New("a claim can get only one copy")
	}
	if err := r.takeInventory(ctx); err != nil {
		return err
	}
	c, err := r.listPoints(ctx, claim, r.prefers == fromBackup && len(r.flags.from) == 0)
	if err != nil {
		return err
	}
	if c.deleting && r.flags.as == "" && len(r.flags.from) == 0 {
		return r.volumes.ops().ErrDeleting(ctx, claim, c.present)
	}
	chosen := r.chooseForClaim(c)
	if chosen == (choice{}) {
		return r.errNoPoint(c)
	}
	planned, err := r.plan(ctx, c, chosen)
	if err != nil {
		return err
	}
	return r.carryOut(ctx, planned)
}

func (r *restorer) chooseForClaim(c *recoveryPoints) choice {
	switch {
	case len(r.flags.from) > 0:
		return choice{name: r.flags.from[0]}
	case r.flags.at != "":
		return choice{name: c.newestBackup.GetGeneration().GetId()}
	case r.prefers == fromTrash:
		return c.chooseDeleted()
	default:
		return c.chooseBackup()
	}
}

// errNoPoint returns the error for a claim without a recovery point to choose.
func (r *restorer) errNoPoint(c *recoveryPoints) error {
	if r.prefers == fromTrash {
		return transfers.NotListed("data of a deleted claim "+r.volumes.namespace+"/"+c.claim, c.unlisted)
	}
	return errors.New("there is no such backup: `wherry history pvc/CLAIM` shows the backups")
}

// listPoints finds and prints the recovery points of a claim. If findNewest is set, it asks the repository for the
// backup that --at selects.
func (r *restorer) listPoints(ctx context.Context, claim string, findNewest bool) (*recoveryPoints, error) {
	present, pv, err := r.volumes.ops().Local(ctx, claim)
	if present == nil && !apierrors.IsNotFound(err) {
		return nil, err
	}
	var newest *wherryv1.FindBackupResponse
	if findNewest {
		newest, err = r.find(ctx, claim, r.flags.at, "")
		if apierr.IgnoreNotFound(err) != nil {
			return nil, err
		}
	}
	c := r.inventory.pointsOf(claim, pv, newest)
	c.deleting = pv != nil && present.DeletionTimestamp != nil
	return c, c.print(r.volumes.errOut)
}

// dataLost reports whether the data of a volume, which may be nil, are certainly gone: its node has left the
// cluster, or says that it lacks them.
func (r *restorer) dataLost(ctx context.Context, pv *corev1.PersistentVolume) (bool, error) {
	if pv == nil || !hasData(pv) || claims.TransferOf(pv).Active() {
		return false, nil
	}
	if replication, _ := claims.ReplicationOf(pv); replication.Reports[replication.Secondary].Complete {
		if removed, err := r.volumes.ops().Lost(ctx, replication.Secondary); err != nil || !removed {
			return false, err
		}
	}
	node := claims.Home(pv)
	removed, err := r.volumes.ops().Lost(ctx, node)
	if err != nil || removed || slices.Contains(r.inventory.unlisted, node) {
		return removed, err
	}
	return apierrors.IsNotFound(r.volumes.ops().Look(ctx, node, pv.Name)), nil
}

func (r *restorer) find(ctx context.Context, claim, at, id string) (*wherryv1.FindBackupResponse, error) {
	latest, err := parseTimestamp(at)
	if err != nil {
		return nil, err
	}
	request := &wherryv1.FindBackupRequest{Namespace: r.volumes.namespace, Claim: claim, LatestTime: latest, Id: id}
	return r.backups.FindBackup(ctx, request)
}

// plan lets the user settle a doubt, and checks that the claim can get the recovery point. It changes nothing.
func (r *restorer) plan(ctx context.Context, c *recoveryPoints, chosen choice) (_ *restoration, err error) {
	name := chosen.name
	if chosen.ambiguity != "" {
		name, err = r.settle(ctx, c, chosen.ambiguity)
		if err != nil {
			return nil, err
		}
	}
	listed, _ := c.named(name)
	switch {
	case listed.deleted != nil:
		return r.planUndelete(ctx, listed, r.flags.target(c.claim))
	case name == c.newestBackup.GetGeneration().GetId():
		return r.planRestore(ctx, c.newestBackup)
	case !backupID.MatchString(name):
		return nil, fmt.Errorf("claim %s has no copy %s: `wherry volume adopt` takes the volume of another claim",
			c.claim, name)
	}
	from, err := r.find(ctx, c.claim, "", name)
	if err != nil {
		return nil, err
	}
	return r.planRestore(ctx, from)
}

// planRestore checks the restore of a backup, and changes nothing.
func (r *restorer) planRestore(ctx context.Context, from *wherryv1.FindBackupResponse) (*restoration, error) {
	want := &corev1.PersistentVolumeClaim{}
	if err := json.Unmarshal([]byte(from.GetClaimJson()), want); err != nil {
		return nil, fmt.Errorf("read the claim of the backup: %w", err)
	}
	if r.flags.as != "" {
		// The second claim does not belong to the application, which may delete its claims by their labels.
		want.ObjectMeta = metav1.ObjectMeta{Name: r.flags.as}
	}
	former := from.GetNode()
	t, err := r.volumes.ops().Target(ctx, want, r.flags.node, cmp.Or(r.successors[former], former))
	if err != nil {
		return nil, err
	}
	r.successors[former] = t.Node
	for _, warning := range from.GetWarnings() {
		r.warn(warning)
	}
	g := from.GetGeneration()
	if err := cmp.Or(t.Accepts(claims.Restore), t.Fit(g.GetSizeBytes())); err != nil {
		return nil, err
	}
	planned := &restoration{
		Target: t,
		request: claims.Transfer{
			Kind:     claims.Restore,
			Series:   from.GetSeries(),
			Snapshot: g.GetId(),
			Evict:    r.flags.evict && t.Replaces,
		},
		result: "restored backup " + g.GetId() + " of " + localTime(g.GetCreateTime()),
	}
	if !t.Replaces { // without data, pods are only waiting
		return planned, nil
	}
	planned.users, err = r.volumes.ops().Users(ctx, want.Name)
	if err != nil {
		return nil, err
	}
	if err := transfers.Movable(want.Name, planned.users, r.flags.evict); err != nil {
		return nil, err
	}
	return planned, nil
}

func (r *restorer) carryOut(ctx context.Context, planned *restoration) error {
	if err := r.request(ctx, planned); err != nil {
		return err
	}
	return r.await(ctx, planned)
}

func (r *restorer) request(ctx context.Context, planned *restoration) (err error) {
	planned.transfer, err = r.volumes.ops().Submit(ctx, planned.Target, planned.request)
	return err
}

func (r *restorer) await(ctx context.Context, requested *restoration) error {
	name := requested.Claim.Name
	defer r.volumes.line.begin("restore claim " + name).Done()
	err := r.volumes.ops().Await(ctx, requested.transfer)
	if requested.Replaces && requested.request.Kind == claims.Restore && errors.Is(err, transfers.ErrGivenUp) {
		return fmt.Errorf("claim %s keeps its present data: the restore has %w", name, err)
	}
	if err != nil {
		return transferError(ctx, "the restore of claim "+name, err)
	}
	r.volumes.done(requested.Target, requested.result)
	return nil
}
