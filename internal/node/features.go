package node

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// kernelAtLeast reports whether a kernel's release, such as 6.1.0-18-amd64, is the given version or newer.
func kernelAtLeast(release string, major, minor int) bool {
	var a, b int
	if _, err := fmt.Sscanf(release, "%d.%d", &a, &b); err != nil {
		return false
	}
	if a != major {
		return a > major
	}
	return b >= minor
}

// checkUserNamespaces returns why the kernel cannot give pods user namespaces, or nil. limit is the value
// of the sysctl user.max_user_namespaces, or "" if the kernel lacks it.
func checkUserNamespaces(release, limit string) error {
	switch {
	case !kernelAtLeast(release, 5, 19):
		return fmt.Errorf("the node has Linux %s, but id-mapped layers need 5.19 or newer", release)
	case limit == "" || limit == "0":
		return errors.New("the node's kernel allows no user namespaces; raise the sysctl user.max_user_namespaces and restart noded")
	}
	return nil
}

// describeRuntime adds the runtime's features to a status. The handler without a name is that of pods
// without a RuntimeClass.
func describeRuntime(st *corev1.NodeStatus, userNamespaces bool) {
	st.Features = &corev1.NodeFeatures{SupplementalGroupsPolicy: new(true)}
	for _, name := range []string{"", "runc"} {
		st.RuntimeHandlers = append(st.RuntimeHandlers, corev1.NodeRuntimeHandler{
			Name: name,
			Features: &corev1.NodeRuntimeHandlerFeatures{
				RecursiveReadOnlyMounts: new(kernelAtLeast(st.NodeInfo.KernelVersion, 5, 12)),
				UserNamespaces:          new(userNamespaces),
			},
		})
	}
}
