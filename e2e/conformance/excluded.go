package main

import (
	"context"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

// The whole suite consists of the tests that need no cloud, SSH, Windows, SELinux, alpha feature or prepared node.
const (
	fullLabels = "!sig-windows && !Flaky && !Feature: containsAny {OffByDefault, Volumes, VolumeSourceXFS, SELinux, RuntimeHandler, " +
		"KubeletInUserNamespace, KubeletCredentialProviders, Kind, KubeDNSAutoscaler, StorageProvider, Networking-IPv4, " +
		"Networking-IPv6, Networking-DNS, RegularResourceUsageTracking, ExperimentalResourceUsageTracking}"
	fullSkip = `\[Provider:|gce-localssd|Microsoft-Windows|[Ww]hen kubelet restarts|after restarting (apiserver|kube-proxy)|` +
		`\[Driver:.*\[Disruptive\]|kubelet logs since|Deploy clustered applications`
)

// exclusion names tests that cannot pass.
type exclusion struct {
	reason string
	tests  *regexp.Regexp
	// unless is a shell command that succeeds on machines to which the reason does not apply. It may be empty.
	unless string
}

type exclusions []exclusion

func named(patterns ...string) *regexp.Regexp { return regexp.MustCompile(strings.Join(patterns, "|")) }

// known lists the tests of the whole suite that cannot pass. The first matching entry counts.
var known = exclusions{
	{reason: "dynamic resource allocation is not built", tests: named(
		`\[DRA\] (control plane|kubelet|ResourceSlice Controller|metadata|\[FeatureGate:DRAExtendedResource)`,
		`capture the life of a ResourceClaim`)},
	{reason: "FlowSchemas have no effect", tests: named(`API priority and fairness should ensure that requests can be classified`)},
	{reason: "need the image of a CSI driver", tests: named(
		`\[Driver: csi-hostpath\]`, `CSI Mock`, `MutableCSINodeAllocatableCount `, `\] Volume metrics (Ephemeral|PVC) `)},
	{reason: "need the image of an NFS server", tests: named(
		`\[Driver: nfs`, `PersistentVolumes NFS`, `DynamicProvisioner External`)},
	{reason: "needs an image with iperf 2.2, and Debian 12 has 2.1", tests: named(`should run iperf2`)},
	{reason: "need a runtime handler named test-handler", tests: named(`RuntimeClass with scheduling with taints`)},
	{reason: "look for the processes, ports, metrics or internal API of Kubernetes' own components", tests: named(
		`StorageVersion resources`, `health handlers should contain necessary checks`, `MetricsGrabber should grab all metrics slis`,
		`\] NativeHistograms `, `ContainerTerminationMetrics`,
		`DNS configMap nameserver`, `should return the kubelet logs`, `KubeProxy should update metric`, `should check kube-proxy urls`,
		`Mount propagation should propagate mounts within defined scopes`)},
	{reason: "need a flag of Kubernetes' controller manager, which then keeps only 100 ended pods", tests: named(
		`Pod garbage collector .*should handle the creation of 1000 pods`)},
	// These tests restart a container of a Guaranteed pod, and then check its out-of-memory score.
	{reason: "the machine lacks CAP_SYS_RESOURCE", unless: "choom -n -997 true", tests: named(
		`guaranteed qos - 1 container with resize policy.* cpu (& mem )?restart .*resizing (only pod-level )?cpu`,
		`guaranteed qos - 1 container with resize policy.* mem restart .*resizing (only pod-level |cpu & )?mem`)},
	{reason: "the kernel lacks SCTP", unless: "test -d /proc/sys/net/sctp || modprobe -n sctp", tests: named(`SCTPConnectivity`)},
	{reason: "the kernel lacks dummy links", unless: "unshare --net ip link add a type dummy", tests: named(
		`PrivilegedPod should enable privileged commands`)},
}

// onThisMachine returns the exclusions that apply here.
func (all exclusions) onThisMachine(ctx context.Context) exclusions {
	return slices.DeleteFunc(slices.Clone(all), func(e exclusion) bool {
		return e.unless != "" && exec.CommandContext(ctx, "sh", "-c", e.unless).Run() == nil
	})
}

// reason returns why a test is excluded, or "".
func (all exclusions) reason(test string) string {
	for _, e := range all {
		if e.tests.MatchString(test) {
			return e.reason
		}
	}
	return ""
}

// skip returns a pattern that matches the excluded tests, and the tests that match the pattern also.
func (all exclusions) skip(also string) string {
	var patterns []string
	if also != "" {
		patterns = append(patterns, also)
	}
	for _, e := range all {
		patterns = append(patterns, e.tests.String())
	}
	return strings.Join(patterns, "|")
}
