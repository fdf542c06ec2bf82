package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/duration"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// undoTimeout limits the wait for a rollback, which copies the data of its claims.
const undoTimeout = 24 * time.Hour

// dataUndo is `wherry rollout undo --with-data`.
type dataUndo struct {
	*volumes
	// confirm returns an error unless the user agrees.
	confirm      func(ctx context.Context, question string) error
	dryRun, wait bool
	isSet        bool
	name         string
}

// addUndoWithData adds the flag --with-data to kubectl's `rollout undo`.
func addUndoWithData(root *cobra.Command, s *session) {
	cmd, _, _ := root.Find([]string{"rollout", "undo"}) // kubectl has the command
	var withData, yes bool
	u := &dataUndo{}
	cmd.Flags().BoolVar(&withData, "with-data", false, "Undo the last update of a workload with the annotation "+podspec.AutoRollback+
		": data, and return its claims to their snapshots. The newer data go to the trash.")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "With --with-data, do not ask before data go to the trash.")
	cmd.Flags().BoolVar(&u.wait, "wait", true, "With --with-data, wait until the data have returned.")
	cmd.Example += "\n  \n  # Roll back to the previous version and to its data\n  wherry rollout undo statefulset/db --with-data"
	u.confirm = func(ctx context.Context, question string) error { return s.confirm(ctx, yes, question) }
	undo := run(func(ctx context.Context, args []string) (err error) {
		if err := u.readFlags(cmd, args); err != nil {
			return err
		}
		if u.volumes, err = s.volumes(); err != nil {
			return err
		}
		return u.run(ctx)
	})
	kubectl := cmd.Run
	cmd.Run = func(cmd *cobra.Command, args []string) {
		switch {
		case withData:
			cmdutil.CheckErr(undo(cmd, args))
		case cmd.Flags().Changed("yes") || cmd.Flags().Changed("wait"):
			cmdutil.CheckErr(errors.New("--yes and --wait need --with-data"))
		default:
			kubectl(cmd, args)
		}
	}
}

func (u *dataUndo) readFlags(cmd *cobra.Command, args []string) error {
	for _, flag := range []string{"to-revision", "filename", "kustomize", "selector", "output"} {
		if cmd.Flags().Changed(flag) {
			return fmt.Errorf("--with-data undoes the last update of one workload: remove --%s", flag)
		}
	}
	strategy, err := cmdutil.GetDryRunStrategy(cmd)
	if err != nil {
		return err
	}
	u.dryRun = strategy != cmdutil.DryRunNone
	kind, name, _ := strings.Cut(strings.Join(args, "/"), "/")
	kind = strings.TrimSuffix(strings.ToLower(kind), ".apps")
	u.name = name
	u.isSet = slices.Contains([]string{"statefulset", "statefulsets", "sts"}, kind)
	supported := u.isSet || slices.Contains([]string{"deployment", "deployments", "deploy"}, kind)
	if !supported || name == "" || strings.Contains(name, "/") {
		return errors.New("--with-data needs one workload: name it as deployment/NAME or statefulset/NAME")
	}
	return nil
}

func (u *dataUndo) get(ctx context.Context) (rollback.Workload, error) {
	var obj api.Object
	var err error
	if u.isSet {
		obj, err = u.kube.AppsV1().StatefulSets(u.namespace).Get(ctx, u.name, metav1.GetOptions{})
	} else {
		obj, err = u.kube.AppsV1().Deployments(u.namespace).Get(ctx, u.name, metav1.GetOptions{})
	}
	w, _ := rollback.Of(obj)
	return w, err
}

