package podworker

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// restartsAll gives a container a rule that restarts all containers when it fails.
func restartsAll(c corev1.Container) corev1.Container {
	if c.RestartPolicy == nil {
		c.RestartPolicy = new(corev1.ContainerRestartPolicyNever)
	}
	c.RestartPolicyRules = []corev1.ContainerRestartRule{{
		Action:    corev1.ContainerRestartRuleActionRestartAllContainers,
		ExitCodes: &corev1.ContainerRestartRuleOnExitCodes{Operator: "NotIn", Values: []int32{0}},
	}}
	return c
}

func TestRestartAll(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyNever, restartsAll(con("a", "run", "15m", "fail")), restartsAll(con("b", "deaf")), con("c", "true"))
		p.Spec.InitContainers = []corev1.Container{con("i", "run", "10s"), con("j", "true"), side("s", "deaf")}
		b.run(p)
		time.Sleep(15*time.Minute + 11*time.Second)
		const waiting = "Pending | i Running last Completed/0 #1 | j PodInitializing last Completed/0 | " +
			"s PodInitializing last RestartingAllContainers/137 | a PodInitializing last Error/1 | " +
			"b PodInitializing last RestartingAllContainers/137 | c PodInitializing last Completed/0"
		b.is(p, waiting)
		b.restart(b.stored(p))
		if got := words(b.status(p)); strings.Count(got, "Running") != 1 || strings.Count(got, "#") != 1 {
			t.Errorf("after a restart of noded: %s", got)
		}
		time.Sleep(time.Minute)
		b.is(p, "Running | i Completed/0 last Completed/0 #1 ready | j Completed/0 last Completed/0 #1 ready | "+
			"s Running last RestartingAllContainers/137 #1 ready | a Running last Error/1 #1 ready | "+
			"b Running last RestartingAllContainers/137 #1 ready | c Completed/0 last Completed/0 #1")
		if !hasCondition(b.status(p), corev1.AllContainersRestarting, corev1.ConditionFalse) || b.had("SandboxChanged") {
			t.Errorf("conditions %v, events %v", b.status(p).Conditions, b.events)
		}
		time.Sleep(time.Hour)
		// Two of each, and one that the restart of noded has left.
		if list, err := b.rt.List(b.ctx); err != nil || len(list[0].Containers) > 2*6+6 {
			t.Errorf("old runs are left: %v, %v", list, err)
		}
	})
}

func TestRestartAllIsResumed(t *testing.T) {
	p := podOf(corev1.RestartPolicyNever, restartsAll(con("a")), con("b"))
	s := newState(p, &p.Status, nil, lastBackOff, time.Now())
	s.restartAll(p)
	s = newState(p, status(p, &s, nil, time.Now()), nil, lastBackOff, time.Now())
	if got := plan(p, &s, time.Now()); got.kind != startOver {
		t.Errorf("the next step is %v", got)
	}
}

// The node kills a sidecar when the other containers are done. That exit must not restart them.
func TestRestartAllLetsThePodEnd(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyNever, con("a", "true"))
		p.Spec.InitContainers = []corev1.Container{restartsAll(side("s", "deaf"))}
		b.run(p)
		time.Sleep(time.Minute)
		b.is(p, "Succeeded | s Error/137 | a Completed/0")
	})
}

func TestMaxRestartDelay(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.node.MaxRestartDelay = 4 * time.Second
		p := podOf(corev1.RestartPolicyAlways, con("a", "false"))
		b.run(p)
		time.Sleep(10 * time.Second)
		b.is(p, "Running | a CrashLoopBackOff last Error/1 #3")
		b.restart(b.stored(p))
		time.Sleep(8 * time.Second)
		b.is(p, "Running | a CrashLoopBackOff last Error/1 #5")
	})
}
