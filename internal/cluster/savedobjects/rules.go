package savedobjects

import (
	"fmt"
	"slices"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// createdFirst has the kinds that pods and operators need, in order. An operator that came before them would
// generate new passwords. Quotas come after the data and their configuration, so that they refuse neither, but before any user's
// rights and any pod.
var createdFirst = []string{
	"Namespace", "LimitRange", "NetworkPolicy.networking.k8s.io", "ServiceAccount", "Secret", "ConfigMap", "PersistentVolumeClaim",
	"Service", "ResourceQuota", "Role.rbac.authorization.k8s.io", "RoleBinding.rbac.authorization.k8s.io",
}

// rank returns the position of a KIND.GROUP in the order of creation.
func rank(kind string) int {
	if i := slices.Index(createdFirst, kind); i >= 0 {
		return i
	}
	return len(createdFirst)
}

// requestKinds has the custom resources that ask for one action. Restored without its status, each would order a certificate,
// make a backup or take a snapshot again.
var requestKinds = []string{
	"CertificateRequest.cert-manager.io", "Order.acme.cert-manager.io", "Challenge.acme.cert-manager.io", "Backup.postgresql.cnpg.io",
	claims.SnapshotKind + "." + claims.SnapshotGroup,
}

// solverLabel marks the objects by which cert-manager answers one challenge.
const solverLabel = "acme.cert-manager.io/http01-solver"

// derived reports whether an object is not to be restored, because it has ended or a controller creates it.
func derived(o *unstructured.Unstructured) bool {
	owner := metav1.GetControllerOf(o)
	phase, _, _ := unstructured.NestedString(o.Object, "status", "phase")
	active, _, _ := unstructured.NestedInt64(o.Object, "status", "active")
	suspended, _, _ := unstructured.NestedBool(o.Object, "spec", "suspend")
	kind := o.GroupVersionKind().GroupKind().String()
	isSolver := owner != nil && o.GetLabels()[solverLabel] != ""
	if slices.Contains(requestKinds, kind) || isSolver {
		return true
	}
	switch kind {
	case "Event", "Lease.coordination.k8s.io", "PodCertificateRequest.certificates.k8s.io":
		return true
	case "Endpoints":
		return o.GetLabels()["endpoints.kubernetes.io/managed-by"] != ""
	case "Pod", "ReplicaSet.apps", "ControllerRevision.apps", "EndpointSlice.discovery.k8s.io":
		return owner != nil || phase == "Succeeded" || phase == "Failed"
	case "Job.batch":
		ended := active == 0 && !suspended
		return owner != nil || ended
	case "PersistentVolumeClaim", "ResourceClaim.resource.k8s.io":
		return owner != nil && owner.Kind == "Pod"
	case "NetworkPolicy.networking.k8s.io":
		if o.GetLabels()[projects.IngressPolicyLabel] != "" {
			return true
		}
	case "Service":
		// The cluster deletes a Gateway's Service that comes before its Gateway, and must choose the pod ports itself.
		madeByCluster := owner != nil || o.GetNamespace() == routing.Namespace
		if o.GetAnnotations()[routing.GatewayAnnotation] != "" && madeByCluster {
			return true
		}
	}
	return o.GetDeletionTimestamp() != nil
}

// unbind removes what ties an object to its former life.
func unbind(o *unstructured.Unstructured) {
	remove := func(path ...string) { unstructured.RemoveNestedField(o.Object, path...) }
	remove("status")
	remove("metadata", "annotations", stoppedForPoint)
	for _, field := range []string{"uid", "resourceVersion", "ownerReferences", "deletionTimestamp"} {
		remove("metadata", field)
	}
	if owners := o.GetManagedFields(); len(owners) > 0 {
		ofStatus := func(e metav1.ManagedFieldsEntry) bool { return e.Subresource == "status" }
		o.SetManagedFields(slices.DeleteFunc(owners, ofStatus))
	}
	switch o.GroupVersionKind().GroupKind().String() {
	case "Pod":
		remove("spec", "nodeName")
		remove("spec", "priority")
		remove("spec", "ephemeralContainers")
	case "PersistentVolumeClaim":
		remove("spec", "volumeName")
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Annotations: o.GetAnnotations()}}
		o.SetAnnotations(claims.OwnAnnotations(claim))
	case "Secret":
		if o.Object["type"] == string(corev1.SecretTypeServiceAccountToken) {
			remove("data")
			remove("metadata", "annotations", corev1.ServiceAccountUIDKey)
		}
	case "Job.batch":
		if manual, _, _ := unstructured.NestedBool(o.Object, "spec", "manualSelector"); !manual {
			remove("spec", "selector")
			remove("spec", "template", "metadata", "labels", "controller-uid")
			remove("spec", "template", "metadata", "labels", batchv1.ControllerUidLabel)
		}
	}
}

// missingFields returns the fields of want that has lacks.
func missingFields(want, has map[string]any) map[string]any {
	missing := map[string]any{}
	for key, value := range want {
		wanted, isMap := value.(map[string]any)
		present, bothMaps := has[key].(map[string]any)
		switch {
		case has[key] == nil:
			missing[key] = value
		case isMap && bothMaps:
			if nested := missingFields(wanted, present); len(nested) > 0 {
				missing[key] = nested
			}
		}
	}
	return missing
}

// release removes an address or a node port from a Service, so that the cluster assigns another. It returns the name of the field
// that it has removed, or "".
func release(service *corev1.Service, field string) string {
	spec := &service.Spec
	if strings.HasPrefix(field, "spec.clusterIP") && spec.ClusterIP != corev1.ClusterIPNone && spec.ClusterIP != "" {
		spec.ClusterIP = ""
		spec.ClusterIPs = nil
		return "spec.clusterIP"
	}
	if field == "spec.healthCheckNodePort" && spec.HealthCheckNodePort != 0 {
		spec.HealthCheckNodePort = 0
		return field
	}
	for i := range spec.Ports {
		if field == fmt.Sprintf("spec.ports[%d].nodePort", i) && spec.Ports[i].NodePort != 0 {
			spec.Ports[i].NodePort = 0
			return field
		}
	}
	return ""
}
