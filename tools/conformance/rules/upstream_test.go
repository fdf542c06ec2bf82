package rules

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizerfactory"
	apirequest "k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/apiserver/pkg/warning"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	registration "k8s.io/kube-aggregator/pkg/apis/apiregistration/install"
	"k8s.io/kube-aggregator/pkg/registry/apiservice"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
	_ "k8s.io/kubernetes/pkg/apis/admissionregistration/install"
	_ "k8s.io/kubernetes/pkg/apis/apps/install"
	_ "k8s.io/kubernetes/pkg/apis/autoscaling/install"
	_ "k8s.io/kubernetes/pkg/apis/batch/install"
	_ "k8s.io/kubernetes/pkg/apis/certificates/install"
	_ "k8s.io/kubernetes/pkg/apis/coordination/install"
	_ "k8s.io/kubernetes/pkg/apis/core/install"
	_ "k8s.io/kubernetes/pkg/apis/discovery/install"
	_ "k8s.io/kubernetes/pkg/apis/events/install"
	_ "k8s.io/kubernetes/pkg/apis/flowcontrol/install"
	_ "k8s.io/kubernetes/pkg/apis/networking/install"
	_ "k8s.io/kubernetes/pkg/apis/node/install"
	_ "k8s.io/kubernetes/pkg/apis/policy/install"
	_ "k8s.io/kubernetes/pkg/apis/rbac/install"
	_ "k8s.io/kubernetes/pkg/apis/resource/install"
	_ "k8s.io/kubernetes/pkg/apis/scheduling/install"
	_ "k8s.io/kubernetes/pkg/apis/storage/install"
	_ "k8s.io/kubernetes/pkg/apis/storagemigration/install"
	"k8s.io/kubernetes/pkg/capabilities"
	"k8s.io/kubernetes/pkg/registry/admissionregistration/mutatingadmissionpolicy"
	"k8s.io/kubernetes/pkg/registry/admissionregistration/mutatingadmissionpolicybinding"
	"k8s.io/kubernetes/pkg/registry/admissionregistration/mutatingwebhookconfiguration"
	"k8s.io/kubernetes/pkg/registry/admissionregistration/validatingadmissionpolicy"
	"k8s.io/kubernetes/pkg/registry/admissionregistration/validatingadmissionpolicybinding"
	"k8s.io/kubernetes/pkg/registry/admissionregistration/validatingwebhookconfiguration"
	"k8s.io/kubernetes/pkg/registry/apps/controllerrevision"
	"k8s.io/kubernetes/pkg/registry/apps/daemonset"
	"k8s.io/kubernetes/pkg/registry/apps/deployment"
	"k8s.io/kubernetes/pkg/registry/apps/replicaset"
	"k8s.io/kubernetes/pkg/registry/apps/statefulset"
	"k8s.io/kubernetes/pkg/registry/autoscaling/horizontalpodautoscaler"
	"k8s.io/kubernetes/pkg/registry/batch/cronjob"
	"k8s.io/kubernetes/pkg/registry/batch/job"
	"k8s.io/kubernetes/pkg/registry/certificates/certificates"
	"k8s.io/kubernetes/pkg/registry/certificates/clustertrustbundle"
	"k8s.io/kubernetes/pkg/registry/certificates/podcertificaterequest"
	"k8s.io/kubernetes/pkg/registry/coordination/lease"
	"k8s.io/kubernetes/pkg/registry/core/configmap"
	"k8s.io/kubernetes/pkg/registry/core/endpoint"
	"k8s.io/kubernetes/pkg/registry/core/event"
	"k8s.io/kubernetes/pkg/registry/core/limitrange"
	"k8s.io/kubernetes/pkg/registry/core/namespace"
	"k8s.io/kubernetes/pkg/registry/core/node"
	"k8s.io/kubernetes/pkg/registry/core/persistentvolume"
	"k8s.io/kubernetes/pkg/registry/core/persistentvolumeclaim"
	"k8s.io/kubernetes/pkg/registry/core/pod"
	"k8s.io/kubernetes/pkg/registry/core/podtemplate"
	"k8s.io/kubernetes/pkg/registry/core/replicationcontroller"
	"k8s.io/kubernetes/pkg/registry/core/resourcequota"
	"k8s.io/kubernetes/pkg/registry/core/secret"
	"k8s.io/kubernetes/pkg/registry/core/service"
	"k8s.io/kubernetes/pkg/registry/core/serviceaccount"
	"k8s.io/kubernetes/pkg/registry/discovery/endpointslice"
	"k8s.io/kubernetes/pkg/registry/flowcontrol/flowschema"
	"k8s.io/kubernetes/pkg/registry/flowcontrol/prioritylevelconfiguration"
	"k8s.io/kubernetes/pkg/registry/networking/ingress"
	"k8s.io/kubernetes/pkg/registry/networking/ingressclass"
	"k8s.io/kubernetes/pkg/registry/networking/ipaddress"
	"k8s.io/kubernetes/pkg/registry/networking/networkpolicy"
	"k8s.io/kubernetes/pkg/registry/networking/servicecidr"
	"k8s.io/kubernetes/pkg/registry/node/runtimeclass"
	"k8s.io/kubernetes/pkg/registry/policy/poddisruptionbudget"
	"k8s.io/kubernetes/pkg/registry/rbac/clusterrole"
	"k8s.io/kubernetes/pkg/registry/rbac/clusterrolebinding"
	"k8s.io/kubernetes/pkg/registry/rbac/role"
	"k8s.io/kubernetes/pkg/registry/rbac/rolebinding"
	"k8s.io/kubernetes/pkg/registry/resource/deviceclass"
	"k8s.io/kubernetes/pkg/registry/resource/devicetaintrule"
	"k8s.io/kubernetes/pkg/registry/resource/resourceclaim"
	"k8s.io/kubernetes/pkg/registry/resource/resourceclaimtemplate"
	"k8s.io/kubernetes/pkg/registry/resource/resourceslice"
	"k8s.io/kubernetes/pkg/registry/scheduling/priorityclass"
	"k8s.io/kubernetes/pkg/registry/storage/csidriver"
	"k8s.io/kubernetes/pkg/registry/storage/csinode"
	"k8s.io/kubernetes/pkg/registry/storage/csistoragecapacity"
	"k8s.io/kubernetes/pkg/registry/storage/storageclass"
	"k8s.io/kubernetes/pkg/registry/storage/volumeattachment"
	"k8s.io/kubernetes/pkg/registry/storage/volumeattributesclass"
	"k8s.io/kubernetes/pkg/registry/storagemigration/storagemigration"
	"k8s.io/utils/clock"
)

