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

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// DownOptions has the arguments of Down.
type DownOptions struct {
	// Services lists the services to remove. If it is nil, all are removed.
	Services []string
	// Known lists the services of the file. The others are orphans. It is nil without a file.
	Known         []string
	RemoveOrphans bool
	// Volumes sends the claims of the services' volumes to the trash.
	Volumes bool
	// Declared has Docker's names of the file's volumes that are not external. Other named volumes stay. It is nil without a file.
	Declared []string
	Yes      bool
	Grace    *int64
}

// removes reports whether Down removes a service.
func (o DownOptions) removes(service string) bool {
	selected := o.Services == nil || slices.Contains(o.Services, service)
	unwantedOrphan := o.RemoveOrphans && !slices.Contains(o.Known, service)
	return selected || unwantedOrphan
}

// discards reports whether `down -v` may delete the claim of a mount.
func (o DownOptions) discards(m mount) bool {
	declared := o.Declared == nil || m.Volume == "" || slices.Contains(o.Declared, m.Volume)
	return m.Disposable && declared && o.removes(m.Service)
}

// Down removes services with their objects. The namespace, the record and the claims stay.
func (p *Project) Down(ctx context.Context, o DownOptions) error {
	s, err := p.read(ctx)
	if err != nil {
		return err
	}
	var leaving []*workload
	var staying users
	for _, w := range s.workloads {
		if slices.ContainsFunc(w.Services, func(s service) bool { return o.removes(s.Name) }) {
			leaving = append(leaving, w)
		} else {
			staying.workloads = append(staying.workloads, w)
		}
	}
	var oneOffs []*corev1.Pod
	for _, pod := range s.pods {
		switch {
		case p.isOneOff(pod) && o.removes(pod.Annotations[runAnnotation]):
			oneOffs = append(oneOffs, pod)
		case p.isOneOff(pod) || !p.owns(pod):
			staying.pods = append(staying.pods, pod)
		}
	}
	trash, err := p.chooseTrash(ctx, s, o, staying)
	if err != nil {
		return err
	}
	p.warnOfOrphans(orphansOf(staying.workloads, o.Known))
	for _, pod := range oneOffs {
		if err := p.DeletePod(ctx, pod); err != nil {
			return err
		}
	}
	if err := p.removeAll(ctx, leaving, o.Grace); err != nil {
		return err
	}
	if err := p.awaitLeftovers(ctx, staying, o.Grace); err != nil {
		return err
	}
	staying.pods = filter.Slice(staying.pods, func(pod *corev1.Pod) bool { return p.owns(pod) })
	if err := p.prune(ctx, s, nil, staying); err != nil {
		return err
	}
	return p.discard(ctx, s, trash)
}

func (p *Project) removeAll(ctx context.Context, all []*workload, grace *int64) error {
	return inOrder(ctx, all, dependents(all), func(ctx context.Context, w *workload) error {
		if err := p.remove(ctx, w, grace); err != nil {
			return err
		}
		p.report(w, "Removed")
		return nil
	})
}

// awaitLeftovers waits for the pods whose workloads are gone, for example by a command that was killed.
func (p *Project) awaitLeftovers(ctx context.Context, staying users, grace *int64) error {
	return p.awaitGone(ctx, grace, func(pod *corev1.Pod) bool { return p.isLeftover(pod, staying.workloads) })
}

func (p *Project) isLeftover(pod *corev1.Pod, workloads []*workload) bool {
	onItsWayOut := metav1.GetControllerOfNoCopy(pod) != nil || pod.DeletionTimestamp != nil
	return p.owns(pod) && onItsWayOut && !slices.ContainsFunc(workloads, func(w *workload) bool { return w.controls(pod) })
}

// orphansOf returns the workloads without any service of the file.
func orphansOf(all []*workload, known []string) []*workload {
	return filter.Slice(all, func(w *workload) bool { return known != nil && !w.has(known...) })
}

func (p *Project) warnOfOrphans(orphans []*workload) {
	var names []string
	for _, w := range orphans {
		names = append(names, p.containerName(w.Services[0], 1))
	}
	if len(names) > 0 {
		p.warn("found orphan containers (%s), whose services the file no longer has: --remove-orphans removes them",
			strings.Join(names, ", "))
	}
}

// disposable returns the claims that `down -v` may delete, whether or not they exist. Every recorded mount of a claim must agree.
func disposable(mounts []mount, o DownOptions) []string {
	agreed := map[string]bool{}
	for _, m := range mounts {
		before, seen := agreed[m.Claim]
		vetoed := seen && !before
		if m.Claim != "" && !vetoed {
			agreed[m.Claim] = o.discards(m)
		}
	}
	return filter.Slice(slices.Sorted(maps.Keys(agreed)), func(claim string) bool { return agreed[claim] })
}

