package restorer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// attempt is one step of one restore. It changes the restore in memory.
type attempt struct {
	*Restorer
	*restorerecord.Restore
	snap      *store.Snapshot
	namespace string
	// write has the rights of the user who has asked.
	write *apiserver.Direct
	// unfenced is why a fence could not be written, or nil.
	unfenced error
}

// run takes the next step, and returns when to look at the restore again.
func (a *attempt) run(ctx context.Context) time.Duration {
	err := a.step(ctx)
	switch {
	case !a.Running():
		return expiryInterval
	case errors.Is(err, apierr.ErrConflict), ctx.Err() != nil:
		return pollInterval
	case err != nil:
		a.Problem = messages.ShortenBytes(err.Error(), maxProblem)
		return retryInterval
	default:
		a.Problem = ""
		return pollInterval
	}
}

func (a *attempt) enter(phase restorerecord.Phase) { a.Enter(phase, time.Now()) }

// end ends the restore without success.
func (a *attempt) end(phase restorerecord.Phase, why string) {
	a.enter(phase)
	a.Problem = messages.ShortenBytes(why, maxProblem)
}

// halt fails a restore whose transfers or writes may have taken effect without its record knowing.
func (a *attempt) halt(why string) {
	a.Mixed = true
	a.end(restorerecord.Failed, why)
}

func (a *attempt) step(ctx context.Context) error {
	switch changed := overwritten(a.Restore, a.snap); {
	case a.lostNamespace():
		a.end(restorerecord.Dismissed, "the namespace was deleted")
	case a.Phase == restorerecord.Failed:
	case a.Phase == restorerecord.Cancelling:
		return a.cancel(ctx)
	case a.Line != a.Rewound(a.snap):
		a.halt("the cluster's state was restored or taken over meanwhile, so the restore may have gone further than its record")
	case a.API.Authorize(a.User, restorerecord.Everything, "*") != nil:
		a.halt(fmt.Sprintf("user %q is no longer a cluster administrator", a.User.Name))
	case changed != "":
		a.halt("the restored template of " + changed + " was changed again: suspend the tool that manages it")
	case a.unfenced != nil:
		return a.unfenced
	default:
		return a.advance(ctx)
	}
	return nil
}

func (a *attempt) presentNamespace() api.Object {
	return a.snap.Lookup(api.Key{Resource: "namespaces", Name: a.namespace})
}

// lostNamespace reports whether the restore's namespace was deleted. Its successor may have another owner, and must get nothing.
func (a *attempt) lostNamespace() bool {
	if a.Plan.NamespaceUID == "" {
		return false
	}
	namespace := a.presentNamespace()
	return namespace == nil || namespace.GetUID() != a.Plan.NamespaceUID || namespace.GetDeletionTimestamp() != nil
}

func (a *attempt) advance(ctx context.Context) error {
	switch a.Phase {
	case restorerecord.Preparing:
		return a.prepare(ctx)
	case restorerecord.Stopping:
		return a.stopPods(ctx, restorerecord.Transferring)
	case restorerecord.Transferring:
		return a.transfer(ctx)
	case restorerecord.Writing:
		return a.writeObjects(ctx)
	case restorerecord.Switching:
		return a.switchWorkloads(ctx)
	case restorerecord.Restarting:
		return a.stopPods(ctx, restorerecord.Done)
	case restorerecord.Undoing:
		return a.awaitUndo()
	default:
		return fmt.Errorf("the restore is in the unknown phase %q: upgrade this member", a.Phase)
	}
}

// prepare creates a lost namespace, and notes what the restore replaces. The claims are fenced by now.
func (a *attempt) prepare(ctx context.Context) error {
	namespace := a.presentNamespace()
	if namespace == nil {
		return a.createNamespace(ctx)
	}
	if a.Plan.NamespaceUID == "" && namespace.GetAnnotations()[RestoredBy] != a.ID { // it may have another owner
		a.end(restorerecord.Failed, "somebody has created the namespace meanwhile")
		return nil
	}
	a.Plan.NamespaceUID = namespace.GetUID()
	var replaced []string
	for i := range a.Plan.Steps {
		step := &a.Plan.Steps[i]
		if step.Directory != nil {
			if err := a.stampDirectory(i); err != nil {
				return err
			}
			replaced = append(replaced, step.Name())
			continue
		}
		v := a.volumeOf(step.Claim)
		if v == nil {
			continue
		}
		step.Replaced = v.Annotations[claims.StampAnnotation]
		if step.Target.Replaces {
			replaced = append(replaced, step.Claim)
		}
	}
	if a.Plan.Undo != "" {
		return a.requestUndo(ctx)
	}
	return a.beginStop(restorerecord.Stopping, func(pod *corev1.Pod) bool {
		// A claim that had no data may have got its first pod since the plan. Only a pod without a controller is left waiting.
		mayHaveStarted := metav1.GetControllerOf(pod) != nil && usesAny(pod, a.Plan.Names())
		return pod.Spec.NodeName != "" && (usesAny(pod, replaced) || mayHaveStarted)
	})
}

// RestoredBy has the ID of the restore that has created a namespace again.
const RestoredBy = "wherry.dev/restored-by"

func (a *attempt) createNamespace(ctx context.Context) error {
	namespace := a.Plan.Namespace.DeepCopy()
	metav1.SetMetaDataAnnotation(&namespace.ObjectMeta, RestoredBy, a.ID)
	if err := a.write.Recreate(ctx, namespace); !errors.Is(err, apierr.ErrAlreadyExists) {
		return err
	}
	return nil
}

// volumeOf returns the volume of a claim, or nil.
func (a *attempt) volumeOf(name string) *corev1.PersistentVolume {
	key := api.Key{Resource: "persistentvolumeclaims", Namespace: a.namespace, Name: name}
	claim, exists := a.snap.Lookup(key).(*corev1.PersistentVolumeClaim)
	if !exists {
		return nil
	}
	return claims.VolumeIn(claim, a.volume)
}

// volume returns a volume, or nil.
func (a *attempt) volume(name string) *corev1.PersistentVolume {
	v, _ := a.snap.Lookup(api.Key{Resource: "persistentvolumes", Name: name}).(*corev1.PersistentVolume)
	return v
}

// isFinal reports whether the same write would fail again.
func isFinal(err error) bool {
	_, refused := errors.AsType[*transfers.Refusal](err)
	final := []apierr.Kind{apierr.ErrInvalid, apierr.ErrBadRequest, apierr.ErrForbidden, apierr.ErrAlreadyExists, apierr.ErrNotFound}
	return refused || slices.Contains(final, apierr.KindOf(err))
}