// strategies holds Kubernetes' rules for a kind by subresource. The entry "" also creates.
type strategies map[string]rest.RESTUpdateStrategy

// upstreamStrategies returns the strategies by the name of the kind. It must be called only once.
func upstreamStrategies() map[string]strategies {
	registration.Install(legacyscheme.Scheme)
	capabilities.Initialize(capabilities.Capabilities{AllowPrivileged: true})
	anyone := authorizerfactory.NewAlwaysAllowAuthorizer()
	claim, policy := resourceclaim.NewStrategy(adminNamespaces{}, anyone), validatingadmissionpolicy.NewStrategy(nil, nil)
	request := podcertificaterequest.NewStrategy()
	return map[string]strategies{
		"ConfigMap":        {"": configmap.Strategy},
		"Endpoints":        {"": endpoint.Strategy},
		"Event":            {"": event.Strategy},
		"LimitRange":       {"": limitrange.Strategy},
		"Namespace":        {"": namespace.Strategy, "status": namespace.StatusStrategy, "finalize": namespace.FinalizeStrategy},
		"Node":             {"": node.Strategy, "status": node.StatusStrategy},
		"PersistentVolume": {"": persistentvolume.Strategy, "status": persistentvolume.StatusStrategy},
		"PersistentVolumeClaim": {"": persistentvolumeclaim.Strategy,
			"status": persistentvolumeclaim.StatusStrategy},
		"Pod": {"": pod.Strategy, "status": pod.StatusStrategy, "resize": pod.ResizeStrategy,
			"ephemeralcontainers": pod.EphemeralContainersStrategy},
		"PodTemplate": {"": podtemplate.Strategy},
		"ReplicationController": {"": replicationcontroller.Strategy,
			"status": replicationcontroller.StatusStrategy},
		"ResourceQuota":      {"": resourcequota.Strategy, "status": resourcequota.StatusStrategy},
		"Secret":             {"": secret.Strategy},
		"Service":            {"": service.Strategy, "status": service.StatusStrategy},
		"ServiceAccount":     {"": serviceaccount.Strategy},
		"ControllerRevision": {"": controllerrevision.Strategy},
		"DaemonSet":          {"": daemonset.Strategy, "status": daemonset.StatusStrategy},
		"Deployment":         {"": deployment.Strategy, "status": deployment.StatusStrategy},
		"ReplicaSet":         {"": replicaset.Strategy, "status": replicaset.StatusStrategy},
		"StatefulSet":        {"": statefulset.Strategy, "status": statefulset.StatusStrategy},
		"CronJob":            {"": cronjob.Strategy, "status": cronjob.StatusStrategy},
		"Job":                {"": job.Strategy, "status": job.StatusStrategy},
		"HorizontalPodAutoscaler": {"": horizontalpodautoscaler.Strategy,
			"status": horizontalpodautoscaler.StatusStrategy},
		"PodDisruptionBudget": {"": poddisruptionbudget.Strategy,
			"status": poddisruptionbudget.StatusStrategy},
		"Lease":         {"": lease.Strategy},
		"EndpointSlice": {"": endpointslice.Strategy},
		"CertificateSigningRequest": {"": certificates.Strategy,
			"status":   certificates.StatusStrategy,
			"approval": certificates.ApprovalStrategy},
		"ClusterTrustBundle":             {"": clustertrustbundle.Strategy},
		"Ingress":                        {"": ingress.Strategy, "status": ingress.StatusStrategy},
		"IngressClass":                   {"": ingressclass.Strategy},
		"IPAddress":                      {"": ipaddress.Strategy},
		"NetworkPolicy":                  {"": networkpolicy.Strategy},
		"ServiceCIDR":                    {"": servicecidr.Strategy, "status": servicecidr.StatusStrategy},
		"RuntimeClass":                   {"": runtimeclass.Strategy},
		"ClusterRole":                    {"": clusterrole.Strategy},
		"ClusterRoleBinding":             {"": clusterrolebinding.Strategy},
		"Role":                           {"": role.Strategy},
		"RoleBinding":                    {"": rolebinding.Strategy},
		"PriorityClass":                  {"": priorityclass.Strategy},
		"CSIDriver":                      {"": csidriver.Strategy},
		"CSINode":                        {"": csinode.Strategy},
		"CSIStorageCapacity":             {"": csistoragecapacity.Strategy},
		"StorageClass":                   {"": storageclass.Strategy},
		"VolumeAttachment":               {"": volumeattachment.Strategy, "status": volumeattachment.StatusStrategy},
		"VolumeAttributesClass":          {"": volumeattributesclass.Strategy},
		"MutatingWebhookConfiguration":   {"": mutatingwebhookconfiguration.Strategy},
		"ValidatingWebhookConfiguration": {"": validatingwebhookconfiguration.Strategy},
		"FlowSchema":                     {"": flowschema.Strategy, "status": flowschema.StatusStrategy},
		"PriorityLevelConfiguration": {"": prioritylevelconfiguration.Strategy,
			"status": prioritylevelconfiguration.StatusStrategy},
		"DeviceClass":     {"": deviceclass.Strategy},
		"DeviceTaintRule": {"": devicetaintrule.Strategy, "status": devicetaintrule.StatusStrategy},
		"ResourceSlice":   {"": resourceslice.Strategy},
		"StorageVersionMigration": {"": storagemigration.Strategy,
			"status": storagemigration.StatusStrategy},

		"APIService": {"": apiservice.NewStrategy(legacyscheme.Scheme),
			"status": apiservice.NewStatusStrategy(legacyscheme.Scheme)},
		"PodCertificateRequest": {"": request,
			"status": podcertificaterequest.NewStatusStrategy(request, anyone, clock.RealClock{})},
		"ResourceClaim":                    {"": claim, "status": resourceclaim.NewStatusStrategy(claim)},
		"ResourceClaimTemplate":            {"": resourceclaimtemplate.NewStrategy(adminNamespaces{})},
		"MutatingAdmissionPolicy":          {"": mutatingadmissionpolicy.NewStrategy(nil, nil)},
		"MutatingAdmissionPolicyBinding":   {"": mutatingadmissionpolicybinding.NewStrategy(nil, nil, noResolver{})},
		"ValidatingAdmissionPolicy":        {"": policy, "status": validatingadmissionpolicy.NewStatusStrategy(policy)},
		"ValidatingAdmissionPolicyBinding": {"": validatingadmissionpolicybinding.NewStrategy(nil, nil, noResolver{})},
	}
}

