package ingress

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	dnsService = routing.Name + "-dns"
	// role is the name of ingressd's roles and bindings.
	role = "system:wherry:" + routing.Name
	// user is the ID of ingressd's user and group.
	user = 65532
)

var (
	classKey          = api.Key{Resource: view.Classes, Name: ingresses.Class}
	namespaceKey      = api.Key{Resource: "namespaces", Name: routing.Namespace}
	clusterRoleKey    = api.Key{Resource: "clusterroles." + rbacv1.GroupName, Name: role}
	clusterBindingKey = api.Key{Resource: "clusterrolebindings." + rbacv1.GroupName, Name: role}
	roleKey           = inNamespace("roles."+rbacv1.GroupName, role)
	bindingKey        = inNamespace("rolebindings."+rbacv1.GroupName, role)
	accountKey        = inNamespace("serviceaccounts", routing.Name)
	secretKey         = inNamespace("secrets", routing.KeySecret)
	daemonSetKey      = inNamespace("daemonsets.apps", routing.Name)
	serviceKey        = inNamespace("services", routing.Name)
	dnsServiceKey     = inNamespace("services", dnsService)
)

func inNamespace(resource, name string) api.Key {
	return api.Key{Resource: resource, Namespace: routing.Namespace, Name: name}
}

// removable returns the objects that exist only while an Ingress or a Gateway is served. The namespace stays, with the
// certificates and the CA.
func removable() []api.Key {
	return []api.Key{serviceKey, dnsServiceKey, daemonSetKey, secretKey, bindingKey, roleKey, clusterBindingKey, clusterRoleKey, accountKey}
}

func selector() map[string]string { return map[string]string{"app.kubernetes.io/name": routing.Name} }

func meta(key api.Key) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name, Labels: selector()}
}

func namespace() *corev1.Namespace {
	n := &corev1.Namespace{ObjectMeta: meta(namespaceKey)}
	n.Labels["pod-security.kubernetes.io/enforce"] = "restricted"
	return n
}

func clusterRole() *rbacv1.ClusterRole {
	return &rbacv1.ClusterRole{ObjectMeta: meta(clusterRoleKey), Rules: []rbacv1.PolicyRule{
		{Verbs: []string{"get"}, NonResourceURLs: []string{routing.FeedPath}},
		{Verbs: []string{"create"}, APIGroups: []string{""}, Resources: []string{"events"}},
	}}
}

func namespaceRole() *rbacv1.Role {
	return &rbacv1.Role{ObjectMeta: meta(roleKey), Rules: []rbacv1.PolicyRule{
		{Verbs: []string{"get", "list", "create", "update", "delete"}, APIGroups: []string{""}, Resources: []string{"secrets"}},
	}}
}

func ref(kind string) rbacv1.RoleRef {
	return rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: kind, Name: role}
}

func subjects() []rbacv1.Subject {
	return []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: routing.Namespace, Name: routing.Name}}
}

func port(name string, protocol corev1.Protocol, number int32) corev1.ServicePort {
	return corev1.ServicePort{Name: name, Protocol: protocol, Port: number, TargetPort: intstr.FromString(name)}
}

// service has no node ports, which would bypass loadBalancerSourceRanges.
func service(key api.Key, ports ...corev1.ServicePort) *corev1.Service {
	return &corev1.Service{ObjectMeta: meta(key), Spec: corev1.ServiceSpec{
		Type: corev1.ServiceTypeLoadBalancer, Selector: selector(), Ports: ports, AllocateLoadBalancerNodePorts: new(false),
		ExternalTrafficPolicy: corev1.ServiceExternalTrafficPolicyLocal, IPFamilyPolicy: new(corev1.IPFamilyPolicyPreferDualStack),
	}}
}

func daemonSet() *appsv1.DaemonSet {
	included := corev1.NodeSelectorRequirement{Key: corev1.LabelNodeExcludeBalancers, Operator: corev1.NodeSelectorOpDoesNotExist}
	return &appsv1.DaemonSet{ObjectMeta: meta(daemonSetKey), Spec: appsv1.DaemonSetSpec{
		Selector: &metav1.LabelSelector{MatchLabels: selector()},
		UpdateStrategy: appsv1.DaemonSetUpdateStrategy{
			Type: appsv1.RollingUpdateDaemonSetStrategyType,
			// An old pod serves until its successor is ready. With a smaller surge, one node could delay the update of all others.
			RollingUpdate: &appsv1.RollingUpdateDaemonSet{
				MaxSurge:       new(intstr.FromString("100%")),
				MaxUnavailable: new(intstr.FromInt32(0)),
			},
		},
		Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: selector()}, Spec: corev1.PodSpec{
			ServiceAccountName: routing.Name, PriorityClassName: "system-cluster-critical",
			TerminationGracePeriodSeconds: new(int64(30)), EnableServiceLinks: new(false),
			Affinity: &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{
				RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
					NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{included}}},
				},
			}},
			SecurityContext: &corev1.PodSecurityContext{
				RunAsNonRoot: new(true), RunAsUser: new(int64(user)), RunAsGroup: new(int64(user)),
				SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
			},
			Containers: []corev1.Container{container()},
			Volumes: []corev1.Volume{
				{Name: "state", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
				{Name: "key", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: routing.KeySecret}}},
			},
		}},
	}}
}

func container() corev1.Container {
	probe := func(path string, period, failures int32) *corev1.Probe {
		get := &corev1.HTTPGetAction{Path: path, Port: intstr.FromInt32(routing.StatusPort)}
		return &corev1.Probe{
			ProbeHandler:        corev1.ProbeHandler{HTTPGet: get},
			InitialDelaySeconds: period / 2, PeriodSeconds: period, TimeoutSeconds: 5, FailureThreshold: failures,
		}
	}
	return corev1.Container{
		Name: routing.Name, Image: routing.Image, ImagePullPolicy: corev1.PullNever, Command: []string{"/" + routing.Name},
		Ports: []corev1.ContainerPort{
			{Name: "http", ContainerPort: routing.HTTPPort},
			{Name: "https", ContainerPort: routing.HTTPSPort},
			{Name: "dns", ContainerPort: routing.DNSPort, Protocol: corev1.ProtocolUDP},
			{Name: "dns-tcp", ContainerPort: routing.DNSPort},
			{Name: "metrics", ContainerPort: routing.StatusPort},
		},
		ReadinessProbe: probe("/readyz", 2, 5), LivenessProbe: probe("/livez", 10, 6),
		Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{
			corev1.ResourceCPU: resource.MustParse("50m"), corev1.ResourceMemory: resource.MustParse("32Mi"),
		}},
		VolumeMounts: []corev1.VolumeMount{
			{Name: "state", MountPath: routing.StateDir}, {Name: "key", MountPath: routing.KeyDir, ReadOnly: true},
		},
		SecurityContext: &corev1.SecurityContext{
			AllowPrivilegeEscalation: new(false), ReadOnlyRootFilesystem: new(true),
			Capabilities: &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
		},
		TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError,
	}
}
