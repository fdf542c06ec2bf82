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
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
)

// restoreFlags holds the flags of `wherry backup restore`. at is in RFC 3339 once it has been parsed.
type restoreFlags struct {
	at, id, as, node string
	evict            bool
}

func (b *backups) restore() *cobra.Command {
	var f restoreFlags
	cmd := &cobra.Command{
		Use: "restore CLAIM | --namespace NAMESPACE", Short: "Restore a claim or a namespace", Args: cobra.MaximumNArgs(1),
		Long: "Restore a claim, also a deleted one. Its present data go to the trash when the backup has been restored and verified. " +
			"Pods wait meanwhile. The restore continues if the command is interrupted.\n\n" +
			"Without a claim, restore a namespace: create its missing objects, and restore all its claims. " +
			"Other objects that exist are left as they are.",
		Example: "  # Look at last week's data beside the present data\n  wherry backup restore data --at 2030-01-02 --as old-data\n\n" +
			"  # Go back to the newest backup, and restart the pods\n  wherry backup restore data --evict\n\n" +
			"  wherry backup restore --namespace shop",
		ValidArgsFunction: b.complete(claimsResource),
		RunE: b.connected(func(ctx context.Context, args []string) error {
			if regexp.MustCompile(`^[0-9a-f]{8}$`).MatchString(f.at) && len(args) > 0 {
				f.at, f.id = "", f.at
			}
			if at, err := statefile.ParseTime(f.at, time.Now()); err != nil {
				return err
			} else if f.at != "" {
				f.at = at.Format(time.RFC3339)
			}
			if len(args) == 0 && (*b.flags.Namespace == "" || f.as != "") {
				return errors.New("name a claim, or a namespace with --namespace; --as is only for a claim")
			} else if len(args) == 0 {
				return b.restoreNamespace(ctx, f)
			}
			r, err := b.planRestore(ctx, args[0], f, map[string]string{})
			if err == nil {
				err = b.beginRestore(ctx, r)
			}
			if err != nil {
				return err
			}
			return b.awaitRestore(ctx, r)
		}),
	}
	cmd.Flags().StringVar(&f.at, "at", "",
		`use the last backup up to a time, such as 2030-01-02, "2030-01-02 15:04" or 36h (ago), or the backup with an ID`)
	cmd.Flags().StringVar(&f.as, "as", "", "restore into the claim with this name")
	cmd.Flags().StringVar(&f.node, "node", "", "node for a new volume; default: the former node, or the node with the most free space")
	cmd.Flags().BoolVar(&f.evict, "evict", false, "evict the pods that use the claim, so that their controllers start them again")
	return cmd
}

// restoration is a backup and the claim that is to get it.
type restoration struct {
	target
	from *wherryv1.FindBackupResponse
}

// planRestore checks a restore, and changes nothing. successors keeps the volumes of a lost node together.
func (b *backups) planRestore(ctx context.Context, claim string, f restoreFlags, successors map[string]string) (r restoration, err error) {
	if r.from, err = b.client.FindBackup(ctx, &wherryv1.FindBackupRequest{Namespace: b.v.namespace, Claim: claim, At: f.at,
		Id: f.id}); err != nil {
		return r, err
	}
	want := &corev1.PersistentVolumeClaim{}
	if err := json.Unmarshal(r.from.GetClaim(), want); err != nil {
		return r, err
	}
	if f.as != "" { // the copy does not belong to the application, which may delete its claims by their labels
		want.ObjectMeta = metav1.ObjectMeta{Name: f.as}
	}
	if r.target, err = b.v.target(ctx, want, f.node, cmp.Or(successors[r.from.GetNode()], r.from.GetNode())); err != nil {
		return r, err
	}
	successors[r.from.GetNode()] = r.node
	b.warn(r.from.GetWarnings()...)
	if err := r.fit(r.from.GetGeneration().GetBytes()); err != nil || !r.replaces {
		return r, err
	}
	pods, err := b.v.users(ctx, b.v.namespace, want.Name)
	r.inUse = len(pods) > 0
	return r, cmp.Or(err, movable(want.Name, pods, f.evict))
}

func (b *backups) beginRestore(ctx context.Context, list ...restoration) (err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Minute) // an interrupt must not leave half a request
	defer cancel()
	for _, r := range list {
		if err == nil {
			err = b.v.commit(ctx, r.target, func(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
				return claims.Restoring(pv, r.node, r.from.GetSeries(), r.from.GetGeneration().GetId())
			})
		}
	}
	for _, r := range list {
		if r.inUse && err == nil {
			err = b.v.evictFrom(ctx, r.claim.Name, "")
		}
	}
	for _, r := range list {
		if r.inUse && err != nil { // otherwise the restore would take place whenever the pods stop next
			err = errors.Join(err, b.v.update(ctx, r.volume.Name, func(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
				delete(pv.Annotations, claims.RestoreFrom)
				return pv
			}))
		}
	}
	return err
}

func (b *backups) awaitRestore(ctx context.Context, r restoration) error {
	defer b.progress("restore claim " + r.claim.Name).Done()
	for said := ""; wake.Sleep(ctx, lookEvery/4); {
		pv, err := b.v.kube.CoreV1().PersistentVolumes().Get(ctx, r.volume.Name, metav1.GetOptions{})
		var problem string
		if err == nil {
			problem = pv.Annotations[claims.RestoreError]
		}
		switch g := r.from.GetGeneration(); {
		case apierrors.IsNotFound(err):
			return fmt.Errorf("claim %s was deleted meanwhile", r.claim.Name)
		case err != nil:
			problem = err.Error()
		case pv.Annotations[claims.RestoreFrom] != "":
		case problem != "":
			return fmt.Errorf("claim %s keeps its present data: %s", r.claim.Name, problem)
		default:
			b.v.done(r.target, "restored backup "+g.GetId()+" of "+localTime(g.GetTime()))
			return nil
		}
		if problem != said && problem != "" && ctx.Err() == nil {
			fmt.Fprintf(b.ErrOut, "%s; trying again\n", problem)
			said = problem
		}
	}
	return fmt.Errorf("the restore of claim %s continues without this command, and `wherry volume list` shows it: %w", r.claim.Name,
		ctx.Err())
}