// noResolver is never asked, because the strategies of bindings have no authorizer. They only require that it exists.
type noResolver struct{}

func (noResolver) Resolve(schema.GroupVersionKind) (schema.GroupVersionResource, error) {
	return schema.GroupVersionResource{}, errors.ErrUnsupported
}

// adminNamespaces allows administrative access to devices in every namespace.
type adminNamespaces struct {
	corev1client.NamespaceInterface
}

func (adminNamespaces) Get(context.Context, string, metav1.GetOptions) (*corev1.Namespace, error) {
	return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{resourcev1.DRAAdminNamespaceLabelKey: "true"}}}, nil
}

// AddWarning implements warning.Recorder.
func (v *verdict) AddWarning(_, text string) { v.Warnings = append(v.Warnings, text) }

// upstream takes the steps of Kubernetes' API server for a write, without admission. It also returns the object that would
// be stored. An error means that Kubernetes fails on the write, with a panic or in a conversion.
func (s strategies) upstream(ctx context.Context, w write) (v verdict, stored object, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	ctx = apirequest.WithRequestInfo(warning.WithWarningRecorder(ctx, &v), &apirequest.RequestInfo{
		IsResourceRequest: true, APIGroup: w.Kind.Group, APIVersion: w.Kind.Version, Subresource: w.Subresource,
		Namespace: w.Object.GetNamespace(), Name: w.Object.GetName(), Verb: "update",
	})
	ctx = apirequest.WithUser(apirequest.WithNamespace(ctx, w.Object.GetNamespace()), &user.DefaultInfo{})
	if s, ok := w.Object.(*corev1.Service); ok && w.Subresource == "" {
		old, _ := w.Old.(*corev1.Service)
		w.Object = withAllocations(s, old)
	}
	obj, err := internal(w.Object)
	if err != nil {
		return v, nil, err
	}
	if w.Old == nil {
		err = rest.BeforeCreate(s[""].(rest.RESTCreateStrategy), ctx, obj)
	} else {
		var old runtime.Object
		if old, err = internal(w.Old); err != nil {
			return v, nil, err
		}
		err = rest.BeforeUpdate(s[w.Subresource], ctx, obj, old)
	}
	if status := (*apierrors.StatusError)(nil); errors.As(err, &status) && apierrors.IsInvalid(err) {
		for _, c := range status.ErrStatus.Details.Causes {
			v.Errors = append(v.Errors, problem{c.Field, c.Message})
		}
		return v, nil, nil
	} else if err != nil {
		return v, nil, err
	}
	out, err := legacyscheme.Scheme.ConvertToVersion(obj, w.Kind.GroupVersion())
	if err != nil {
		return v, nil, err
	}
	stored = reencoded(out.(object))
	legacyscheme.Scheme.Default(stored) // as on every read
	if s, ok := stored.(*corev1.Service); ok && s.Spec.Type == corev1.ServiceTypeExternalName {
		s.Spec.InternalTrafficPolicy = nil // the storage of Services hides it
	}
	v.Object = generic(stored)
	return v, stored, nil
}

