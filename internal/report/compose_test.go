package report

import "testing"

func TestInComposeTerms(t *testing.T) {
	const unchanged = "the image my/pod:1 on pod.example, \"a pod\", `wherry top pods`, podman, pod-a, Pod Security"
	got := InComposeTerms("the pod's Deployment has no pods, nor has job/db. " + unchanged)
	if want := "the container's service has no containers, nor has service db. " + unchanged; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
