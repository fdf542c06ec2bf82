package volume

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// retry is the interval at which a claim that waits for a node, or for space on a node, is checked.
const retry = 30 * time.Second

// consumers returns the pods that need a claim.
func consumers(s *store.Snapshot, c *corev1.PersistentVolumeClaim) []*corev1.Pod {
	var pods []*corev1.Pod
	for r := range s.Scan("pods", c.Namespace, api.Key{}) {
		p, err := store.Decode[*corev1.Pod](s, r)
		if err == nil && p.DeletionTimestamp == nil && needs(p, c) {
			pods = append(pods, p)
		}
	}
	return pods
}

// planOnNode plans for a claim whose pod has spec.nodeName, so that the scheduler never sees it.
func planOnNode(
	s *store.Snapshot, c *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, volumes []*corev1.PersistentVolume, name string,
) (*claimPlan, error) {
	node, err := find[corev1.Node](s, api.Key{Resource: "nodes", Name: name})
	if err != nil {
		return nil, err
	}
	refuse := func(why string) (*claimPlan, error) {
		p := pending(warning(provisioningFailed, "%s", why))
		p.retry = true
		return p, nil
	}
	if node == nil {
		return refuse(fmt.Sprintf("node %s, which the claim's pod names in spec.nodeName, does not exist", name))
	}
	if v := claims.Best(c, volumes, func(v *corev1.PersistentVolume) bool {
		rules := placement.RulesOfVolume(v)
		return rules.Allow(node)
	}); v != nil {
		return &claimPlan{bind: v}, nil
	}
	if class.Provisioner == claims.NoProvisioner || !claims.InTopology(class.AllowedTopologies, node) {
		return refuse(fmt.Sprintf("class %q has no volume for node %s, which the claim's pod names in spec.nodeName", class.Name, name))
	}
	if why := localRefusal(s, c, class, volumes, node); why != "" {
		return refuse(why)
	}
	if _, why, err := chooseSecondary(s, c, class, volumes, node); err != nil {
		return nil, err
	} else if why != "" {
		return refuse(why)
	}
	return &claimPlan{node: name}, nil
}

// localRefusal returns why the built-in driver cannot create a claim's volume on a node, or "". It returns "" for other drivers.
func localRefusal(
	s *store.Snapshot, c *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, all []*corev1.PersistentVolume, n *corev1.Node,
) string {
	if class.Provisioner != claims.LocalDriver {
		return ""
	}
	if why := claims.LocalRefusal(class, c); why != "" {
		return why
	}
	if !claims.InTopology(class.AllowedTopologies, n) {
		return fmt.Sprintf("node %s is not in the allowedTopologies of class %q", n.Name, class.Name)
	}
	return cmp.Or(lacksRoom(n, all, claims.Bytes(c.Spec.Resources.Requests.Storage())), exceedsQuota(s, c, n))
}

// exceedsQuota returns why the protected data on a node keep a claim from getting space there, or "".
func exceedsQuota(s *store.Snapshot, c *corev1.PersistentVolumeClaim, n *corev1.Node) string {
	quotas, err := store.List[*corev1.ResourceQuota](s, "resourcequotas", c.Namespace)
	if err != nil {
		return "read the quotas: " + err.Error()
	}
	if excess, quota := claims.QuotaExcess(slices.Values(quotas), c, n); excess > 0 {
		return fmt.Sprintf("quota %s would be exceeded on node %s, where %s", quota, n.Name, messages.SpaceProtected())
	}
	return ""
}

// maxAwaitingTrash limits the volumes of a namespace's deleted claims that wait for one node.
const maxAwaitingTrash = 32

// evadesQuota returns why a claim under a quota gets no space on a node, or "". Until the node has moved the volume of a deleted claim to
// the trash, that volume counts neither as a claim nor as protected data. The volume stays while the node is down, or while a pod uses it
// because a user has removed the claim's finalizer.
func evadesQuota(s *store.Snapshot, c *corev1.PersistentVolumeClaim, volumes []*corev1.PersistentVolume, node string) string {
	quotas, err := store.List[*corev1.ResourceQuota](s, "resourcequotas", c.Namespace)
	if err != nil {
		return "read the quotas: " + err.Error()
	}
	i := slices.IndexFunc(quotas, limitsClaims)
	if i < 0 {
		return ""
	}
	awaiting := 0
	for _, v := range volumes {
		ref := v.Spec.ClaimRef
		if ref == nil || ref.Namespace != c.Namespace || claims.Home(v) != node || !awaitsTrash(s, v) {
			continue
		}
		awaiting++
		if awaiting == maxAwaitingTrash {
			return fmt.Sprintf("quota %s gives no more space on node %s until that node has moved %d deleted claims to its trash (is it ready?)",
				quotas[i].Name, node, awaiting)
		}
		for r := range s.Scan("pods", c.Namespace, api.Key{}) {
			if p, ok := s.Lookup(r.Key).(*corev1.Pod); ok && p.Spec.NodeName == node && claims.Uses(p, v) {
				return fmt.Sprintf("quota %s gives no more space on node %s while pod %s uses the deleted claim %s (delete that pod)",
					quotas[i].Name, node, p.Name, ref.Name)
			}
		}
	}
	return ""
}

// limitsClaims reports whether a quota limits the size or the number of claims, of any class.
func limitsClaims(q *corev1.ResourceQuota) bool {
	for name := range q.Spec.Hard {
		if strings.HasSuffix(string(name), string(corev1.ResourceRequestsStorage)) || strings.HasSuffix(string(name), claimsResource) {
			return true
		}
	}
	return false
}

// awaitsTrash reports whether the claim in a volume's claimRef is gone, and the data go to the trash as soon as they are unused.
func awaitsTrash(s *store.Snapshot, v *corev1.PersistentVolume) bool {
	ref := v.Spec.ClaimRef
	claim, exists := s.Get(api.Key{Resource: claimsResource, Namespace: ref.Namespace, Name: ref.Name})
	if ref.UID == "" || exists && claim.UID == string(ref.UID) {
		return false
	}
	deletes := v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
	// After a restore of the state, every new volume is held until its node has answered.
	isHeld := claims.HeldFromTrash(v) && !claims.HoldOf(v).New
	return deletes && slices.Contains(v.Finalizers, claims.DataFinalizer) && !isHeld
}

// lacksRoom returns why a node cannot give more bytes to its volumes, or "".
func lacksRoom(n *corev1.Node, volumes []*corev1.PersistentVolume, more int64) string {
	room, ok := claims.LocalRoom(n, claims.LocalUsage(slices.Values(volumes))[n.Name])
	if !ok || more <= room {
		return ""
	}
	return fmt.Sprintf("node %s has only %s of free space for volumes, and %s are needed%s", n.Name,
		claims.FormatRoom(room), resource.NewQuantity(more, resource.BinarySI), claims.ProtectedHint(n, room, more))
}

// selections paces the selection of nodes: a provisioner that fails removes the selection at once.
type selections struct {
	mu   sync.Mutex
	last map[types.UID]time.Time
}

// recent reports whether a node was selected for a claim within the last retry interval.
func (s *selections) recent(claim types.UID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.last, func(_ types.UID, at time.Time) bool { return time.Since(at) >= retry })
	_, ok := s.last[claim]
	return ok
}

func (s *selections) add(claim types.UID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last[claim] = time.Now()
}