// internal returns a defaulted copy of an object in Kubernetes' internal version.
func internal(obj object) (runtime.Object, error) {
	out := obj.DeepCopyObject()
	legacyscheme.Scheme.Default(out)
	return legacyscheme.Scheme.ConvertToVersion(out, runtime.InternalGroupVersioner)
}

// withAllocations returns a copy of a Service with the allocated values of old that it omits, and with its clusterIP in
// clusterIPs. Kubernetes does this in the storage of Services, which needs etcd, before the strategy runs. old may be nil.
func withAllocations(s, old *corev1.Service) *corev1.Service {
	s = s.DeepCopy()
	legacyscheme.Scheme.Default(s)
	is := &s.Spec
	if old == nil {
		if is.ClusterIP != "" && len(is.ClusterIPs) == 0 {
			is.ClusterIPs = []string{is.ClusterIP}
		}
		return s
	}
	was := old.Spec.DeepCopy()
	both := func(types ...corev1.ServiceType) bool {
		return slices.Contains(types, is.Type) && slices.Contains(types, was.Type)
	}
	if is.Type != corev1.ServiceTypeExternalName && was.Type != corev1.ServiceTypeExternalName {
		is.ClusterIP, is.IPFamilyPolicy = cmp.Or(is.ClusterIP, was.ClusterIP), cmp.Or(is.IPFamilyPolicy, was.IPFamilyPolicy)
		if len(is.ClusterIPs) == 0 {
			is.ClusterIPs = was.ClusterIPs
		}
		if len(is.IPFamilies) == 0 {
			is.IPFamilies = was.IPFamilies
		}
		if p := is.IPFamilyPolicy; p != nil && *p == corev1.IPFamilyPolicySingleStack {
			if slices.Equal(is.ClusterIPs, was.ClusterIPs) {
				is.ClusterIPs = is.ClusterIPs[:min(len(is.ClusterIPs), 1)]
			}
			if slices.Equal(is.IPFamilies, was.IPFamilies) {
				is.IPFamilies = is.IPFamilies[:min(len(is.IPFamilies), 1)]
			}
		}
	}
	if is.ClusterIP != was.ClusterIP && slices.Equal(is.ClusterIPs, was.ClusterIPs) {
		is.ClusterIPs = slices.DeleteFunc([]string{is.ClusterIP}, func(ip string) bool { return ip == "" })
	} else if is.ClusterIP == was.ClusterIP && len(is.ClusterIPs) == 0 {
		is.ClusterIPs = was.ClusterIPs
	}
	for _, former := range was.Ports {
		i := slices.IndexFunc(is.Ports, func(p corev1.ServicePort) bool { return p.Name == former.Name && p.NodePort == 0 })
		if i >= 0 && both(corev1.ServiceTypeNodePort, corev1.ServiceTypeLoadBalancer) &&
			!slices.ContainsFunc(is.Ports, func(p corev1.ServicePort) bool { return p.NodePort == former.NodePort }) {
			is.Ports[i].NodePort = former.NodePort
		}
	}
	if both(corev1.ServiceTypeLoadBalancer) && is.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
		is.HealthCheckNodePort = cmp.Or(is.HealthCheckNodePort, was.HealthCheckNodePort)
	}
	return s
}
