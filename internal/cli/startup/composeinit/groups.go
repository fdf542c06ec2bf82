package composeinit

import (
	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	admissionregistrationv1alpha1 "k8s.io/api/admissionregistration/v1alpha1"
	admissionregistrationv1beta1 "k8s.io/api/admissionregistration/v1beta1"
	apiserverinternalv1alpha1 "k8s.io/api/apiserverinternal/v1alpha1"
	appsv1beta1 "k8s.io/api/apps/v1beta1"
	appsv1beta2 "k8s.io/api/apps/v1beta2"
	authenticationv1 "k8s.io/api/authentication/v1"
	authenticationv1alpha1 "k8s.io/api/authentication/v1alpha1"
	authenticationv1beta1 "k8s.io/api/authentication/v1beta1"
	authorizationv1 "k8s.io/api/authorization/v1"
	authorizationv1beta1 "k8s.io/api/authorization/v1beta1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1beta1 "k8s.io/api/batch/v1beta1"
	certificatesv1 "k8s.io/api/certificates/v1"
	certificatesv1alpha1 "k8s.io/api/certificates/v1alpha1"
	certificatesv1beta1 "k8s.io/api/certificates/v1beta1"
	coordinationv1 "k8s.io/api/coordination/v1"
	coordinationv1alpha2 "k8s.io/api/coordination/v1alpha2"
	coordinationv1beta1 "k8s.io/api/coordination/v1beta1"
	discoveryv1 "k8s.io/api/discovery/v1"
	discoveryv1beta1 "k8s.io/api/discovery/v1beta1"
	eventsv1 "k8s.io/api/events/v1"
	eventsv1beta1 "k8s.io/api/events/v1beta1"
	extensionsv1beta1 "k8s.io/api/extensions/v1beta1"
	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	flowcontrolv1beta1 "k8s.io/api/flowcontrol/v1beta1"
	flowcontrolv1beta2 "k8s.io/api/flowcontrol/v1beta2"
	flowcontrolv1beta3 "k8s.io/api/flowcontrol/v1beta3"
	lifecyclev1alpha1 "k8s.io/api/lifecycle/v1alpha1"
	networkingv1beta1 "k8s.io/api/networking/v1beta1"
	nodev1 "k8s.io/api/node/v1"
	nodev1alpha1 "k8s.io/api/node/v1alpha1"
	nodev1beta1 "k8s.io/api/node/v1beta1"
	policyv1 "k8s.io/api/policy/v1"
	policyv1beta1 "k8s.io/api/policy/v1beta1"
	rbacv1 "k8s.io/api/rbac/v1"
	rbacv1alpha1 "k8s.io/api/rbac/v1alpha1"
	rbacv1beta1 "k8s.io/api/rbac/v1beta1"
	resourcev1 "k8s.io/api/resource/v1"
	resourcev1alpha3 "k8s.io/api/resource/v1alpha3"
	resourcev1beta1 "k8s.io/api/resource/v1beta1"
	resourcev1beta2 "k8s.io/api/resource/v1beta2"
	schedulingv1 "k8s.io/api/scheduling/v1"
	schedulingv1alpha3 "k8s.io/api/scheduling/v1alpha3"
	schedulingv1beta1 "k8s.io/api/scheduling/v1beta1"
	storagev1 "k8s.io/api/storage/v1"
	storagev1alpha1 "k8s.io/api/storage/v1alpha1"
	storagev1beta1 "k8s.io/api/storage/v1beta1"
	storagemigrationv1 "k8s.io/api/storagemigration/v1"
	storagemigrationv1beta1 "k8s.io/api/storagemigration/v1beta1"
	"k8s.io/apimachinery/pkg/runtime"
)

// dropUnusedGroups keeps client-go and kubectl from registering any API version but core/v1, apps/v1, batch/v1 and networking/v1.
// To use another typed client below `wherry compose`, take its version out of this list.
func dropUnusedGroups() {
	for _, unused := range []*runtime.SchemeBuilder{
		&admissionregistrationv1.SchemeBuilder, &admissionregistrationv1alpha1.SchemeBuilder,
		&admissionregistrationv1beta1.SchemeBuilder, &apiserverinternalv1alpha1.SchemeBuilder, &appsv1beta1.SchemeBuilder,
		&appsv1beta2.SchemeBuilder, &authenticationv1.SchemeBuilder, &authenticationv1alpha1.SchemeBuilder,
		&authenticationv1beta1.SchemeBuilder, &authorizationv1.SchemeBuilder, &authorizationv1beta1.SchemeBuilder,
		&autoscalingv1.SchemeBuilder, &autoscalingv2.SchemeBuilder, &batchv1beta1.SchemeBuilder, &certificatesv1.SchemeBuilder,
		&certificatesv1alpha1.SchemeBuilder, &certificatesv1beta1.SchemeBuilder, &coordinationv1.SchemeBuilder,
		&coordinationv1alpha2.SchemeBuilder, &coordinationv1beta1.SchemeBuilder, &discoveryv1.SchemeBuilder,
		&discoveryv1beta1.SchemeBuilder, &eventsv1.SchemeBuilder, &eventsv1beta1.SchemeBuilder, &extensionsv1beta1.SchemeBuilder,
		&flowcontrolv1.SchemeBuilder, &flowcontrolv1beta1.SchemeBuilder, &flowcontrolv1beta2.SchemeBuilder,
		&flowcontrolv1beta3.SchemeBuilder, &lifecyclev1alpha1.SchemeBuilder, &networkingv1beta1.SchemeBuilder, &nodev1.SchemeBuilder,
		&nodev1alpha1.SchemeBuilder, &nodev1beta1.SchemeBuilder, &policyv1.SchemeBuilder, &policyv1beta1.SchemeBuilder,
		&rbacv1.SchemeBuilder, &rbacv1alpha1.SchemeBuilder, &rbacv1beta1.SchemeBuilder, &resourcev1.SchemeBuilder,
		&resourcev1alpha3.SchemeBuilder, &resourcev1beta1.SchemeBuilder, &resourcev1beta2.SchemeBuilder, &schedulingv1.SchemeBuilder,
		&schedulingv1alpha3.SchemeBuilder, &schedulingv1beta1.SchemeBuilder, &storagev1.SchemeBuilder,
		&storagev1alpha1.SchemeBuilder, &storagev1beta1.SchemeBuilder, &storagemigrationv1.SchemeBuilder,
		&storagemigrationv1beta1.SchemeBuilder,
	} {
		*unused = nil
	}
}
