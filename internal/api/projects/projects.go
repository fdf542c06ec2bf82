// Package projects has the labels and annotations by which the command line, the control plane and the nodes recognize the objects of
// a Compose project.
package projects

const (
	// ProjectLabel names the Compose project to which a namespace or an object belongs.
	ProjectLabel = "compose.wherry.dev/project"
	// ServiceLabel names the workload of a Compose service, on its pods and on the objects that belong to it.
	ServiceLabel = "compose.wherry.dev/service"
	// OwnerLabel names the namespace of the Compose project that has put a Service into the namespace of a shared network.
	OwnerLabel = "compose.wherry.dev/owner"
	// SharedNetworkLabel marks the namespace that has the names of a network that Compose projects share.
	SharedNetworkLabel = "compose.wherry.dev/shared-network"
	// SourceAnnotation names the volume or path of a Compose file for which a claim was created.
	SourceAnnotation = "compose.wherry.dev/source"
	// ImagesAnnotation lists the IDs of the images in a pod of a Compose project, so that a new image replaces the pod.
	ImagesAnnotation = "compose.wherry.dev/images"
)
