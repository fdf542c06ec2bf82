package projects

import "time"

// ServicesAnnotation describes the Compose services of a Deployment or Job, as JSON, for the commands that work
// without the Compose file.
const ServicesAnnotation = "compose.wherry.dev/services"

// RecordName names the ConfigMap in which `wherry compose up` records a project.
const RecordName = "wherry-compose"

// Described is a Compose service in ServicesAnnotation. Any editor of the namespace can choose its texts.
type Described struct {
	Name      string `json:"name"`
	Container string `json:"container"`
	// Unhealthy is the time after which Docker would call a container unhealthy that has never passed its check.
	Unhealthy time.Duration `json:"unhealthy"`
}

// ServicesOf returns the services in the annotations of a workload, or nil if `wherry compose up` has not written them.
func ServicesOf(annotations map[string]string) []Described {
	var description struct {
		Services []Described `json:"services"`
	}
	if !parseAnnotation(annotations[ServicesAnnotation], &description) {
		return nil
	}
	return description.Services
}
