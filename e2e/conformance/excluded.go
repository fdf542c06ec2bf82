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

// exclusion names tests that are known not to pass.
type exclusion struct {
	state  state // notBuilt, notRun or inapplicable
	reason string
	tests  *regexp.Regexp
	// unless is a shell command that succeeds on machines to which the reason does not apply. It may be empty.
	unless string
}

type exclusions []exclusion

func named(patterns ...string) *regexp.Regexp { return regexp.MustCompile(strings.Join(patterns, "|")) }

// known lists the tests of the whole suite that do not pass. The first matching entry counts.
var known = exclusions{
	{state: notBuilt, reason: "dynamic resource allocation is not built", tests: named(
		`\[DRA\] (control plane|kubelet|ResourceSlice Controller|metadata|\[FeatureGate:DRAExtendedResource)`,
		`capture the life of a ResourceClaim`)},
	{state: notBuilt, reason: "FlowSchemas have no effect", tests: named(
		`API priority and fairness should ensure that requests can be classified`)},
	{state: notRun, reason: "need the image of a CSI driver", tests: named(
		`\[Driver: csi-hostpath\]`, `CSI Mock`, `MutableCSINodeAllocatableCount `, `\] Volume metrics (Ephemeral|PVC) `)},
	{state: notRun, reason: "need the image of an NFS server", tests: named(
		`\[Driver: nfs`, `PersistentVolumes NFS`, `DynamicProvisioner External`)},
	{state: notRun, reason: "needs an image with iperf 2.2, and Debian 12 has 2.1", tests: named(`should run iperf2`)},
	{state: notBuilt, reason: "need a runtime handler named test-handler", tests: named(
		`RuntimeClass with scheduling with taints`)},
	{state: inapplicable, reason: "look for the processes, ports, metrics or internal API of Kubernetes' own components", tests: named(
		`StorageVersion resources`, `health handlers should contain necessary checks`, `MetricsGrabber should grab all metrics slis`,
		`\] NativeHistograms `, `ContainerTerminationMetrics`,
		`DNS configMap nameserver`, `KubeProxy should update metric`, `should check kube-proxy urls`)},
	{state: notRun, reason: "need a process or a systemd unit named kubelet", tests: named(
		`should return the kubelet logs`, `Mount propagation should propagate mounts within defined scopes`)},
	{state: notRun, reason: "needs a testbed of its own, with SETTINGS=terminated-pod-gc-threshold=100", tests: named(
		`Pod garbage collector .*should handle the creation of 1000 pods`)},
	// These tests restart a container of a Guaranteed pod, and then check its out-of-memory score.
	{state: notRun, reason: "the machine lacks CAP_SYS_RESOURCE", unless: "choom -n -997 true", tests: named(
		`guaranteed qos - 1 container with resize policy.* cpu (& mem )?restart .*resizing (only pod-level )?cpu`,
		`guaranteed qos - 1 container with resize policy.* mem restart .*resizing (only pod-level |cpu & )?mem`)},
	{state: notRun, reason: "the kernel lacks SCTP", unless: "test -d /proc/sys/net/sctp || modprobe -n sctp", tests: named(
		`SCTPConnectivity`)},
	{state: notRun, reason: "the kernel lacks dummy links", unless: "unshare --net ip link add a type dummy", tests: named(
		`PrivilegedPod should enable privileged commands`)},
}

// onThisMachine returns the exclusions that apply here.
func (all exclusions) onThisMachine(ctx context.Context) exclusions {
	return slices.DeleteFunc(slices.Clone(all), func(e exclusion) bool {
		return e.unless != "" && exec.CommandContext(ctx, "sh", "-c", e.unless).Run() == nil
	})
}

// find returns the exclusion of a test, and reports whether there is one.
func (all exclusions) find(test string) (exclusion, bool) {
	for _, e := range all {
		if e.tests.MatchString(test) {
			return e, true
		}
	}
	return exclusion{}, false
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
