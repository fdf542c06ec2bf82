package replica

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Register adds the metrics of the replicated claims in a store. They are the same on all members.
func Register(r *prometheus.Registry, source store.Reader) {
	telemetry.Gauge("wherry_replicated_claim_in_sync", "namespace persistentvolumeclaim reason",
		"1 if both copies of a replicated claim are in sync, else 0. `reason` is the reason of its condition `Replicated`.",
	).Read(r, eachClaim(source, func(v *volume, emit telemetry.Emit) {
		if c := claims.ReplicatedConditionOf(v.claim); c != nil {
			emit(telemetry.Bool(c.Status == corev1.ConditionTrue), v.claim.Namespace, v.claim.Name, c.Reason)
		}
	}))
	telemetry.Gauge("wherry_replicated_claim_info", "namespace persistentvolumeclaim primary secondary",
		"Always 1; the labels name the nodes of a replicated claim.",
	).Read(r, eachClaim(source, func(v *volume, emit telemetry.Emit) {
		emit(1, v.claim.Namespace, v.claim.Name, v.Primary, v.Secondary)
	}))
	telemetry.Gauge("wherry_replicated_claim_resync_ratio", "namespace persistentvolumeclaim",
		"The part of a running resync that is done, from 0 to 1.",
	).Read(r, eachClaim(source, func(v *volume, emit telemetry.Emit) {
		if percent, running := v.resync(); running && !v.InSync {
			emit(float64(percent)/100, v.claim.Namespace, v.claim.Name)
		}
	}))
}

// eachClaim returns a reader that calls read for each replicated volume with a claim, in this member's copy of the store.
func eachClaim(source store.Reader, read func(*volume, telemetry.Emit)) func(telemetry.Emit) {
	return func(emit telemetry.Emit) {
		s, err := source.Snapshot(context.Background(), store.At{Level: store.Any})
		if err != nil {
			return
		}
		for record := range s.Scan(volumesResource, "", api.Key{}) {
			object, err := store.Decode[*corev1.PersistentVolume](s, record)
			if err != nil || !claims.Replicated(object) {
				continue
			}
			v := &volume{object: object, claim: claimOf(s, object)}
			v.Replication, _ = claims.ReplicationOf(object)
			if v.claim != nil {
				read(v, emit)
			}
		}
	}
}
