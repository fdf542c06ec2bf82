package podworker

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// A shutdown of the machine ends the containers but not the pods: after the reboot they run again
// according to their restart policy, whatever their exit code was.
func TestHaltAndReboot(t *testing.T) {
	always := corev1.RestartPolicyAlways
	onFailure := corev1.RestartPolicyOnFailure
	never := corev1.RestartPolicyNever
	hooked := con("a", "serve")
	hooked.Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: []string{"run", "4s"}}}}
	sidecar := podOf(always, con("a", "serve"))
	sidecar.Spec.InitContainers = []corev1.Container{side("s", "serve")}
	patient := podOf(always, con("a", "deaf"))
	hour := int64(3600)
	patient.Spec.TerminationGracePeriodSeconds = &hour
	for name, c := range map[string]struct {
		pod          *corev1.Pod
		takes        time.Duration
		halted, then string
	}{
		"always": {podOf(always, con("a", "serve")), 0, "Running | a NodeShutdown/0",
			"Running Ready | a Running last NodeShutdown/0 #1 ready"},
		"on failure": {podOf(onFailure, con("a", "serve")), 0, "Running | a NodeShutdown/0",
			"Running Ready | a Running last NodeShutdown/0 #1 ready"},
		"never": {podOf(never, con("a", "serve")), 0, "Failed | a NodeShutdown/0", "Failed | a NodeShutdown/0"},
		"completed": {podOf(onFailure, con("a", "true"), con("b", "serve")), 0, "Running | a Completed/0 | b NodeShutdown/0",
			"Running | a Completed/0 | b Running last NodeShutdown/0 #1 ready"},
		"hook": {podOf(always, hooked), 4 * time.Second, "Running | a NodeShutdown/0",
			"Running Ready | a Running last NodeShutdown/0 #1 ready"},
		"sidecar": {sidecar, 0, "Running | s NodeShutdown/0 | a NodeShutdown/0",
			"Running Ready | s Running last NodeShutdown/0 #1 ready | a Running last NodeShutdown/0 #1 ready"},
		"deaf": {patient, 20 * time.Second, "Running | a NodeShutdown/137",
			"Running Ready | a Running last NodeShutdown/137 #1 ready"},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				w := b.run(c.pod)
				synctest.Wait()
				began := time.Now()
				w.Halt(20 * time.Second)
				<-w.Halted()
				if took := time.Since(began); took != c.takes {
					t.Errorf("took %v, want %v", took, c.takes)
				}
				b.is(c.pod, c.halted)
				time.Sleep(time.Minute)
				b.is(c.pod, c.halted) // nothing starts now
				b.reboot(b.stored(c.pod))
				b.is(c.pod, c.then)
			})
		})
	}
}

// A shutdown does not count as a failure: after the reboot a container that was restarted often
// starts without back-off.
func TestHaltResetsBackOff(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "run", "20s", "fail"))
		w := b.run(p)
		time.Sleep(155 * time.Second) // it ends at 20, 40, 70 and 110 s, and pauses for 0, 10, 20 and 40 s
		b.is(p, "Running Ready | a Running last Error/1 #4 ready")
		w.Halt(time.Minute)
		<-w.Halted()
		b.reboot(b.stored(p))
		b.is(p, "Running Ready | a Running last NodeShutdown/1 #5 ready")
	})
}

// A halt can shorten a stop that is already in progress.
func TestHaltHurries(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "deaf"))
		w := b.run(p)
		synctest.Wait()
		w.Want(deleted(b.stored(p), 300))
		b.forget()
		w.Halt(time.Minute)
		time.Sleep(5 * time.Second)
		w.Halt(0)
		<-w.Halted()
		b.happened("5s killed a")
		b.is(p, "Failed | a Error/137")
	})
}