// chooseTrash returns the claims to delete, once it is certain that their data can be brought back and the user has agreed.
func (p *Project) chooseTrash(ctx context.Context, s *state, o DownOptions, staying users) ([]string, error) {
	if !o.Volumes {
		return nil, nil
	}
	chosen := filter.Slice(disposable(s.record.Mounts, o), func(name string) bool {
		claim := s.claims[name]
		if claim == nil { // an interrupted Down may have deleted it, and the record has yet to forget it
			return true
		}
		return p.owns(claim) && !staying.useClaim(name)
	})
	existing := filter.Slice(chosen, func(name string) bool { return s.claims[name] != nil })
	var refusals Refusals
	for _, name := range existing {
		why, err := p.whyNoTrash(ctx, s.claims[name])
		if err != nil {
			return nil, err
		}
		if why != "" {
			refusals.add("the data of claim %s would be lost for good, because %s: run `down` without -v, and then "+
				"`wherry -n %s delete pvc %[1]s` if you mean that", name, why, p.Namespace)
		}
	}
	if len(refusals) > 0 {
		return nil, refusals
	}
	for _, name := range slices.Sorted(maps.Keys(s.claims)) {
		if p.owns(s.claims[name]) && !slices.Contains(chosen, name) {
			p.printf(" Volume %s  Kept", name)
		}
	}
	if len(existing) == 0 || o.Yes {
		return chosen, nil
	}
	return chosen, p.confirm(ctx, "Move the data of "+strings.Join(existing, ", ")+" to the trash, which keeps them for seven days?")
}

// volumeOf returns the volume of a claim, or nil if it has none.
func (p *Project) volumeOf(ctx context.Context, claim *corev1.PersistentVolumeClaim) (*corev1.PersistentVolume, error) {
	pv, err := optional(claims.VolumeOf(claim, func(name string) (*corev1.PersistentVolume, error) {
		return p.Kube.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
	}))
	if errors.Is(err, claims.ErrNoVolume) || errors.Is(err, claims.ErrForeignVolume) {
		return nil, nil
	}
	return pv, err
}

// whyNoTrash returns why the data of a claim could not be brought back after its deletion, or "".
func (p *Project) whyNoTrash(ctx context.Context, claim *corev1.PersistentVolumeClaim) (string, error) {
	pv, err := p.volumeOf(ctx, claim)
	if pv == nil || err != nil || pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		return "", err
	}
	if claims.Home(pv) == "" {
		return "its storage has no trash", nil
	}
	node, err := optional(p.Kube.CoreV1().Nodes().Get(ctx, claims.Home(pv), metav1.GetOptions{}))
	if node == nil || err != nil || node.Annotations[claims.NoTrash] == "" {
		return "", err
	}
	return fmt.Sprintf("node %s does not keep deleted data (%s)", node.Name, node.Annotations[claims.NoTrash]), nil
}

// discard deletes claims. The record forgets them last, so Up does not start without them after an interrupted Down.
func (p *Project) discard(ctx context.Context, s *state, names []string) error {
	if len(names) == 0 {
		return nil
	}
	for _, name := range names {
		claim := s.claims[name]
		if claim == nil {
			continue
		}
		options := metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(claim.UID))}
		if err := unlessGone(p.Kube.CoreV1().PersistentVolumeClaims(p.Namespace).Delete(ctx, name, options)); err != nil {
			return err
		}
		p.printf(" Volume %s  Removed; `wherry -n %s volume undelete %[1]s` brings it back", name, p.Namespace)
	}
	s.record.Mounts = filter.Slice(s.record.Mounts, func(m mount) bool { return !slices.Contains(names, m.Claim) })
	if err := p.save(ctx, s); err != nil {
		return err
	}
	return p.awaitClaimsGone(ctx, s, names)
}

// awaitClaimsGone waits until the names of deleted claims are free for the next Up.
func (p *Project) awaitClaimsGone(ctx context.Context, s *state, names []string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, stopMargin, errors.New("the claims are still being deleted: see `wherry status`"))
	defer cancel()
	retry := backoff.Backoff{First: 20 * time.Millisecond, Last: time.Second}
	for _, name := range names {
		for s.claims[name] != nil {
			claim, err := optional(p.Kube.CoreV1().PersistentVolumeClaims(p.Namespace).Get(ctx, name, metav1.GetOptions{}))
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
