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

const (
	// maxOrdinals limits the pods of a StatefulSet that are examined.
	maxOrdinals = 100
	// maxGroupClaims limits a group, whose size a tenant's workloads determine.
	maxGroupClaims = 128
)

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
// It refuses a group of more than maxGroupClaims claims.
func Together(claim string, pods []*corev1.Pod, workloads []api.Object) (Group, error) {
	s := groupSearch{
		Group:     Group{Claims: []string{claim}},
		hasClaim:  map[string]bool{claim: true},
		hasPod:    map[*corev1.Pod]bool{},
		templated: map[replica]*corev1.Pod{},
	}
	for i := 0; i < len(s.Claims) && !s.tooLarge(); i++ {
		if s.addTemplates(s.Claims[i], workloads) {
			continue
		}
		for _, p := range pods {
			if Uses(p, s.Claims[i]) {
				s.add(p)
			}
		}
	}
	if s.tooLarge() {
		return Group{}, Refuse(InUse, "pods tie claim %s to more than %d claims, which are too many for one node: "+
			"remove it from some of the workloads", claim, maxGroupClaims)
	}
	return s.Group, nil
}

// replica is one of the pods that a workload creates.
type replica struct {
	workload api.Object
	ordinal  int
}

// groupSearch is a group that grows.
type groupSearch struct {
	Group
	hasClaim map[string]bool
	hasPod   map[*corev1.Pod]bool
	// templated has the pods of the group that were made from templates.
	templated map[replica]*corev1.Pod
}

func (s *groupSearch) tooLarge() bool { return len(s.Claims) > maxGroupClaims }

// addTemplates adds the pods of the workloads that use a claim, and reports whether there are any.
func (s *groupSearch) addTemplates(claim string, workloads []api.Object) (used bool) {
	for _, w := range workloads {
		for _, ordinal := range ordinals(w, claim) {
			r := replica{workload: w, ordinal: ordinal}
			p := s.templated[r]
			if p == nil {
				p = r.pod()
			}
			if !Uses(p, claim) { // nor do the other replicas
				break
			}
			used = true
			s.templated[r] = p
			s.add(p)
			if s.tooLarge() {
				return true
			}
		}
	}
	return used
}

func (s *groupSearch) add(p *corev1.Pod) {
	if s.hasPod[p] || s.tooLarge() {
		return
	}
	s.hasPod[p] = true
	s.Pods = append(s.Pods, p)
	for _, use := range claims.OfPod(p) {
		if !use.Ephemeral && !s.hasClaim[use.Claim] {
			s.hasClaim[use.Claim] = true
			s.Claims = append(s.Claims, use.Claim)
		}
	}
}

// pod returns a pod without volumes for an unknown kind of workload.
func (r replica) pod() *corev1.Pod {
	switch w := r.workload.(type) {
	case *appsv1.Deployment:
		return podOf(w.Name, w.Spec.Template)
	case *batchv1.CronJob:
		return podOf(w.Name, w.Spec.JobTemplate.Spec.Template)
	case *appsv1.StatefulSet:
		return statefulPod(w, r.ordinal)
	}
	return &corev1.Pod{}
}

func podOf(name string, template corev1.PodTemplateSpec) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: template.Spec}
}

// ordinals returns the ordinal in the name of one of a StatefulSet's own claims, or else those of its replicas. One replica stands
// for all if they have no claims of their own.
func ordinals(workload api.Object, claim string) []int {
	set, stateful := workload.(*appsv1.StatefulSet)
	if !stateful {
		return []int{0}
	}
	for _, template := range set.Spec.VolumeClaimTemplates {
		suffix, own := strings.CutPrefix(claim, template.Name+"-"+set.Name+"-")
		if ordinal, err := strconv.Atoi(suffix); own && err == nil {
			return []int{ordinal}
		}
	}
	first := ptr.Deref(set.Spec.Ordinals, appsv1.StatefulSetOrdinals{}).Start
	if len(set.Spec.VolumeClaimTemplates) == 0 {
		return []int{int(first)}
	}
	var all []int
	for i := range min(max(ptr.Deref(set.Spec.Replicas, 1), 1), maxOrdinals) {
		all = append(all, int(first)+int(i))
	}
	return all
}

func statefulPod(set *appsv1.StatefulSet, ordinal int) *corev1.Pod {
	p := podOf(fmt.Sprintf("%s-%d", set.Name, ordinal), set.Spec.Template)
	own := map[string]bool{}
	for _, template := range set.Spec.VolumeClaimTemplates {
		own[template.Name] = true
	}
	p.Spec.Volumes = slices.DeleteFunc(slices.Clone(p.Spec.Volumes), func(v corev1.Volume) bool { return own[v.Name] })
	for _, template := range set.Spec.VolumeClaimTemplates {
		claim := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: template.Name + "-" + p.Name}
		source := corev1.VolumeSource{PersistentVolumeClaim: claim}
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
	return Together(claim, pods, workloads)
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
