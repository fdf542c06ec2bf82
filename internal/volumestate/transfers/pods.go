package transfers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// maxOrdinals limits the pods of a StatefulSet that are examined.
const maxOrdinals = 100

// Group is a set of claims that must be on one node, because pods use them together.
type Group struct {
	// Claims begins with the claim that was asked for.
	Claims []string
	// Pods say where the claims can be used.
	Pods []*corev1.Pod
}

// Together returns the group of a claim. pods and workloads are those of its namespace.
//
// Pods may be stopped, or may be about to be replaced by pods with other rules. So the templates of Deployments, StatefulSets and
// CronJobs stand for their pods, and existing pods count only for a claim that no template names.
func Together(claim string, pods []*corev1.Pod, workloads []api.Object) Group {
	g := Group{Claims: []string{claim}}
	for i := 0; i < len(g.Claims); i++ {
		unrelated := func(p *corev1.Pod) bool { return !Uses(p, g.Claims[i]) }
		var users []*corev1.Pod
		for _, w := range workloads {
			users = append(users, slices.DeleteFunc(podsOf(w, g.Claims[i]), unrelated)...)
		}
		if len(users) == 0 {
			users = slices.DeleteFunc(slices.Clone(pods), unrelated)
		}
		for _, p := range users {
			g.add(p)
		}
	}
	return g
}

func (g *Group) add(p *corev1.Pod) {
	g.Pods = append(g.Pods, p)
	for _, use := range claims.OfPod(p) {
		if !use.Ephemeral && !slices.Contains(g.Claims, use.Claim) {
			g.Claims = append(g.Claims, use.Claim)
		}
	}
}

// podsOf returns the pods that a workload creates, as far as they may use a claim.
func podsOf(workload api.Object, claim string) []*corev1.Pod {
	switch w := workload.(type) {
	case *appsv1.Deployment:
		return []*corev1.Pod{podOf(w.Name, w.Spec.Template)}
	case *batchv1.CronJob:
		return []*corev1.Pod{podOf(w.Name, w.Spec.JobTemplate.Spec.Template)}
	case *appsv1.StatefulSet:
		var pods []*corev1.Pod
		for _, ordinal := range ordinals(w, claim) {
			pods = append(pods, statefulPod(w, ordinal))
		}
		return pods
	}
	return nil
}

func podOf(name string, template corev1.PodTemplateSpec) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: template.Spec}
}

// ordinals returns the ordinal in the name of one of a StatefulSet's own claims, or else those of its replicas.
func ordinals(set *appsv1.StatefulSet, claim string) []int {
	for _, template := range set.Spec.VolumeClaimTemplates {
		suffix, own := strings.CutPrefix(claim, template.Name+"-"+set.Name+"-")
		if ordinal, err := strconv.Atoi(suffix); own && err == nil {
			return []int{ordinal}
		}
	}
	first := ptr.Deref(set.Spec.Ordinals, appsv1.StatefulSetOrdinals{}).Start
	var all []int
	for i := range min(max(ptr.Deref(set.Spec.Replicas, 1), 1), maxOrdinals) {
		all = append(all, int(first)+int(i))
	}
	return all
}

func statefulPod(set *appsv1.StatefulSet, ordinal int) *corev1.Pod {
	p := podOf(fmt.Sprintf("%s-%d", set.Name, ordinal), set.Spec.Template)
	p.Spec.Volumes = slices.Clone(p.Spec.Volumes)
	for _, template := range set.Spec.VolumeClaimTemplates {
		claim := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: template.Name + "-" + p.Name}
		source := corev1.VolumeSource{PersistentVolumeClaim: claim}
		p.Spec.Volumes = slices.DeleteFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == template.Name })
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: template.Name, VolumeSource: source})
	}
	return p
}

// Group is Together for the namespace's present objects.
func (c *Client) Group(ctx context.Context, claim string) (Group, error) {
	pods, err := c.Pods(ctx)
	if err != nil {
		return Group{}, err
	}
	var workloads []api.Object
	for _, t := range []api.Target{
		{Group: "apps", Version: "v1", Resource: "deployments", Namespace: c.Namespace},
		{Group: "apps", Version: "v1", Resource: "statefulsets", Namespace: c.Namespace},
		{Group: "batch", Version: "v1", Resource: "cronjobs", Namespace: c.Namespace},
	} {
		found, err := c.Objects.List(ctx, t, api.Selection{})
		if err != nil {
			return Group{}, err
		}
		workloads = append(workloads, found...)
	}
	return Together(claim, pods, workloads), nil
}

// Siblings returns the claims of a group, apart from the first, that have local volumes. Each is on the node that has its data.
func (c *Client) Siblings(ctx context.Context, g Group) ([]Target, error) {
	var found []Target
	for _, name := range g.Claims[1:] {
		other, pv, err := c.Local(ctx, name)
		_, refused := errors.AsType[*Refusal](err)
		switch {
		case refused, apierrors.IsNotFound(err):
		case err != nil:
			return nil, err
		case !claims.ForPod(other):
			found = append(found, Target{Claim: other, Volume: pv, Node: claims.Home(pv)})
		}
	}
	return found, nil
}

// Movable returns a refusal if pods use a claim, unless they can be evicted.
func Movable(claim string, pods []*corev1.Pod, evict bool) error {
	var names, subjects []string
	for _, p := range pods {
		subject := "pods/" + p.Namespace + "/" + p.Name
		if evict && metav1.GetControllerOf(p) == nil {
			return Refuse(InUse, "pod %s uses claim %s, and has no controller that would start it again: delete it yourself",
				p.Name, claim).About(subject)
		}
		names = append(names, p.Name)
		subjects = append(subjects, subject)
	}
	if len(names) > 0 && !evict {
		return Refuse(InUse, "claim %s is in use by %s: stop the pods first, or use --evict if their controllers may start them again",
			claim, strings.Join(names, ", ")).About(subjects...)
	}
	return nil
}
