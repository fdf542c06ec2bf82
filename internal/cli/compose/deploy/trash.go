package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// trash deletes the claims of `down -v`, but only if their data can be brought back.
type trash struct {
	scope scope
	kube  kubernetes.Interface
	store *stateStore
	out   *printer
}

// choose returns the claims to delete, once it is certain that their data can be brought back and the user has agreed.
func (t *trash) choose(ctx context.Context, s *state, o DownOptions, staying users) ([]string, error) {
	if !o.Volumes {
		return nil, nil
	}
	chosen := filter.Slice(disposable(s.record.Mounts, o), func(name string) bool {
		claim := s.claims[name]
		if claim == nil { // an interrupted Down may have deleted it, and the record has yet to forget it
			return true
		}
		return t.scope.owns(claim) && !staying.useClaim(name)
	})
	existing := filter.Slice(chosen, func(name string) bool { return s.claims[name] != nil })
	var refusals Refusals
	for _, name := range existing {
		why, err := t.whyLost(ctx, s.claims[name])
		if err != nil {
			return nil, err
		}
		if why != "" {
			refusals.add("the data of claim %s would be lost for good, because %s: run `down` without -v, and then "+
				"`wherry -n %s delete pvc %[1]s` if you mean that", name, why, t.scope.namespace)
		}
	}
	if len(refusals) > 0 {
		return nil, refusals
	}
	for _, name := range slices.Sorted(maps.Keys(s.claims)) {
		if t.scope.owns(s.claims[name]) && !slices.Contains(chosen, name) {
			t.out.printf(" Volume %s  Kept", name)
		}
	}
	if len(existing) == 0 || o.Yes {
		return chosen, nil
	}
	return chosen, t.out.confirm(ctx, "Move the data of "+strings.Join(existing, ", ")+" to the trash, which keeps them for seven days?")
}

// whyLost returns why the data of a claim could not be brought back after its deletion, or "".
func (t *trash) whyLost(ctx context.Context, claim *corev1.PersistentVolumeClaim) (string, error) {
	pv, err := volumeOf(ctx, t.kube, claim)
	if pv == nil || err != nil || pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		return "", err
	}
	if claims.Home(pv) == "" {
		return "its storage has no trash", nil
	}
	node, err := optional(t.kube.CoreV1().Nodes().Get(ctx, claims.Home(pv), metav1.GetOptions{}))
	if node == nil || err != nil || node.Annotations[claims.NoTrash] == "" {
		return "", err
	}
	return fmt.Sprintf("node %s does not keep deleted data (%s)", node.Name, node.Annotations[claims.NoTrash]), nil
}

// discard deletes claims. The record forgets them last, so Up does not start without them after an interrupted Down.
func (t *trash) discard(ctx context.Context, s *state, names []string) error {
	if len(names) == 0 {
		return nil
	}
	for _, name := range names {
		claim := s.claims[name]
		if claim == nil {
			continue
		}
		options := metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(claim.UID))}
		if err := unlessGone(t.kube.CoreV1().PersistentVolumeClaims(t.scope.namespace).Delete(ctx, name, options)); err != nil {
			return err
		}
		t.out.printf(" Volume %s  Removed; `%s restore pvc/%[1]s` brings it back", name, t.scope.command)
	}
	s.record.Mounts = filter.Slice(s.record.Mounts, func(m mount) bool { return !slices.Contains(names, m.Claim) })
	if err := t.store.save(ctx, s); err != nil {
		return err
	}
	return t.awaitClaimsGone(ctx, s, names)
}

// awaitClaimsGone waits until the names of deleted claims are free for the next Up.
func (t *trash) awaitClaimsGone(ctx context.Context, s *state, names []string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, stopMargin, errors.New("the claims are still being deleted: see `wherry status`"))
	defer cancel()
	retry := backoff.Backoff{First: 20 * time.Millisecond, Last: time.Second}
	for _, name := range names {
		for s.claims[name] != nil {
			claim, err := optional(t.kube.CoreV1().PersistentVolumeClaims(t.scope.namespace).Get(ctx, name, metav1.GetOptions{}))
			if err != nil {
				return cmp.Or(context.Cause(ctx), err)
			}
			if claim == nil || claim.UID != s.claims[name].UID {
				break
			}
			if retry.Wait(ctx) != nil {
				return context.Cause(ctx)
			}
		}
	}
	return nil
}
