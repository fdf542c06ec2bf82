package kinds_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/api/kinds"
)

// acting maps each kind that has an effect to the package, below internal, that
// implements it, unless that is controllers/<kind>. PodTemplates and
// ControllerRevisions only hold data for other programs, as in Kubernetes.
var acting = map[string]string{
	"Binding": "apiserver", "ConfigMap": "node/podworker", "Event": "api/events",
	"Node": "scheduler", "Pod": "node/podworker", "PodTemplate": "api/kinds/core", "Secret": "node/podworker",
	"Service": "network/svcproxy", "ControllerRevision": "api/kinds/apps",
	"Lease": "api/kinds/coordination", "EndpointSlice": "node/netview",
	"CertificateSigningRequest": "controllers/csr", "RuntimeClass": "node/podworker",
	"ClusterRole": "apiserver/authz", "ClusterRoleBinding": "apiserver/authz", "Role": "apiserver/authz",
	"RoleBinding": "apiserver/authz", "PriorityClass": "apiserver/admission",
	"LimitRange": "apiserver/admission", "PodDisruptionBudget": "controllers/disruption", "HorizontalPodAutoscaler": "controllers/hpa",
	"APIService":               "aggregation",
	"IPAddress":                "alloc",
	"NetworkPolicy":            "netpolicy",
	"CustomResourceDefinition": "controllers/crd", "PersistentVolume": "controllers/volume", "PersistentVolumeClaim": "controllers/volume",
	"StorageClass": "controllers/volume", "ResourceQuota": "controllers/quota",
	"ValidatingWebhookConfiguration": "apiserver/admission/dynamic", "MutatingWebhookConfiguration": "apiserver/admission/dynamic",
	"ValidatingAdmissionPolicy": "apiserver/admission/dynamic", "ValidatingAdmissionPolicyBinding": "apiserver/admission/dynamic",
	"MutatingAdmissionPolicy": "apiserver/admission/dynamic", "MutatingAdmissionPolicyBinding": "apiserver/admission/dynamic",
	"CSIDriver": "volumes/csi", "CSINode": "volumes/csi", "VolumeAttachment": "controllers/attachdetach",
	"CSIStorageCapacity": "scheduler", "VolumeAttributesClass": "volumes/csi",
}

// TestEveryKindActsOrWarns checks that every kind that can be created either has
// an effect, or returns a warning that it has no effect yet.
func TestEveryKindActsOrWarns(t *testing.T) {
	for _, k := range kinds.Table().Stored() {
		if k.Computed || !slices.Contains(k.Verbs, "create") {
			continue
		}
		by, acts := acting[k.Kind]
		if !acts {
			by = filepath.Join("controllers", strings.ToLower(k.Kind))
			_, err := os.Stat(filepath.Join("..", "..", by))
			acts = err == nil
		}
		if acts == (k.Unused != "") {
			t.Errorf("%s: %s exists: %v; the warning is %q: want one of the two", k.Kind, by, acts, k.Unused)
		}
		if _, err := os.Stat(filepath.Join("..", "..", by)); err != nil && acts {
			t.Errorf("%s: %v", k.Kind, err)
		}
		if obj := k.New(); k.Unused != "" && !slices.Contains(k.Warnings(obj, nil), k.Unused) {
			t.Errorf("%s does not warn", k.Kind)
		}
	}
}
