// Package basickinds lists the kinds of which applications consist. Unlike the full table in package kinds, they need no CEL, so the
// command line can link them.
package basickinds

import (
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds/apps"
	"github.com/wherry-project/wherry/internal/api/kinds/authentication"
	"github.com/wherry-project/wherry/internal/api/kinds/authorization"
	"github.com/wherry-project/wherry/internal/api/kinds/autoscaling"
	"github.com/wherry-project/wherry/internal/api/kinds/batch"
	"github.com/wherry-project/wherry/internal/api/kinds/certificates"
	"github.com/wherry-project/wherry/internal/api/kinds/coordination"
	"github.com/wherry-project/wherry/internal/api/kinds/core"
	"github.com/wherry-project/wherry/internal/api/kinds/discovery"
	"github.com/wherry-project/wherry/internal/api/kinds/events"
	"github.com/wherry-project/wherry/internal/api/kinds/metrics"
	"github.com/wherry-project/wherry/internal/api/kinds/networking"
	"github.com/wherry-project/wherry/internal/api/kinds/node"
	"github.com/wherry-project/wherry/internal/api/kinds/policy"
	"github.com/wherry-project/wherry/internal/api/kinds/rbac"
	"github.com/wherry-project/wherry/internal/api/kinds/scheduling"
	"github.com/wherry-project/wherry/internal/api/kinds/storage"
)

// All returns the kinds, in the order of discovery.
func All() []*api.Kind {
	return []*api.Kind{
		core.Binding(),
		core.ComponentStatus(),
		core.ConfigMap(),
		core.Endpoints(),
		core.Event(),
		core.LimitRange(),
		core.Namespace(),
		core.Node(),
		core.PersistentVolumeClaim(),
		core.PersistentVolume(),
		core.Pod(),
		core.PodTemplate(),
		core.ReplicationController(),
		core.ResourceQuota(),
		core.Secret(),
		core.ServiceAccount(),
		core.Service(),
		apps.ControllerRevision(),
		apps.DaemonSet(),
		apps.Deployment(),
		apps.ReplicaSet(),
		apps.StatefulSet(),
		batch.CronJob(),
		batch.Job(),
		autoscaling.HorizontalPodAutoscaler(),
		autoscaling.HorizontalPodAutoscalerV1(),
		policy.PodDisruptionBudget(),
		coordination.Lease(),
		discovery.EndpointSlice(),
		events.Event(),
		authentication.SelfSubjectReview(),
		authentication.TokenReview(),
		authorization.LocalSubjectAccessReview(),
		authorization.SelfSubjectAccessReview(),
		authorization.SelfSubjectRulesReview(),
		authorization.SubjectAccessReview(),
		metrics.NodeMetrics(),
		metrics.PodMetrics(),
		metrics.NodeMetricsV1(),
		metrics.PodMetricsV1(),
		certificates.CertificateSigningRequest(),
		certificates.ClusterTrustBundle(),
		certificates.PodCertificateRequest(),
		networking.IngressClass(),
		networking.Ingress(),
		networking.IPAddress(),
		networking.NetworkPolicy(),
		networking.ServiceCIDR(),
		node.RuntimeClass(),
		rbac.ClusterRoleBinding(),
		rbac.ClusterRole(),
		rbac.RoleBinding(),
		rbac.Role(),
		scheduling.PriorityClass(),
		storage.CSIDriver(),
		storage.CSINode(),
		storage.CSIStorageCapacity(),
		storage.StorageClass(),
		storage.VolumeAttachment(),
		storage.VolumeAttributesClass(),
	}
}
