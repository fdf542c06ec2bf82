package support

// row gives one verdict to some fields of some Go types of k8s.io/api/core/v1. Both lists are separated by spaces.
// A type of another API group is written as GROUP/TYPE.
//
// A field is written as its JSON name. NAME=VALUE means only that value, NAME[KEY] one key of a map, and metadata[KEY] an
// annotation. A value or key that ends with * is a prefix. The first row that matches counts. The fields below a field that
// does not work need no rows.
type row struct {
	verdict       Verdict
	types, fields string
	// why follows the field's path in the warning or error. For a field that works, why is only a note in the docs.
	why string
}

const (
	containers = "Container EphemeralContainerCommon"
	contexts   = "PodSecurityContext SecurityContext"
	pods       = "Pod PodTemplateSpec"
	sources    = "VolumeSource PersistentVolumeSource"

	appArmorKey = "metadata[container.apparmor.security.beta.kubernetes.io/*]"
	seccompKey  = "metadata[seccomp.security.alpha.kubernetes.io/pod]"
	seccompKeys = "metadata[container.seccomp.security.alpha.kubernetes.io/*]"

	alpha         = "an alpha field of Kubernetes, which Wherry does not store; remove it"
	byOthers      = "Stored for other programs, such as a CSI driver's helpers or another load balancer."
	doesNotStart  = "not supported, so a pod that uses it does not start; "
	inTreeVolumes = "awsElasticBlockStore azureDisk azureFile cephfs cinder fc flexVolume flocker gcePersistentDisk glusterfs iscsi " +
		"photonPersistentDisk portworxVolume quobyte rbd scaleIO storageos vsphereVolume"
)

