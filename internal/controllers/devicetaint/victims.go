package devicetaint

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
	"github.com/wherry-project/wherry/internal/store"
)

// source is a taint of a device. rule is nil if the taint is from a ResourceSlice.
type source struct {
	taint resourcev1.DeviceTaint
	rule  *resourcev1.DeviceTaintRule
	// node is the node of the slice, if it has one. A node's driver must not evict the pods of other nodes.
	node string
}

// victim is a pod that one taint evicts. The victims of one pod have the same pointer.
type victim struct {
	pod  *corev1.Pod
	rule *resourcev1.DeviceTaintRule
	due  time.Time
	// dryRun means that the rule would evict the pod only if its effect was NoExecute.
	dryRun bool
}

// findVictims returns the pods that use tainted devices, and do not tolerate the taints forever.
func findVictims(s *store.Snapshot, rules []*resourcev1.DeviceTaintRule, now time.Time) ([]victim, error) {
	published, err := publishedTaints(s)
	if err != nil || len(published)+len(rules) == 0 {
		return nil, err
	}
	claims, err := store.List[*resourcev1.ResourceClaim](s, deviceclaims.Claims, "")
	if err != nil {
		return nil, err
	}
	var victims []victim
	pods := podCache{snap: s, known: map[api.Key]*corev1.Pod{}}
	for _, claim := range claims {
		for _, v := range evictions(claim, published, rules, now) {
			for _, pod := range pods.using(claim) {
				v.pod = pod
				victims = append(victims, v)
			}
		}
	}
	return victims, nil
}

// publishedTaints returns the NoExecute taints that drivers have published.
func publishedTaints(s *store.Snapshot) (map[deviceclaims.Device][]source, error) {
	all, err := store.List[*resourcev1.ResourceSlice](s, deviceclaims.Slices, "")
	taints := map[deviceclaims.Device][]source{}
	for _, slice := range deviceclaims.Current(all) {
		for i := range slice.Spec.Devices {
			d := &slice.Spec.Devices[i]
			id := deviceclaims.Device{Driver: slice.Spec.Driver, Pool: slice.Spec.Pool.Name, Name: d.Name}
			for _, t := range d.Taints {
				if t.Effect == resourcev1.DeviceTaintEffectNoExecute {
					taints[id] = append(taints[id], source{taint: t, node: ptr.Deref(slice.Spec.NodeName, "")})
				}
			}
		}
	}
	return taints, err
}

// evictions returns a victim without a pod for each taint that evicts the pods of a claim.
func evictions(
	claim *resourcev1.ResourceClaim, published map[deviceclaims.Device][]source, rules []*resourcev1.DeviceTaintRule, now time.Time,
) []victim {
	if claim.Status.Allocation == nil {
		return nil
	}
	var out []victim
	for i := range claim.Status.Allocation.Devices.Results {
		result := &claim.Status.Allocation.Devices.Results[i]
		device := deviceclaims.DeviceOf(result)
		sources := slices.DeleteFunc(slices.Clone(published[device]), func(s source) bool {
			return s.node != "" && s.node != deviceclaims.NodeName(claim.Status.Allocation)
		})
		for _, rule := range rules {
			if deviceclaims.Selects(rule, device) {
				sources = append(sources, source{taint: rule.Spec.Taint, rule: rule})
			}
		}
		for _, s := range sources {
			taint := deviceclaims.NodeTaint(s.taint)
			taint.Effect = corev1.TaintEffectNoExecute
			if due, limited := workload.ToleratedUntil(deviceclaims.NodeTolerations(result.Tolerations), []corev1.Taint{taint},
				now); limited {
				out = append(out, victim{rule: s.rule, due: due, dryRun: s.taint.Effect != resourcev1.DeviceTaintEffectNoExecute})
			}
		}
	}
	return out
}

// podCache decodes each pod once.
type podCache struct {
	snap  *store.Snapshot
	known map[api.Key]*corev1.Pod
}

// using returns the pods for which a claim is reserved, except for those that have ended.
func (c podCache) using(claim *resourcev1.ResourceClaim) []*corev1.Pod {
	var pods []*corev1.Pod
	for _, consumer := range claim.Status.ReservedFor {
		key := api.Key{Resource: "pods", Namespace: claim.Namespace, Name: consumer.Name}
		if c.known[key] == nil {
			c.known[key], _ = c.snap.Lookup(key).(*corev1.Pod)
		}
		if pod := c.known[key]; pod != nil && pod.UID == consumer.UID && !podstate.Done(pod) {
			pods = append(pods, pod)
		}
	}
	return pods
}
