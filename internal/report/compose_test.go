package report

import "testing"

func TestInComposeTerms(t *testing.T) {
	const kept = "the image my/pod:1 on pod.example, \"a pod\", `wherry top pods`, podman, pod-a, Pod Security"
	got := InComposeTerms("the pod's Deployment has no pods, nor has job/db. " + kept)
	if want := "the container's service has no containers, nor has service db. " + kept; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
