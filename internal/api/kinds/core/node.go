package core

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
)

// These labels contain the role of a node.
const (
	roleLabelPrefix = "node-role.kubernetes.io/"
	roleLabel       = "kubernetes.io/role"
)

// Node returns the definition of the Node kind.
func Node() *api.Kind {
	info := corev1.NodeSystemInfo{}.SwaggerDoc()
	return &api.Kind{
		Version: "v1", Kind: "Node",
		Resource: "nodes", Singular: "node",
		Warn:       api.Warn(warnNode),
		ShortNames: []string{"no"},
		Verbs:      api.AllVerbs(),
		Subresources: []api.Subresource{
			{Name: "proxy", Kind: "NodeProxyOptions", Verbs: proxyVerbs()},
			{Name: "status", Verbs: statusVerbs()},
		},
		New:     func() api.Object { return &corev1.Node{} },
		Default: api.On(defaultNode),
		OnUpdate: api.OnPair(func(n, old *corev1.Node) {
			n.Status = *old.Status.DeepCopy()
			// The server assigns the ranges, so no manager owns them, and an apply without a spec prunes them.
			if n.Spec.PodCIDR == "" && len(n.Spec.PodCIDRs) == 0 {
				n.Spec.PodCIDR = old.Spec.PodCIDR
				n.Spec.PodCIDRs = slices.Clone(old.Spec.PodCIDRs)
			}
		}),
		OnStatus:       api.OnPair(func(n, old *corev1.Node) { n.Spec = *old.Spec.DeepCopy() }),
		Validate:       api.Check(validateNode),
		ValidateUpdate: api.CheckPair(validateNodeUpdate),
		ValidateStatus: api.CheckPair(validateNodeStatus),
		Columns: []metav1.TableColumnDefinition{
			api.NameColumn(),
			api.TextColumn("Status", "Whether the node is ready, and whether new pods may come."),
			api.TextColumn("Roles", "What the node's labels say it is for."),
			api.AgeColumn(),
			api.TextColumn("Version", info["kubeletVersion"]),
			wideText("Internal-IP", "The first address of type InternalIP."),
			wideText("External-IP", "The first address of type ExternalIP."),
			wideText("OS-Image", info["osImage"]),
			wideText("Kernel-Version", info["kernelVersion"]),
			wideText("Container-Runtime", info["containerRuntimeVersion"]),
		},
		Cells:      api.Row(nodeCells),
		FieldNames: []string{"spec.unschedulable"},
		Fields: api.Of(func(n *corev1.Node) map[string]string {
			return map[string]string{"spec.unschedulable": strconv.FormatBool(n.Spec.Unschedulable)}
		}),
	}
}

// defaultNode makes the two fields for pod ranges agree, and sets the
// allocatable resources to the capacity if they are missing.
func defaultNode(n *corev1.Node) {
	if n.Spec.PodCIDR == "" && len(n.Spec.PodCIDRs) > 0 {
		n.Spec.PodCIDR = n.Spec.PodCIDRs[0]
	}
	listedFirst := len(n.Spec.PodCIDRs) > 0 && n.Spec.PodCIDRs[0] == n.Spec.PodCIDR
	if n.Spec.PodCIDR != "" && !listedFirst {
		n.Spec.PodCIDRs = []string{n.Spec.PodCIDR}
	}
	podspec.RoundUp(n.Status.Capacity, n.Status.Allocatable)
	if n.Status.Allocatable == nil && n.Status.Capacity != nil {
		n.Status.Allocatable = n.Status.Capacity.DeepCopy()
	}
}

func nodeCells(n *corev1.Node, now time.Time) []any {
	roles := nodeRoles(n)
	roles = cmp.Or(roles, api.CellNone)
	info := n.Status.NodeInfo
	return []any{
		n.Name, nodeStatus(n), roles, api.Age(n.CreationTimestamp, now), info.KubeletVersion,
		nodeAddress(n, corev1.NodeInternalIP), nodeAddress(n, corev1.NodeExternalIP),
		cmp.Or(info.OSImage, api.CellUnknown), cmp.Or(info.KernelVersion, api.CellUnknown),
		cmp.Or(info.ContainerRuntimeVersion, api.CellUnknown),
	}
}

func nodeStatus(n *corev1.Node) string {
	status := "Unknown"
	for _, c := range n.Status.Conditions {
		if c.Type != corev1.NodeReady {
			continue
		}
		status = "NotReady"
		if c.Status == corev1.ConditionTrue {
			status = "Ready"
		}
	}
	if n.Spec.Unschedulable {
		status += ",SchedulingDisabled"
	}
	return status
}

func nodeRoles(n *corev1.Node) string {
	var roles []string
	for key, value := range n.Labels {
		if role, ok := strings.CutPrefix(key, roleLabelPrefix); ok && role != "" {
			roles = append(roles, role)
		} else if key == roleLabel && value != "" {
			roles = append(roles, value)
		}
	}
	slices.Sort(roles)
	return strings.Join(slices.Compact(roles), ",")
}

func nodeAddress(n *corev1.Node, t corev1.NodeAddressType) string {
	for _, a := range n.Status.Addresses {
		if a.Type == t {
			return a.Address
		}
	}
	return api.CellNone
}
