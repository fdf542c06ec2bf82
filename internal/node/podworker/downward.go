package podworker

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/podspec"
)

// downwardAPI provides the fields and resources of one version of a pod, for variables and files.
type downwardAPI struct {
	pod           *corev1.Pod
	address       string // the pod's first address, also if this noded has not attached the pod yet
	addresses     []netip.Addr
	nodeAddresses []netip.Addr
	cluster       Cluster
}

func newDownwardAPI(p *podRecord, nodeAddresses []netip.Addr, cluster Cluster) downwardAPI {
	return downwardAPI{
		pod:           p.pod,
		address:       p.address(),
		addresses:     p.state.addresses,
		nodeAddresses: nodeAddresses,
		cluster:       cluster,
	}
}

// field returns a field of the pod for the downward API.
func (d downwardAPI) field(path string) (string, error) {
	p := d.pod
	if key, ok := subscript(path, "metadata.labels"); ok {
		return p.Labels[key], nil
	}
	if key, ok := subscript(path, "metadata.annotations"); ok {
		return p.Annotations[key], nil
	}
	switch path {
	case "metadata.name":
		return p.Name, nil
	case "metadata.namespace":
		return p.Namespace, nil
	case "metadata.uid":
		return string(p.UID), nil
	case "metadata.labels":
		return pairs(p.Labels), nil
	case "metadata.annotations":
		return pairs(p.Annotations), nil
	case "spec.nodeName":
		return p.Spec.NodeName, nil
	case "spec.serviceAccountName":
		return p.Spec.ServiceAccountName, nil
	case "status.podIPs":
		return cmp.Or(commaList(d.addresses), d.address), nil
	case "status.podIP":
		return d.address, nil
	case "status.hostIPs":
		return commaList(d.nodeAddresses), nil
	case "status.hostIP":
		if len(d.nodeAddresses) > 0 {
			return d.nodeAddresses[0].String(), nil
		}
		return "", nil
	}
	return "", fmt.Errorf("unsupported fieldPath: %v", path)
}

// subscript returns KEY of a path such as metadata.labels['KEY'].
func subscript(path, field string) (string, bool) {
	rest, ok := strings.CutPrefix(path, field+"['")
	if !ok {
		return "", false
	}
	return strings.CutSuffix(rest, "']")
}

// pairs formats a map as in the files of the downward API.
func pairs(m map[string]string) string {
	var lines []string
	for _, k := range sortedKeys(m) {
		lines = append(lines, fmt.Sprintf("%s=%q", k, m[k]))
	}
	return strings.Join(lines, "\n")
}

// resource returns a request or limit for the downward API in units of its divisor, rounded up. A
// limit that is not set defaults to that of the pod, or else to what the node can allocate.
func (d downwardAPI) resource(spec *corev1.Container, ref *corev1.ResourceFieldSelector) (string, error) {
	if ref.ContainerName != "" {
		spec = containerSpec(d.pod, ref.ContainerName)
	}
	list, name, ok := strings.Cut(ref.Resource, ".")
	supported := list == "limits" || list == "requests"
	if !ok || !supported {
		return "", fmt.Errorf("unsupported container resource: %v", ref.Resource)
	}
	from := spec.Resources.Limits
	if list == "requests" {
		from = spec.Resources.Requests
	}
	q := from[corev1.ResourceName(name)]
	if q.IsZero() && list == "limits" {
		var err error
		q, err = d.defaultLimit(corev1.ResourceName(name))
		if err != nil {
			return "", err
		}
	}
	divisor := ref.Divisor
	if divisor.IsZero() {
		divisor = resource.MustParse("1")
	}
	if name == "cpu" {
		return fmt.Sprint(int64(math.Ceil(float64(q.MilliValue()) / float64(divisor.MilliValue())))), nil
	}
	return fmt.Sprint(int64(math.Ceil(float64(q.Value()) / float64(divisor.Value())))), nil
}

func (d downwardAPI) defaultLimit(name corev1.ResourceName) (resource.Quantity, error) {
	q := effective(corev1.ResourceRequirements{}, d.pod.Spec.Resources).Limits[name]
	if !q.IsZero() || podspec.PageSize(name) > 0 {
		return q, nil
	}
	if self := d.cluster.Self(); self != nil {
		if q, ok := self.Status.Allocatable[name]; ok {
			return q, nil
		}
	}
	return resource.Quantity{}, fmt.Errorf("limits.%s: the node has not reported its allocatable resources yet", name)
}

func commaList(addresses []netip.Addr) string {
	texts := make([]string, len(addresses))
	for i, a := range addresses {
		texts[i] = a.String()
	}
	return strings.Join(texts, ",")
}
