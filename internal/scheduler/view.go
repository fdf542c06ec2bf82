package scheduler

import (
	"maps"
	"slices"
	"strings"
	"unique"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// View is the input of a decision: the nodes and the resources in use on them. It is updated
// incrementally. The result equals a View built from a snapshot.
type View struct {
	nodes map[string]*nodeState
	// order holds the existing nodes, sorted by name.
	order []*nodeState
	pods  map[string]*placed
	// groups holds the groups of the placed pods by key. ruled holds the subset with affinity rules of
	// their own.
	groups, ruled map[string]*group
	// owners holds the number of pods by controller and node. Pods that are being deleted do not count.
	owners map[string]map[*nodeState]int64
	// zones and images hold the number of nodes in each zone and with each image.
	zones      map[zone]int
	images     map[string]int
	namespaces map[string]map[string]string
	storage
	devices inventory
	// budgets holds the PodDisruptionBudgets.
	budgets map[api.Key]disruptions
	// nominated holds the pending pods that wait for room on a certain node.
	nominated map[string]*placed
}

// disruptions holds the fields of a PodDisruptionBudget that preemption needs.
type disruptions struct {
	pods    labels.Selector
	allowed int32
	// granted holds the names of the pods whose disruption has been counted already.
	granted map[string]metav1.Time
}

// nodeState is a node with its pods. node is nil if pods are bound to a node that does not exist.
type nodeState struct {
	name        string
	node        *corev1.Node
	has         amounts
	maxPods     int64
	used, weigh amounts
	pods        []*placed
	images      map[string]int64
	// zone is the node's zone, and open is set if the node is schedulable and has no taints. Both are
	// cached from node, because a decision compares many nodes.
	zone zone
	open bool
}

// zone identifies a zone, and is faster to look up than its name. The zero value means no zone.
type zone = unique.Handle[string]

func zoneOf(node *corev1.Node) zone {
	if name := node.Labels[corev1.LabelTopologyZone]; name != "" {
		return unique.Make(name)
	}
	return zone{}
}

// add accounts for a pod in the node's state.
func (n *nodeState) add(p *placed) {
	n.used.add(p.request, 1)
	n.pods = append(n.pods, p)
}

func (n *nodeState) drop(p *placed) {
	n.used.add(p.request, -1)
	i := slices.Index(n.pods, p)
	last := len(n.pods) - 1
	n.pods[i] = n.pods[last]
	n.pods[last] = nil
	n.pods = n.pods[:last]
}

// clone returns a copy for add, drop and the filters.
func (n *nodeState) clone() *nodeState {
	c := *n
	c.pods = slices.Clone(n.pods)
	c.used.other = maps.Clone(n.used.other)
	return &c
}

// NewView returns an empty view.
func NewView() *View {
	return &View{
		nodes: map[string]*nodeState{}, pods: map[string]*placed{}, groups: map[string]*group{}, ruled: map[string]*group{},
		owners: map[string]map[*nodeState]int64{}, zones: map[zone]int{}, images: map[string]int{},
		namespaces: map[string]map[string]string{}, storage: newStorage(), budgets: map[api.Key]disruptions{},
		nominated: map[string]*placed{}, devices: newInventory(),
	}
}

// resources returns the resources that a view depends on.
func resources() []string {
	return []string{
		"namespaces", quotasResource, classesResource, driversResource, capacitiesResource, limitsResource, volumesResource, claimsResource,
		deviceclaims.Classes, deviceclaims.Slices, deviceclaims.TaintRules, deviceclaims.Claims, budgetsResource, "nodes", "pods",
	}
}

// hint is a bit set of the classes of pending pods that a change may have made schedulable.
type hint int

const (
	// helpsNeighbours: the change may help pods that affinity or spread rules excluded.
	helpsNeighbours hint = 1 << iota
	// helpsVolumes: the change may help pods with claims.
	helpsVolumes
	// helpsDevices: the change may help pods with ResourceClaims or extended resources.
	helpsDevices
	helpsOthers

	helpsNone hint = 0
	helpsAll       = helpsNeighbours | helpsVolumes | helpsDevices | helpsOthers
)

const budgetsResource = "poddisruptionbudgets.policy"

// Apply updates the view with one change of the store.
func (v *View) Apply(codec *api.Codec, e store.Event) (hint, error) {
	switch e.Key().Resource {
	case "namespaces":
		if e.New == nil {
			delete(v.namespaces, e.Old.Name)
			return helpsNone, nil
		}
		v.namespaces[e.New.Name] = e.New.Index.Labels
		return helpsNeighbours, nil
	case budgetsResource:
		if e.New == nil {
			delete(v.budgets, e.Key())
			return helpsNone, nil
		}
		obj, err := codec.Decode(e.New)
		if err != nil {
			return helpsNone, err
		}
		b := obj.(*policyv1.PodDisruptionBudget)
		v.budgets[e.Key()] = disruptions{selectorOf(b.Spec.Selector), b.Status.DisruptionsAllowed, b.Status.DisruptedPods}
		return helpsNone, nil
	case "nodes":
		if e.New == nil {
			return v.dropNode(e.Old.Name), nil
		}
		obj, err := codec.Decode(e.New)
		if err != nil {
			return helpsNone, err
		}
		return v.putNode(obj.(*corev1.Node)), nil
	case "pods":
		return v.putPod(codec, e)
	case deviceclaims.Claims, deviceclaims.Classes, deviceclaims.Slices, deviceclaims.TaintRules:
		return v.devices.apply(codec, e)
	}
	return v.storage.apply(codec, e)
}

func (v *View) at(name string) *nodeState {
	n := v.nodes[name]
	if n == nil {
		n = &nodeState{name: name}
		v.nodes[name] = n
	}
	return n
}

func (v *View) putNode(node *corev1.Node) hint {
	n := v.at(node.Name)
	was := n.node
	n.node = node
	n.has = amountsOf(node.Status.Allocatable)
	n.maxPods = node.Status.Allocatable.Pods().Value()
	if was == nil {
		i, _ := slices.BinarySearchFunc(v.order, node.Name, byName)
		v.order = slices.Insert(v.order, i, n)
	}
	if was != nil {
		count(v.zones, n.zone, -1)
	}
	n.zone = zoneOf(node)
	n.open = !node.Spec.Unschedulable && len(node.Spec.Taints) == 0
	count(v.zones, n.zone, 1)
	if was == nil || !slices.EqualFunc(was.Status.Images, node.Status.Images, sameImage) {
		v.setImages(n, imagesOf(node))
	}
	if was != nil && fitsSamePods(was, node) {
		if was.Annotations[claims.LocalCapacity] != node.Annotations[claims.LocalCapacity] ||
			was.Annotations[claims.UnclaimedAnnotation] != node.Annotations[claims.UnclaimedAnnotation] ||
			was.Annotations[claims.ReplicaSupport] != node.Annotations[claims.ReplicaSupport] {
			return helpsVolumes
		}
		return helpsNone
	}
	return helpsAll
}

// fitsSamePods reports whether two versions of a node agree in everything that the filters read, apart from its storage.
func fitsSamePods(a, b *corev1.Node) bool {
	return a.Spec.Unschedulable == b.Spec.Unschedulable &&
		equality.Semantic.DeepEqual(a.Status.Allocatable, b.Status.Allocatable) &&
		slices.Equal(a.Status.DeclaredFeatures, b.Status.DeclaredFeatures) &&
		hasUserNamespaces(a) == hasUserNamespaces(b) &&
		equality.Semantic.DeepEqual(a.Labels, b.Labels) &&
		equality.Semantic.DeepEqual(a.Spec.Taints, b.Spec.Taints)
}

// count adds to a number and deletes it if it is 0.
func count[K comparable, N int | int64](m map[K]N, key K, add N) {
	m[key] += add
	if m[key] == 0 {
		delete(m, key)
	}
}

func (v *View) setImages(n *nodeState, images map[string]int64) {
	for name := range n.images {
		count(v.images, name, -1)
	}
	for name := range images {
		count(v.images, name, 1)
	}
	n.images = images
}

func byName(n *nodeState, name string) int { return strings.Compare(n.name, name) }

func sameImage(a, b corev1.ContainerImage) bool {
	return a.SizeBytes == b.SizeBytes && slices.Equal(a.Names, b.Names)
}

func imagesOf(node *corev1.Node) map[string]int64 {
	out := map[string]int64{}
	for _, i := range node.Status.Images {
		for _, name := range i.Names {
			out[name] = i.SizeBytes
		}
	}
	return out
}

func (v *View) dropNode(name string) hint {
	if i, ok := slices.BinarySearchFunc(v.order, name, byName); ok {
		v.order = slices.Delete(v.order, i, i+1)
	}
	if n := v.nodes[name]; n != nil && n.node != nil {
		count(v.zones, n.zone, -1)
		v.setImages(n, nil)
		n.node = nil
		n.has = amounts{}
		n.maxPods = 0
		v.tidy(n)
	}
	return helpsNeighbours
}

// tidy removes a node that neither exists nor has pods.
func (v *View) tidy(n *nodeState) {
	if n.node == nil && len(n.pods) == 0 {
		delete(v.nodes, n.name)
	}
}

func (v *View) putPod(codec *api.Codec, e store.Event) (hint, error) {
	r := e.New
	if r == nil {
		return v.remove(e.Old.UID), nil
	}
	out := helpsNone
	if e.Old != nil && e.Old.UID != r.UID {
		out = v.remove(e.Old.UID)
	}
	node := r.Index.Fields.Get("spec.nodeName")
	phase := corev1.PodPhase(r.Index.Fields.Get("status.phase"))
	if node == "" {
		return out, nil // the pod is pending or assumed to be on a node
	}
	if podstate.TerminalPhase(phase) {
		return out | v.remove(r.UID), nil
	}
	had := v.pods[r.UID]
	boundAsAssumed := had != nil && had.assumed && had.node == node
	if boundAsAssumed && had.deleting == r.Index.Deleting && sameLabels(had.labels, r.Index.Labels) {
		had.assumed = false
		return out | helpsNeighbours, nil
	}
	obj, err := codec.Decode(r)
	if err != nil {
		return out, err
	}
	p := placedOf(obj.(*corev1.Pod))
	if had != nil {
		p.preempted = p.preempted || had.preempted
	}
	v.place(p)
	switch {
	case had == nil || had.assumed:
		return out | helpsNeighbours, nil
	case had.deleting != p.deleting || !sameLabels(had.labels, p.labels):
		return helpsNeighbours, nil
	case len(p.request.lacking(&amounts{}, &had.request)) > 0: // the pod's requests have shrunk
		return helpsAll, nil
	}
	return out, nil
}

func sameLabels(a, b map[string]string) bool {
	if len(a) != len(b) {
		return false
	}
	for k, v := range a {
		if w, ok := b[k]; !ok || w != v {
			return false
		}
	}
	return true
}

// place puts a pod on its node and replaces the previous data about it.
func (v *View) place(p *placed) {
	v.remove(p.uid)
	n := v.at(p.node)
	n.add(p)
	n.weigh.add(p.weigh, 1)
	if p.owner != "" && !p.deleting {
		if v.owners[p.owner] == nil {
			v.owners[p.owner] = map[*nodeState]int64{}
		}
		v.owners[p.owner][n]++
	}
	v.pods[p.uid] = p
	if g := v.groups[p.key]; g != nil {
		p.group = g
	} else {
		v.groups[p.key] = p.group
		if len(p.terms) > 0 {
			v.ruled[p.key] = p.group
		}
	}
	p.on[n]++
}

// remove removes a pod from its node.
func (v *View) remove(uid string) hint {
	p := v.pods[uid]
	if p == nil {
		return helpsNone
	}
	n := v.nodes[p.node]
	n.drop(p)
	n.weigh.add(p.weigh, -1)
	if p.owner != "" && !p.deleting {
		count(v.owners[p.owner], n, -1)
		if len(v.owners[p.owner]) == 0 {
			delete(v.owners, p.owner)
		}
	}
	delete(v.pods, uid)
	count(p.on, n, -1)
	if len(p.on) == 0 {
		delete(v.groups, p.key)
		delete(v.ruled, p.key)
	}
	v.tidy(n)
	return helpsAll
}

// nominate reserves room on a node for a pending pod or, if node is "", releases the pod's
// reservation.
func (v *View) nominate(p *placed, node string) hint {
	h := v.release(p.uid, node)
	if node != "" {
		p.node = node
		v.nominated[p.uid] = p
	}
	return h
}

// release drops a pod's reservation. This helps other pods, unless the pod is bound to the
// reserved node.
func (v *View) release(uid, node string) hint {
	p := v.nominated[uid]
	delete(v.nominated, uid)
	if p == nil || p.node == node {
		return helpsNone
	}
	return helpsAll
}

// nominatedTo returns the existing node for which a pod is nominated, or nil.
func (v *View) nominatedTo(uid string) *nodeState {
	if p := v.nominated[uid]; p != nil {
		if n := v.nodes[p.node]; n != nil && n.node != nil {
			return n
		}
	}
	return nil
}

// reserved returns, by node, the other nominated pods of the same or a higher priority.
func (v *View) reserved(w *podInfo) map[string][]*placed {
	out := map[string][]*placed{}
	for _, p := range v.nominated {
		if p.priority >= w.priority && p.uid != w.uid {
			out[p.node] = append(out[p.node], p)
		}
	}
	return out
}