// table has every field of pods, Services, claims and volumes, and their well-known annotations. A field works only if code
// acts on it. After a change, run this package's tests with -update for docs/reference/fields.md.
var table = []row{
	{Refused, pods, seccompKey + "=localhost/* " + seccompKeys + "=localhost/*",
		"the profile would not be applied; remove the annotation, and set securityContext.seccompProfile"},
	{Refused, "EphemeralContainerCommon", "restartPolicyRules", "cannot be set for an Ephemeral Container"},
	{Works, "EmptyDirVolumeSource", "medium=Memory medium=HugePages medium=HugePages-*", ""},
	{Refused, "EmptyDirVolumeSource", "medium", "unknown medium; remove it, or use Memory or HugePages"},
	{Refused, "TypedObjectReference", "namespace", "a claim's data source must be in the claim's namespace; remove it"},
	{Refused, "PersistentVolume", "metadata[volume.alpha.kubernetes.io/node-affinity]",
		"the affinity would not be applied; use spec.nodeAffinity"},

	{Dropped, "PodSpec", "schedulingGroup evictionResponders", alpha},
	{Dropped, "Lifecycle ContainerStatus", "stopSignal", alpha},
	{Dropped, "VolumeMount", "bindMountOptions", alpha},
	{Dropped, "HTTPGetAction", "protocol", alpha},
	{Dropped, "GRPCAction EmptyDirVolumeSource", "mode", alpha},
	{Dropped, "ConfigMapVolumeSource SecretVolumeSource DownwardAPIVolumeSource ProjectedVolumeSource", "defaultUser", alpha},
	{Dropped, "KeyToPath DownwardAPIVolumeFile ServiceAccountTokenProjection", "user", alpha},
	{Dropped, "ClusterTrustBundleProjection PodCertificateProjection", "user", alpha},
	{Dropped, "VolumeMountStatus", "volumeStatus", alpha},
	{Dropped, "PodStatus", "nodeAllocatableResourceClaimStatuses volumeHealth", alpha},
	{Dropped, "PersistentVolumeClaimStatus", "healthStatus", alpha},
	{Dropped, "NodeSpec", "podPreemptionPolicy", alpha},
	{Dropped, "NodeSpec", "configSource", "the feature is removed"},
	{Dropped, "NodeStatus", "config", "the feature is removed"},
	{Dropped, "batch/JobSpec", "scheduling", alpha},
	{Dropped, "coordination/LeaseSpec", "strategy preferredHolder", alpha},
	{Dropped, "discovery/Endpoint", "deprecatedTopology", "is not stored; use nodeName and zone"},
	{Dropped, "storage/CSINodeStatus", "storageHealth", alpha},
	{Dropped, "resource/ResourceSliceSpec", "partitionTypeAttribute", alpha},
	{Dropped, "resource/ResourceSliceSpec resource/DeviceRequestAllocationResult", "skipNodeOperations", alpha},
	{Dropped, "resource/Device", "nodeAllocatableResources", alpha},
	{Dropped, "resource/DeviceCounterConsumption", "compatibilityGroups", alpha},
	{Dropped, "resource/ExactDeviceRequest resource/DeviceSubRequest", "derivedAttributes", alpha},

	{Warns, contexts, "seLinuxOptions", "has no effect: Wherry sets no SELinux labels"},
	{Warns, "PodSecurityContext", "seLinuxChangePolicy", "has no effect: Wherry sets no SELinux labels"},
	{Warns, contexts, "windowsOptions", "has no effect: all nodes run Linux"},
	{Warns, "PodOS", "name=windows", "all nodes run Linux, and reject the pod"},
	{Warns, "LifecycleHandler", "tcpSocket", "such a hook always fails, as in Kubernetes; use exec, httpGet or sleep"},
	{Warns, "VolumeSource", "gitRepo", doesNotStart + "let an init container fill an emptyDir"},
	{Warns, sources, inTreeVolumes, doesNotStart + "use the CSI driver for this storage"},
	{Warns, "PersistentVolumeSpec", "persistentVolumeReclaimPolicy=Recycle",
		"volumes are not recycled: a released volume fails and keeps its data; use Retain or Delete"},
	{Warns, "PodStatus", "resize", "Wherry neither sets nor reads it"},
	{Warns, pods, "metadata[scheduler.alpha.kubernetes.io/tolerations]", "has no effect; use spec.tolerations"},
	{Warns, pods, "metadata[kubernetes.io/ingress-bandwidth] metadata[kubernetes.io/egress-bandwidth]",
		"has no effect: Wherry does not limit the bandwidth of pods"},
	{Warns, pods, "metadata[k8s.v1.cni.cncf.io/networks]", "has no effect: Wherry runs no CNI plug-ins, and a pod has one network"},
	{Warns, "Service", "metadata[service.alpha.kubernetes.io/tolerate-unready-endpoints]",
		"has no effect; use spec.publishNotReadyAddresses"},
	{Warns, "Service", "metadata[metallb.io/address-pool] metadata[metallb.universe.tf/address-pool]",
		"Wherry's own load balancer ignores it; choose an address with spec.loadBalancerIP"},
	{Deprecated, pods, appArmorKey, "Has the effect of the container's `appArmorProfile`."},
	{Deprecated, pods, seccompKey + " " + seccompKeys, "No effect. The default filter applies unless `seccompProfile` names another."},
	{Deprecated, pods, "metadata[scheduler.alpha.kubernetes.io/critical-pod] metadata[security.alpha.kubernetes.io/sysctls] " +
		"metadata[security.alpha.kubernetes.io/unsafe-sysctls]", "No effect."},
	{Deprecated, "PersistentVolumeClaim PersistentVolume", "metadata[volume.beta.kubernetes.io/storage-class]",
		"Has the effect of `storageClassName`."},

	// Annotations.
	{Works, pods, "metadata[kubectl.kubernetes.io/default-container] metadata[controller.kubernetes.io/pod-deletion-cost] " +
		"metadata[batch.kubernetes.io/job-completion-index] metadata[wherry.dev/start-after]", ""},
	{Works, pods, "metadata[kubernetes.io/config.mirror]", "There are no static pods, so a node rejects a pod with this annotation."},
	{Works, "Service", "metadata[service.beta.kubernetes.io/load-balancer-source-ranges] " + annotations(AddressAnnotations...), ""},
	{Works, pods, "metadata[wherry.dev/container-options]",
		"[Devices, ulimits and the stop signal](rollouts.md#devices-ulimits-and-the-stop-signal), under Pod Security."},
	{Works, "Service", "metadata[wherry.dev/dns-aliases]", "[Further names](network.md#aliases) within the namespace."},
	{Works, pods, "metadata[wherry.dev/copy-image-files]",
		"[Fills an empty volume](storage.md#starting-with-the-images-files) from the image. Every level of Pod Security allows it."},
	{Works, pods, "metadata[wherry.dev/host-path-bounds]",
		"Limits [where symbolic links may lead](compose.md#symbolic-links-in-host-paths) a hostPath volume."},
	{Works, pods, "metadata[wherry.dev/backup-directories]",
		"[Backs up hostPath volumes](../guides/backup.md#back-up-host-directories) in place."},
	{Works, "PersistentVolumeClaim", "metadata[wherry.dev/grow]",
		"A claim of the class `local` [grows by itself](storage.md#growing-automatically)."},
	{Works, "PersistentVolumeClaim", "metadata[volume.kubernetes.io/selected-node] metadata[volume.kubernetes.io/storage-provisioner] " +
		"metadata[pv.kubernetes.io/bind-completed]", ""},
	{Works, "PersistentVolume", "metadata[pv.kubernetes.io/provisioned-by] metadata[pv.kubernetes.io/bound-by-controller]", ""},
	{Works, "PersistentVolume", "metadata[volume.beta.kubernetes.io/mount-options]", "Replaces `spec.mountOptions`."},
	{Works, "PersistentVolume", "metadata[pv.beta.kubernetes.io/gid]", "A supplemental group for the containers of the volume's pods."},

	// Pods.
	{Works, "Pod Service PersistentVolumeClaim PersistentVolume", "metadata spec status", ""},
	{Works, "PodTemplateSpec PersistentVolumeClaimTemplate", "metadata spec", ""},
	{Works, "PodSpec", `volumes initContainers containers ephemeralContainers restartPolicy terminationGracePeriodSeconds
		activeDeadlineSeconds dnsPolicy nodeSelector serviceAccountName serviceAccount automountServiceAccountToken nodeName hostNetwork
		hostPID hostIPC hostUsers shareProcessNamespace securityContext imagePullSecrets hostname subdomain affinity schedulerName
		tolerations hostAliases priorityClassName priority dnsConfig readinessGates runtimeClassName enableServiceLinks preemptionPolicy
		overhead topologySpreadConstraints setHostnameAsFQDN os schedulingGates resources hostnameOverride`, ""},
	{Works, containers, `name image command args workingDir ports envFrom env resources resizePolicy restartPolicy volumeMounts
		volumeDevices livenessProbe readinessProbe startupProbe lifecycle terminationMessagePath terminationMessagePolicy imagePullPolicy
		securityContext stdin stdinOnce tty`, "As in Kubernetes, ephemeral containers may not have ports, probes, hooks or resources."},
	{Works, "Container", "restartPolicyRules", ""},
	{Works, "EphemeralContainer", "targetContainerName", ""},
	{Works, "ContainerRestartRule", "action exitCodes", ""},
	{Works, "ContainerRestartRuleOnExitCodes", "operator values", ""},
	{Works, "ContainerPort", "name hostPort containerPort protocol hostIP", ""},
	{Works, "ContainerResizePolicy", "resourceName restartPolicy", ""},
	{Works, "ResourceRequirements", "limits requests claims", ""},
	{Works, "PodSpec", "resourceClaims", "See [dynamic resource allocation](drivers.md#dynamic-resource-allocation)."},
	{Works, "PodResourceClaim", "name resourceClaimName resourceClaimTemplateName", ""},
	{Works, "ResourceClaim", "name request", ""},
	{Works, "PodStatus", "resourceClaimStatuses extendedResourceClaimStatus", ""},
	{Works, "PodResourceClaimStatus", "name resourceClaimName", ""},
	{Works, "PodExtendedResourceClaimStatus", "requestMappings resourceClaimName", ""},
	{Works, "ContainerExtendedResourceRequest", "containerName resourceName requestName", ""},
	{Works, "ResourceHealth", "message", ""},
	{Works, "EnvFromSource", "prefix configMapRef secretRef", ""},
	{Works, "ConfigMapEnvSource SecretEnvSource", "optional", ""},
	{Works, "EnvVar", "name value valueFrom", ""},
	{Works, "EnvVarSource", "fieldRef resourceFieldRef configMapKeyRef secretKeyRef fileKeyRef", ""},
	{Works, "FileKeySelector", "volumeName path key optional", ""},
	{Works, "ConfigMapKeySelector SecretKeySelector", "key optional", ""},
	{Works, "ObjectFieldSelector", "apiVersion fieldPath", ""},
	{Works, "ResourceFieldSelector", "containerName resource divisor", ""},
	{Works, "Probe", "initialDelaySeconds timeoutSeconds periodSeconds successThreshold failureThreshold terminationGracePeriodSeconds",
		""},
	{Works, "ProbeHandler", "exec httpGet tcpSocket grpc", ""},
	{Works, "Lifecycle", "postStart preStop", ""},
	{Works, "LifecycleHandler", "exec httpGet sleep", ""},
	{Works, "ExecAction", "command", ""},
	{Works, "HTTPGetAction", "path port host scheme httpHeaders", ""},
	{Works, "TCPSocketAction", "port host", ""},
	{Works, "GRPCAction", "port service", ""},
	{Works, "SleepAction", "seconds", ""},
	{Works, "HTTPHeader PodDNSConfigOption Sysctl", "name value", ""},
	{Works, "LocalObjectReference PodSchedulingGate", "name", ""},
	{Works, "PodOS", "name", ""},
	{Works, contexts, "runAsUser runAsGroup runAsNonRoot seccompProfile appArmorProfile", ""},
	{Works, "SecurityContext", "capabilities privileged readOnlyRootFilesystem allowPrivilegeEscalation procMount", ""},
	{Works, "PodSecurityContext", "supplementalGroups supplementalGroupsPolicy fsGroup fsGroupChangePolicy", ""},
	{Works, "PodSecurityContext", "sysctls",
		"Only the safe ones and those of [`allowed-unsafe-sysctls`](cluster.md); others get a Warning."},
	{Works, "Capabilities", "add drop", ""},
	{Works, "SeccompProfile", "type localhostProfile", "Profiles lie below `/var/lib/wherry/seccomp`."},
	{Works, "AppArmorProfile", "type localhostProfile", "A node without [AppArmor](isolation.md#apparmor) allows only `Unconfined`."},
	{Works, "HostAlias", "ip hostnames", ""},
	{Works, "PodDNSConfig", "nameservers searches options", ""},
	{Works, "PodReadinessGate", "conditionType", ""},

	// Placement.
	{Works, "Affinity", "nodeAffinity podAffinity podAntiAffinity", ""},
	{Works, "NodeAffinity PodAffinity PodAntiAffinity",
		"requiredDuringSchedulingIgnoredDuringExecution preferredDuringSchedulingIgnoredDuringExecution", ""},
	{Works, "NodeSelector", "nodeSelectorTerms", ""},
	{Works, "NodeSelectorTerm", "matchExpressions matchFields", ""},
	{Works, "NodeSelectorRequirement", "key operator values", ""},
	{Works, "PreferredSchedulingTerm", "weight preference", ""},
	{Works, "PodAffinityTerm", "labelSelector namespaces topologyKey namespaceSelector matchLabelKeys mismatchLabelKeys", ""},
	{Works, "WeightedPodAffinityTerm", "weight podAffinityTerm", ""},
	{Works, "Toleration", "key operator value effect tolerationSeconds", "The alpha operators `Lt` and `Gt` are invalid."},
	{Works, "TopologySpreadConstraint",
		"maxSkew topologyKey whenUnsatisfiable labelSelector minDomains nodeAffinityPolicy nodeTaintsPolicy matchLabelKeys", ""},

	// Volumes of pods.
	{Works, "Volume", "name", "A volume that no container uses is not set up."},
	{Works, "VolumeMount", "name readOnly recursiveReadOnly mountPath subPath mountPropagation subPathExpr", ""},
	{Works, "VolumeDevice", "name devicePath", ""},
	{Works, sources, "hostPath nfs csi", ""},
	{Works, "VolumeSource", "emptyDir secret configMap downwardAPI projected persistentVolumeClaim ephemeral", ""},
	{Works, "VolumeSource", "image", "See [images as volumes](images.md#images-as-volumes)."},
	{Works, "ImageVolumeSource", "reference pullPolicy", ""},
	{Works, "HostPathVolumeSource", "path type", ""},
	{Works, "EmptyDirVolumeSource", "sizeLimit", ""},
	{Works, "SecretVolumeSource", "secretName items defaultMode optional", ""},
	{Works, "ConfigMapVolumeSource", "items defaultMode optional", ""},
	{Works, "KeyToPath", "key path mode", ""},
	{Works, "DownwardAPIVolumeSource", "items defaultMode", ""},
	{Works, "DownwardAPIVolumeFile", "path fieldRef resourceFieldRef mode", ""},
	{Works, "ProjectedVolumeSource", "sources defaultMode", ""},
	{Works, "VolumeProjection", "secret downwardAPI configMap serviceAccountToken clusterTrustBundle podCertificate", ""},
	{Works, "SecretProjection ConfigMapProjection", "items optional", ""},
	{Works, "DownwardAPIProjection", "items", ""},
	{Works, "ServiceAccountTokenProjection", "audience expirationSeconds path", ""},
	{Works, "ClusterTrustBundleProjection", "name signerName labelSelector optional path", ""},
	{Works, "PodCertificateProjection",
		"signerName keyType maxExpirationSeconds credentialBundlePath keyPath certificateChainPath userAnnotations", ""},
	{Works, "NFSVolumeSource", "server path readOnly", ""},
	{Works, "CSIVolumeSource", "driver readOnly fsType volumeAttributes nodePublishSecretRef", ""},
	{Works, "PersistentVolumeClaimVolumeSource", "claimName readOnly", ""},
	{Works, "EphemeralVolumeSource", "volumeClaimTemplate", ""},

	// The status of pods.
	{Works, "PodStatus", `observedGeneration phase conditions message reason nominatedNodeName hostIP hostIPs podIP podIPs startTime
		initContainerStatuses containerStatuses ephemeralContainerStatuses qosClass allocatedResources resources`, ""},
	{Works, "PodCondition PersistentVolumeClaimCondition", "type status lastProbeTime lastTransitionTime reason message", ""},
	{Works, "PodCondition", "observedGeneration", ""},
	{Works, "HostIP PodIP", "ip", ""},
	{Works, "ContainerStatus", `name state lastState ready restartCount image imageID containerID started allocatedResources resources
		allocatedResourcesStatus user volumeMounts`, ""},
	{Works, "VolumeMountStatus", "name mountPath readOnly recursiveReadOnly", ""},
	{Works, "ContainerUser", "linux", ""},
	{Works, "LinuxContainerUser", "uid gid supplementalGroups", ""},
	{Works, "ResourceStatus", "name resources", ""},
	{Works, "ResourceHealth", "resourceID health", ""},
	{Works, "ContainerState", "waiting running terminated", ""},
	{Works, "ContainerStateWaiting", "reason message", ""},
	{Works, "ContainerStateRunning", "startedAt", ""},
	{Works, "ContainerStateTerminated", "exitCode signal reason message startedAt finishedAt containerID", ""},

	// Services.
	{Works, "ServiceSpec", `ports selector clusterIP clusterIPs type externalIPs sessionAffinity loadBalancerIP loadBalancerSourceRanges
		externalName externalTrafficPolicy healthCheckNodePort publishNotReadyAddresses sessionAffinityConfig ipFamilies ipFamilyPolicy
		allocateLoadBalancerNodePorts loadBalancerClass internalTrafficPolicy trafficDistribution`, ""},
	{Works, "ServicePort", "name protocol appProtocol port targetPort nodePort", ""},
	{Works, "SessionAffinityConfig", "clientIP", ""},
	{Works, "ClientIPConfig", "timeoutSeconds", ""},
	{Works, "ServiceStatus", "loadBalancer", ""},
	{Works, "LoadBalancerStatus", "ingress", ""},
	{Works, "LoadBalancerIngress", "ip ipMode", ""},
	{Works, "ServiceStatus", "conditions", byOthers},
	{Works, "LoadBalancerIngress", "hostname ports", byOthers},
	{Works, "PortStatus", "port protocol error", byOthers},

	// Claims and PersistentVolumes.
	{Works, "PersistentVolumeClaimSpec", "accessModes resources volumeName storageClassName volumeMode", ""},
	{Works, "PersistentVolumeClaimSpec", "dataSource dataSourceRef",
		"The class `local` copies another claim or restores a VolumeSnapshot. Other kinds need their volume populator."},
	{Works, "PersistentVolumeClaimSpec", "selector volumeAttributesClassName",
		"The class `local` creates no volume for such a claim, and an Event says so."},
	{Works, "TypedLocalObjectReference TypedObjectReference", "apiGroup kind name", byOthers},
	{Works, "VolumeResourceRequirements", "requests", ""},
	{Works, "VolumeResourceRequirements", "limits", byOthers},
	{Works, "PersistentVolumeClaimStatus", "phase accessModes capacity conditions currentVolumeAttributesClassName", ""},
	{Works, "PersistentVolumeClaimStatus", "allocatedResources allocatedResourceStatuses modifyVolumeStatus", byOthers},
	{Works, "ModifyVolumeStatus", "targetVolumeAttributesClassName status", byOthers},
	{Works, "PersistentVolumeSpec",
		"capacity accessModes claimRef persistentVolumeReclaimPolicy storageClassName volumeMode nodeAffinity volumeAttributesClassName",
		""},
	{Works, "PersistentVolumeSpec", "mountOptions", "A volume that is a directory of the node is not mounted if it has options."},
	{Works, "PersistentVolumeSource", "local", ""},
	{Works, "LocalVolumeSource", "path fsType", ""},
	{Works, "CSIPersistentVolumeSource",
		"driver volumeHandle readOnly fsType volumeAttributes nodeStageSecretRef nodePublishSecretRef nodeExpandSecretRef", ""},
	{Works, "CSIPersistentVolumeSource", "controllerPublishSecretRef controllerExpandSecretRef", byOthers},
	{Works, "SecretReference", "name namespace", ""},
	{Works, "ObjectReference", "kind namespace name uid apiVersion resourceVersion fieldPath", ""},
	{Works, "VolumeNodeAffinity", "required", ""},
	{Works, "PersistentVolumeStatus", "phase message reason lastPhaseTransitionTime", ""},
}
