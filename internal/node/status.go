package node

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// statusReporter sends the node's status to the control plane.
type statusReporter struct {
	describer      *describer
	hugePages      *hugePageReserve
	self           func() *corev1.Node // the Node in the API, or nil
	send           func(status *corev1.NodeStatus, annotations map[string]string) error
	changed        wake.Signal
	devices        *devices.Manager
	devicesChanged func()
	log            *slog.Logger
}

// run reports the node's status when it has changed.
func (r *statusReporter) run(ctx context.Context) {
	t := time.NewTicker(statusEvery)
	defer t.Stop()
	last := "" // the summary of the last report
	for {
		st := r.describer.status()
		notes := r.describer.annotations()
		r.hugePages.setAside(st.Capacity)
		if sum := summary(st) + fmt.Sprint(notes); sum != last || outdated(r.self(), st) || lacksKey(r.self(), notes) {
			if err := r.send(st, notes); err != nil {
				r.log.Error("report node status failed", "err", err)
			} else {
				last = sum
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		case <-r.changed:
		case <-r.devices.Changed():
			r.devicesChanged()
		}
	}
}

// outdated reports whether the Node in the API has other conditions than st, or lacks an address. The
// control plane overwrites the conditions when it considers the node lost, may fail to store a report, and
// refuses an address while a load balancer has it. A report also makes the extended resources allocatable
// that an administrator has added.
func outdated(self *corev1.Node, st *corev1.NodeStatus) bool {
	if self == nil {
		return false
	}
	differs := func(want corev1.NodeCondition) bool {
		return !slices.ContainsFunc(self.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == want.Type && c.Status == want.Status
		})
	}
	missing := func(a corev1.NodeAddress) bool { return !slices.Contains(self.Status.Addresses, a) }
	return slices.ContainsFunc(st.Conditions, differs) ||
		extendedChanged(&self.Status, st.Capacity) ||
		!slices.Equal(self.Status.DeclaredFeatures, st.DeclaredFeatures) ||
		slices.ContainsFunc(st.Addresses, missing)
}

// lacksKey reports whether the Node in the API lacks the node's WireGuard key, without which no volume is mirrored.
func lacksKey(self *corev1.Node, annotations map[string]string) bool {
	key := annotations[claims.ReplicaKey]
	return self != nil && key != "" && self.Annotations[claims.ReplicaKey] != key
}

// extendedChanged reports whether the capacity of an extended resource differs from its allocatable amount.
// It ignores the resources in own, which the node reports itself.
func extendedChanged(stored *corev1.NodeStatus, own corev1.ResourceList) bool {
	for _, list := range []corev1.ResourceList{stored.Capacity, stored.Allocatable} {
		for name := range list {
			_, mine := own[name]
			if !mine && podspec.Extended(name) && !stored.Capacity[name].Equal(stored.Allocatable[name]) {
				return true
			}
		}
	}
	return false
}

// summary formats a status without its timestamps, for comparison.
func summary(st *corev1.NodeStatus) string {
	c := st.DeepCopy()
	for i := range c.Conditions {
		c.Conditions[i].LastHeartbeatTime = metav1.Time{}
		c.Conditions[i].LastTransitionTime = metav1.Time{}
	}
	return c.String()
}
