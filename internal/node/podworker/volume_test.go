package podworker

import (
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
)

// mountAll lets the pod's first container mount every volume.
func mountAll(p *corev1.Pod) {
	for _, v := range p.Spec.Volumes {
		p.Spec.Containers[0].VolumeMounts = append(p.Spec.Containers[0].VolumeMounts,
			corev1.VolumeMount{Name: v.Name, MountPath: "/" + v.Name})
	}
}

// withSecret returns a pod with the volume v, which no container mounts, of the Secret s.
func withSecret() *corev1.Pod {
	p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
	p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "s"}}}}
	return p
}

func TestUnmountedVolumeIsNotSetUp(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := withSecret()
		debug := con("look", "serve")
		b.run(p)
		b.is(p, "Running Ready | a Running ready")
		debug.VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
		p = with(b.stored(p), debug, "")
		b.reboot(p) // the ephemeral container's volume does not hold back the others
		if st := b.status(p); !b.had(`secret "s" not found`) || st.ContainerStatuses[0].State.Running == nil {
			t.Errorf("status %s, happened %v", words(st), b.events)
		}
		b.cl.secrets["demo/s"] = &corev1.Secret{}
		b.workers["uid-1"].Refresh()
		if !b.had("Started container look") {
			t.Errorf("happened %v", b.events)
		}
	})
}

func TestFailedSetUpIsInTheStatusWhileItLasts(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := withSecret()
		mountAll(p)
		setUp := func() *corev1.PodCondition {
			synctest.Wait()
			return podstate.Condition(&corev1.Pod{Status: *b.status(p)}, corev1.PodReadyToStartContainers)
		}
		w := b.run(p)
		if c := setUp(); c.Reason != failedMount || !strings.Contains(c.Message, `secret "s" not found`) {
			t.Errorf("without the Secret, the condition is %+v, want the failure", c)
		}
		b.cl.secrets["demo/s"] = &corev1.Secret{}
		w.Refresh()
		if c := setUp(); c.Status != corev1.ConditionTrue || c.Message != "" {
			t.Errorf("with the Secret, the condition is %+v, want no failure", c)
		}
	})
}

func TestRelativePathsStartAtTheRoot(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.cl.secrets["demo/s"] = &corev1.Secret{}
		p := withSecret()
		c := &p.Spec.Containers[0]
		c.VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "data"}}
		c.TerminationMessagePath = "message"
		b.run(p)
		b.is(p, "Running Ready | a Running ready")
	})
}

func TestFailedRefreshBacksOff(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.cl.secrets["demo/s"] = &corev1.Secret{}
		p := withSecret()
		mountAll(p)
		w := b.run(p)
		b.is(p, "Running Ready | a Running ready")
		delete(b.cl.secrets, "demo/s")
		w.Refresh()
		time.Sleep(5 * time.Minute)
		if n := b.count(`secret "s" not found`); n != 6 { // after 0, 10, 30, 70, 150 and 270 s
			t.Errorf("%d attempts", n)
		}
	})
}

func TestMountsInStatus(t *testing.T) {
	p := podOf(corev1.RestartPolicyAlways, con("a"))
	p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{
		{Name: "v", MountPath: "/a"},
		{Name: "v", MountPath: "/b", ReadOnly: true},
		{Name: "w", MountPath: "/c", ReadOnly: true, RecursiveReadOnly: new(corev1.RecursiveReadOnlyIfPossible)},
	}
	want := []corev1.VolumeMountStatus{
		{Name: "v", MountPath: "/a"},
		{Name: "v", MountPath: "/b", ReadOnly: true, RecursiveReadOnly: new(corev1.RecursiveReadOnlyDisabled)},
		{Name: "w", MountPath: "/c", ReadOnly: true, RecursiveReadOnly: new(corev1.RecursiveReadOnlyEnabled)},
	}
	s := newState(p, &p.Status, nil, lastBackOff, time.Time{})
	if got := status(p, &s, nil, time.Time{}).ContainerStatuses[0].VolumeMounts; !reflect.DeepEqual(got, want) {
		t.Errorf("mounts %v, want %v", got, want)
	}
}
