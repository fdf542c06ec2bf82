package projects

import (
	"encoding/json"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

const (
	// ContainerAnnotation makes a node run a pod as Docker runs a container. Its value is JSON with the settings for which a pod has no
	// field. Only in a project's namespace does the pod get a DNS server of its own.
	ContainerAnnotation = "compose.wherry.dev/container"
	// CreationAnnotation identifies the `wherry compose up` that has created a service's containers. A pod keeps the files of its
	// predecessor only if both have the same value.
	CreationAnnotation = "compose.wherry.dev/creation"
	// NamesAnnotation lists, as JSON, the names that a Compose service has in each of its networks. It is on the service's Service.
	NamesAnnotation = "compose.wherry.dev/names"
)

// The labels of a network's members begin with these prefixes. Other projects can join a shared network.
const (
	NetworkLabelPrefix = "compose.wherry.dev/network."
	SharedLabelPrefix  = "compose.wherry.dev/shared."
)

// MaxAnnotationSize limits ContainerAnnotation, NamesAnnotation and ServicesAnnotation, in bytes. Longer values are ignored.
const MaxAnnotationSize = 16 << 10

// Container is the value of ContainerAnnotation.
type Container struct {
	// Name is the file's container_name. Without it, a container is named Prefix, followed by its number.
	Name   string `json:"name,omitempty"`
	Prefix string `json:"prefix,omitempty"`
	// Hostname replaces the generated host name. /etc/hosts also has the host name with Domain.
	Hostname string `json:"hostname,omitempty"`
	Domain   string `json:"domain,omitempty"`
	// HostGateway lists the names that /etc/hosts resolves to the node.
	HostGateway []string `json:"hostGateway,omitempty"`
	// Links maps names that only this container resolves to the names of services.
	Links map[string]string `json:"links,omitempty"`
	// Internal means that the container resolves no names outside the cluster.
	Internal bool `json:"internal,omitempty"`
	// Tmpfs lists the file systems in memory, and Pids limits the processes and threads, each by the name of a container in the pod.
	Tmpfs map[string][]Tmpfs `json:"tmpfs,omitempty"`
	Pids  map[string]int64   `json:"pids,omitempty"`
}

// Tmpfs is a file system in memory. Unlike an emptyDir, it is empty at each start of its container.
type Tmpfs struct {
	Target string `json:"target"`
	// Options has mount options; those that IsTmpfsOption rejects are ignored. The defaults are nosuid, nodev and noexec.
	Options []string `json:"options,omitempty"`
}

// IsTmpfsOption reports whether a container may have a mount option. Others, such as bind, would reach beyond the container.
func IsTmpfsOption(option string) bool {
	name, value, _ := strings.Cut(option, "=")
	switch name {
	case "size", "nr_inodes", "mode", "uid", "gid":
		return value != "" && strings.Trim(value, "0123456789kmgKMG%") == ""
	default:
		return slices.Contains([]string{"ro", "rw", "exec", "noexec", "nosuid", "nodev", "noatime", "relatime"}, option)
	}
}

// Membership is an element of NamesAnnotation.
type Membership struct {
	// Label is the label of the network's members, and Network is Docker's name of the network.
	Label   string   `json:"label"`
	Network string   `json:"network"`
	Names   []string `json:"names"`
}

// MaxHostname is the kernel's limit for the length of a host name.
const MaxHostname = 64

// IsHostname reports whether a text can be a name in /etc/hosts and in DNS. Unlike Kubernetes, Docker allows "_" and upper case.
func IsHostname(text string) bool {
	const characters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"
	for label := range strings.SplitSeq(text, ".") {
		if label == "" || len(label) > 63 || strings.Trim(label, characters) != "" {
			return false
		}
	}
	return len(text) <= 253
}

// IsContainer reports whether a pod has ContainerAnnotation.
func IsContainer(pod *corev1.Pod) bool { return pod.Annotations[ContainerAnnotation] != "" }

// ContainerOf returns the settings in a pod's ContainerAnnotation, without invalid names. A damaged value gives an internal container.
func ContainerOf(pod *corev1.Pod) Container {
	var c Container
	if !IsContainer(pod) {
		return c
	}
	if !parseAnnotation(pod.Annotations[ContainerAnnotation], &c) {
		return Container{Internal: true}
	}
	if !IsHostname(c.Hostname) || len(c.Hostname) > MaxHostname {
		c.Hostname = ""
	}
	if !IsHostname(c.Domain) {
		c.Domain = ""
	}
	c.HostGateway = slices.DeleteFunc(c.HostGateway, func(name string) bool { return !IsHostname(name) })
	return c
}

// MembershipsOf returns the networks in a Service's NamesAnnotation. It returns nil if the value is missing or damaged.
func MembershipsOf(s *corev1.Service) []Membership {
	var all []Membership
	if !parseAnnotation(s.Annotations[NamesAnnotation], &all) {
		return nil
	}
	return all
}

func parseAnnotation(text string, value any) bool {
	return text != "" && len(text) <= MaxAnnotationSize && json.Unmarshal([]byte(text), value) == nil
}

// HoldsProject reports whether `wherry compose up` has marked a namespace. Only an administrator can do so.
func HoldsProject(n *corev1.Namespace) bool {
	return n.Labels[ProjectLabel] != "" || n.Annotations[ProjectLabel] != ""
}

// SharedNetworks returns the shared networks of which a pod with some labels is a member, sorted.
func SharedNetworks(labels map[string]string) (networks []string) {
	for label := range labels {
		if network, ok := strings.CutPrefix(label, SharedLabelPrefix); ok {
			networks = append(networks, network)
		}
	}
	slices.Sort(networks)
	return networks
}
