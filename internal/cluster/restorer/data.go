package restorer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// transfer requests the transfers of all claims, and follows them to their end.
func (a *attempt) transfer(ctx context.Context) error {
	var problems error
	var failures []string
	ended := true
	for _, step := range dueSteps(a.Plan) {
		if err := a.follow(ctx, step); err != nil {
			problems = errors.Join(problems, fmt.Errorf("%s: %w", hostdirs.Describe(step.Name()), err))
		}
		if step.Failure != "" {
			failures = append(failures, hostdirs.Describe(step.Name())+": "+step.Failure)
		}
		ended = ended && step.Ended()
		a.Mixed = a.Mixed || step.Done || hasDeletedClaim(a.snap, a.namespace, *step)
		if step.Failure != "" && !hasDeletedClaim(a.snap, a.namespace, *step) {
			step.Replaced = ""
		}
	}
	switch {
	case !ended:
		return problems
	case len(failures) > 0:
		a.end(restorerecord.Failed, strings.Join(failures, "; "))
		skipRemaining(a.Plan)
	case slices.ContainsFunc(a.Plan.Steps, func(step restorerecord.Step) bool { return !step.Done }): // their turn has come
	default:
		a.enter(restorerecord.Writing)
	}
	return nil
}

// dueSteps returns the steps that may have begun.
func dueSteps(plan restorerecord.Plan) (due []*restorerecord.Step) {
	for i, step := range plan.Steps {
		if plan.MayBegin(step) {
			due = append(due, &plan.Steps[i])
		}
	}
	return due
}

// skipRemaining ends the steps whose turn has not come. They have replaced nothing.
func skipRemaining(plan restorerecord.Plan) {
	for i, step := range plan.Steps {
		if !step.Ended() {
			plan.Steps[i].Failure = "not attempted"
			plan.Steps[i].Replaced = ""
		}
	}
}

// follow requests the transfer of a step, or notes its result. It returns the problem that delays the transfer.
func (a *attempt) follow(ctx context.Context, step *restorerecord.Step) error {
	switch {
	case step.Ended():
		return nil
	case step.Directory != nil && step.Directory.Problem != "":
		return errors.New(step.Directory.Problem)
	case step.Directory != nil:
		return nil
	}
	v := a.volume(step.Target.Volume.Name)
	if v != nil && claims.TransferOf(v).PartOf == a.ID { // also if a leader has died before it could record that
		step.Transfer = transfers.Ref{Volume: v.Name, ID: claims.TransferOf(v).ID}
	}
	if step.Transfer.ID == "" {
		return a.submit(ctx, step)
	}
	if v == nil {
		step.Failure = transfers.ErrRemoved.Error()
		return nil
	}
	t := claims.TransferOf(v)
	switch ended, err := step.Transfer.Outcome(t); {
	case errors.Is(err, transfers.ErrGivenUp):
		step.Failure = cmp.Or(t.Problem, err.Error())
	case err != nil:
		step.Failure = err.Error()
	case ended:
		step.Done = true
	case t.Problem != "":
		return errors.New(t.Problem)
	}
	return nil
}

func (a *attempt) submit(ctx context.Context, step *restorerecord.Step) (err error) {
	request := step.Request
	request.PartOf = a.ID
	ops := &transfers.Client{Objects: a.write, Namespace: a.namespace}
	step.Transfer, err = ops.Submit(ctx, step.Target, request)
	if err != nil && isFinal(err) {
		step.Failure = messages.ShortenBytes(err.Error(), maxProblem)
		return nil
	}
	return err
}

// hasDeletedClaim reports whether the undelete of a step has deleted the claim that it replaces.
func hasDeletedClaim(snap *store.Snapshot, namespace string, step restorerecord.Step) bool {
	claim := snap.Lookup(api.Key{Resource: "persistentvolumeclaims", Namespace: namespace, Name: step.Claim})
	intact := claim != nil && claim.GetUID() == step.Request.Replaces && claim.GetDeletionTimestamp() == nil
	return step.Request.Replaces != "" && !intact
}

// cancel gives up the unfinished transfers. It awaits an undelete that is exchanging the claims, which would otherwise leave none.
func (a *attempt) cancel(ctx context.Context) error {
	var awaited, problem string
	for i, step := range a.Plan.Steps {
		if step.Directory != nil { // its job ends with the phase, and no node replaces a directory without its fence
			continue
		}
		v := a.volume(step.Target.Volume.Name)
		if v == nil {
			continue
		}
		t := claims.TransferOf(v)
		mayDeleteClaim := t.State == claims.Replacing && t.Problem == ""
		switch {
		case t.PartOf != a.ID:
		case !t.Active():
			_, err := transfers.Ref{Volume: v.Name, ID: t.ID}.Outcome(t)
			a.Plan.Steps[i].Done = err == nil
		case mayDeleteClaim || hasDeletedClaim(a.snap, a.namespace, step):
			awaited = step.Claim
			problem = cmp.Or(problem, t.Problem)
		default:
			if _, err := a.write.Update(ctx, claims.GiveUp(v, restorerecord.Cancelled)); err != nil {
				return err
			}
		}
	}
	if problem != "" {
		return errors.New(problem)
	}
	if awaited != "" {
		return a.waitFor("the new claim " + awaited)
	}
	a.end(restorerecord.Dismissed, restorerecord.Cancelled)
	return nil
}

// stampDirectory signs the description of the directory that a step replaces. The node stores it, and so has a restore point.
func (a *attempt) stampDirectory(index int) error {
	step := &a.Plan.Steps[index]
	if !step.Directory.MayReplace { // without a stamp, the node replaces no files
		return nil
	}
	lineage, err := cluster.Lineage(a.snap)
	if err != nil {
		return err
	}
	pods, err := store.List[*corev1.Pod](a.snap, "pods", a.namespace)
	if err != nil {
		return err
	}
	stamp := claims.Stamp{
		Namespace:    a.namespace,
		NamespaceUID: a.Plan.NamespaceUID,
		Directory:    step.Directory.Path,
		Volume:       restorerecord.StepID(a.ID, index),
		Node:         step.Target.Node,
		Images:       hostdirs.ImagesOfPods(step.Directory.Path, pods),
	}
	step.Replaced = stamp.Sign(lineage.Key)
	return nil
}
