// Package projects has the labels and annotations by which the command line, the control plane and the nodes recognize the objects of
// a Compose project.
package projects

const (
	// ProjectLabel names the Compose project to which a namespace or an object belongs.
	ProjectLabel = "compose.wherry.dev/project"
	// ContentLabel identifies the purpose and the contents of a service's Secret, whose name is random.
	ContentLabel = "compose.wherry.dev/content"
	// ServiceLabel names the workload of a Compose service, on its pods and on the objects that belong to it.
	ServiceLabel = "compose.wherry.dev/service"
	// SourceAnnotation names the volume or path of a Compose file for which a claim was created.
	SourceAnnotation = "compose.wherry.dev/source"
	// ImagesAnnotation ties the names of the images in a pod of a Compose project to their IDs, so that only `up` changes an image.
	ImagesAnnotation = "compose.wherry.dev/images"
)
