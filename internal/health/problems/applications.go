package problems

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/wherry-project/wherry/internal/api"
)

// applicationMayBeUnready is mayBeUnready for an Application of Argo CD.
func applicationMayBeUnready(encoded []byte) bool {
	signs := []string{`Error"`, `"Failed"`, `"retryCount"`, `"Degraded"`, `"Progressing"`, `"Missing"`, `"Unknown"`}
	return slices.ContainsFunc(signs, func(sign string) bool { return bytes.Contains(encoded, []byte(sign)) })
}

// applicationReadiness derives the condition Ready, which an Application of Argo CD lacks. It returns nil if Argo CD has not
// looked at the Application. Being out of sync is no failure, since a person may sync by hand.
func applicationReadiness(obj *api.Dynamic) condition {
	status := func(path ...string) string {
		text, _, _ := unstructured.NestedString(obj.Content, append([]string{"status"}, path...)...)
		return text
	}
	ready := func(value, message, since string) condition {
		return condition{"status": value, "message": message, "lastTransitionTime": since}
	}
	for _, entry := range listAt(obj, "status", "conditions") {
		fields, _ := entry.(map[string]any)
		if c := condition(fields); strings.HasSuffix(c.text("type"), "Error") {
			return ready("False", c.text("type")+": "+c.text("message"), c.text("lastTransitionTime"))
		}
	}
	phase := status("operationState", "phase")
	_, retried, _ := unstructured.NestedFieldNoCopy(obj.Content, "status", "operationState", "retryCount")
	retrying := phase == "Running" && retried
	syncFailed := phase == "Failed" || phase == "Error" || retrying
	if syncFailed && status("sync", "status") != "Synced" {
		return ready("False", "its sync has failed: "+status("operationState", "message"), status("operationState", "startedAt"))
	}
	health := status("health", "status")
	since := status("health", "lastTransitionTime")
	switch health {
	case "":
		return nil
	case "Degraded":
		return ready("False", cmp.Or(status("health", "message"), "its health is Degraded"), since)
	case "Progressing", "Missing", "Unknown":
		return ready("Unknown", "its health is "+health, since)
	default:
		return ready("True", "", since)
	}
}
