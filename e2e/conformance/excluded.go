package main

import (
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
	// image is the name, without registry and tag, of an image with which the reason does not apply. It may be empty.
	image string
}

type exclusions []exclusion

func named(patterns ...string) *regexp.Regexp { return regexp.MustCompile(strings.Join(patterns, "|")) }

// known lists the tests of the whole suite that do not pass. The first matching entry counts.
var known = exclusions{
	{state: notBuilt, reason: "need the beta versions of resource.k8s.io, which Kubernetes does not serve by default either", tests: named(
		`\[DRA\] kubelet .*with v1beta[12] API`)},
	{state: notBuilt, reason: "the deprecated reclaim policy Recycle deletes no data", tests: named(`invoking the Recycle reclaim policy`)},
	{state: notBuilt, reason: "FlowSchemas have no effect", tests: named(
		`API priority and fairness should ensure that requests can be classified`)},
	{state: notRun, reason: "need the image of the hostpath driver, which relays to the test's DRA driver", image: "hostpathplugin",
		tests: named(`\[DRA\] (control plane|kubelet|metadata|\[FeatureGate:DRAExtendedResource)`)},
	{state: notRun, reason: "need the images of a CSI driver and its sidecars", image: "csi-provisioner", tests: named(
		`\[Driver: csi-hostpath\]`, `CSI Mock`, `MutableCSINodeAllocatableCount `, `\] Volume metrics (Ephemeral|PVC) `)},
	{state: notRun, reason: "need the images of a volume populator and its validator", image: "hello-populator", tests: named(
		`csi-hostpath.* should provision storage with any volume data source`)},
	{state: notRun, reason: "need the images of two NFS servers", image: "nfs-provisioner", tests: machineAreas["vm-nfs"]},
	{state: notRun, reason: "needs an image with iperf 2.2, and Debian 12 has 2.1", tests: named(`should run iperf2`)},
	{state: notBuilt, reason: "need a runtime handler named test-handler", tests: named(
		`RuntimeClass with scheduling with taints`)},
	{state: inapplicable, reason: "look for the processes, ports, metrics or internal API of Kubernetes' own components", tests: named(
		`StorageVersion resources`, `health handlers should contain necessary checks`, `MetricsGrabber should grab all metrics slis`,
		`\] NativeHistograms `, `ContainerTerminationMetrics`,
		`DNS configMap nameserver`, `KubeProxy should update metric`, `should check kube-proxy urls`)},
	{state: notRun, reason: "needs a testbed of its own, with SETTINGS=terminated-pod-gc-threshold=100", tests: named(
		`Pod garbage collector .*should handle the creation of 1000 pods`)},
}

// given returns the exclusions that apply although the nodes get further images.
func (all exclusions) given(further images) exclusions {
	return slices.DeleteFunc(slices.Clone(all), func(e exclusion) bool { return further[e.image] != "" })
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