func (u *dataUndo) run(ctx context.Context) error {
	w, err := u.get(ctx)
	if err != nil {
		return err
	}
	record := rollback.RecordOf(w)
	update := record.Undoable()
	switch {
	case !record.Data:
		return fmt.Errorf("%s lacks the annotation %s: data, so its updates take no snapshots: undo it without --with-data, "+
			"or restore its claims with `wherry backup restore`", w, podspec.AutoRollback)
	case update == nil && record.Update != nil:
		return fmt.Errorf("the new revision of %s has not started, so the data are unchanged: undo it without --with-data", w)
	case update == nil:
		return fmt.Errorf("%s has no snapshots of an update: they are kept for seven days, and not after a rollback. "+
			"`wherry backup restore` has older data", w)
	}
	if !update.Undoing() {
		// The server decides whether the data can return. A user who may only read still gets the plan of a dry run.
		err := u.request(ctx, update.ID, metav1.DryRunAll)
		if onlyReads := u.dryRun && apierrors.IsForbidden(err); err != nil && !onlyReads {
			return err
		}
		if err := u.describe(ctx, w, update); err != nil || u.dryRun {
			return err
		}
		if err := u.confirm(ctx, "Roll back?"); err != nil {
			return err
		}
		if err := u.request(ctx, update.ID); err != nil {
			return err
		}
	}
	return u.await(ctx, update)
}

// describe says what a rollback would discard.
func (u *dataUndo) describe(ctx context.Context, w rollback.Workload, update *rollback.Update) error {
	fmt.Fprintf(u.out, "%s stops, and returns to revision %s.\n", w, update.From)
	for _, v := range update.Snapshots() {
		if v.Content == "" {
			continue // the new revision has not got this claim yet
		}
		claim, err := u.kube.CoreV1().PersistentVolumeClaims(u.namespace).Get(ctx, v.Claim, metav1.GetOptions{})
		if err != nil {
			return fmt.Errorf("all claims must return together: %w", err)
		}
		age := duration.HumanDuration(max(time.Since(v.Taken), 0))
		fmt.Fprintf(u.out, "Claim %s (%s) returns to %s, and loses all that was written in the last %s.\n",
			v.Claim, claim.Spec.Resources.Requests.Storage(), v.Taken.Local().Format(time.DateTime), age)
		fmt.Fprintf(u.out, "  Its present data go to the trash for seven days, as %s.\n", v.Claim+claims.ReplacedSuffix)
	}
	return nil
}

// request asks for the undo of an update.
func (u *dataUndo) request(ctx context.Context, id string, dryRun ...string) (err error) {
	options := metav1.PatchOptions{DryRun: dryRun}
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, rollback.RequestAnnotation, rollback.Request(rollback.Revert, id))
	if u.isSet {
		_, err = u.kube.AppsV1().StatefulSets(u.namespace).Patch(ctx, u.name, types.MergePatchType, patch, options)
	} else {
		_, err = u.kube.AppsV1().Deployments(u.namespace).Patch(ctx, u.name, types.MergePatchType, patch, options)
	}
	return err
}

// await follows the rollback of an update.
func (u *dataUndo) await(ctx context.Context, undone *rollback.Update) error {
	if !u.wait || u.dryRun {
		fmt.Fprintln(u.out, "The rollback is requested. `wherry status` reports if it fails.")
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, undoTimeout)
	defer cancel()
	p := u.line.begin("rolling back " + u.name)
	defer p.Done()
	for ; ctx.Err() == nil; wake.Sleep(ctx, transfers.FollowInterval) {
		w, err := u.get(ctx)
		if apierrors.IsNotFound(err) {
			return err
		}
		if err != nil {
			p.Set(err.Error())
			continue
		}
		record := rollback.RecordOf(w)
		update := record.Undoable()
		switch remains := update != nil && update.ID == undone.ID; {
		case w.GetAnnotations()[rollback.RequestAnnotation] != "":
		case remains && update.Problem != "":
			return fmt.Errorf("the rollback is stuck, and its pods are stopped: %s. `wherry status` has the remedy", update.Problem)
		case remains && update.Undoing():
			p.Set(strings.ToLower(string(update.Phase)))
		case remains || record.Current != undone.From:
			return fmt.Errorf("nothing was rolled back: %s", cmp.Or(record.Refusal, "`wherry events` says why"))
		default:
			fmt.Fprintf(u.out, "%s rolled back with its data\n", w)
			return nil
		}
	}
	return fmt.Errorf("the rollback continues without this command: %w", context.Cause(ctx))
}
