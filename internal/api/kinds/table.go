// Package kinds provides the table of all kinds that Wherry serves.
package kinds

import (
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/basickinds"
	"github.com/wherry-project/wherry/internal/api/kinds/admissionregistration"
	"github.com/wherry-project/wherry/internal/api/kinds/apiextensions"
	"github.com/wherry-project/wherry/internal/api/kinds/apiregistration"
	"github.com/wherry-project/wherry/internal/api/kinds/flowcontrol"
	"github.com/wherry-project/wherry/internal/api/kinds/resource"
	"github.com/wherry-project/wherry/internal/api/kinds/storagemigration"
)

// Table returns all served kinds. Discovery lists them in this order.
func Table() *api.Kinds {
	return api.NewKinds(append(basickinds.All(),
		admissionregistration.MutatingAdmissionPolicy(),
		admissionregistration.MutatingAdmissionPolicyBinding(),
		admissionregistration.MutatingAdmissionPolicyBeta(),
		admissionregistration.MutatingAdmissionPolicyBindingBeta(),
		admissionregistration.MutatingWebhookConfiguration(),
		admissionregistration.ValidatingAdmissionPolicy(),
		admissionregistration.ValidatingAdmissionPolicyBinding(),
		admissionregistration.ValidatingWebhookConfiguration(),
		apiextensions.CustomResourceDefinition(),
		apiregistration.APIService(),
		flowcontrol.FlowSchema(),
		flowcontrol.PriorityLevelConfiguration(),
		resource.DeviceClass(),
		resource.DeviceTaintRule(),
		resource.ResourceClaim(),
		resource.ResourceClaimTemplate(),
		resource.ResourceSlice(),
		storagemigration.StorageVersionMigration(),
	)...)
}
