package podworker

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/runtime"
)

// TestDevicesOfEndedPod checks that another pod can have the devices as soon as the end of a pod is reported.
func TestDevicesOfEndedPod(t *testing.T) {
	inBubble(t, func(b *bed) {
		d := &fakeDevices{pods: map[string]string{}}
		b.node.Devices = d
		var ended atomic.Bool
		report := b.node.Report
		b.node.Report = func(p *corev1.Pod, st *corev1.PodStatus, final bool) {
			if st.Phase == corev1.PodSucceeded && d.count() > 0 {
				t.Error("the pod has ended and still has devices")
			}
			if st.Phase == corev1.PodSucceeded {
				ended.Store(true)
			}
			report(p, st, final)
		}
		b.run(podOf(corev1.RestartPolicyNever, dongles(con("a", "true"))))
		time.Sleep(time.Minute)
		if !ended.Load() {
			t.Error("the pod has not ended")
		}
	})
}

// absentDriver holds the claims of a pod until it returns.
type absentDriver struct {
	ResourceClaims
	returned, freed atomic.Bool
}

func (*absentDriver) Prepare(context.Context, *corev1.Pod, bool) error              { return nil }
func (*absentDriver) CDI(*corev1.Pod, *corev1.Container) ([]string, error)          { return nil, nil }
func (*absentDriver) Health(*corev1.Pod, *corev1.Container) []corev1.ResourceStatus { return nil }
func (d *absentDriver) Holds(string) bool                                           { return !d.freed.Load() }

func (d *absentDriver) Free(context.Context, string) error {
	if !d.returned.Load() {
		return errors.New("the driver is not registered")
	}
	d.freed.Store(true)
	return nil
}

// A pod's end frees its ResourceClaims for other pods, so the node reports the end only after the driver has unprepared them.
func TestPodEndsAfterItsClaimsAreUnprepared(t *testing.T) {
	inBubble(t, func(b *bed) {
		d := &absentDriver{}
		b.node.Devices = &fakeDevices{pods: map[string]string{}}
		b.node.ResourceClaims = d
		var ended atomic.Bool
		report := b.node.Report
		b.node.Report = func(p *corev1.Pod, st *corev1.PodStatus, final bool) {
			ended.Store(st.Phase == corev1.PodSucceeded)
			report(p, st, final)
		}
		b.run(podOf(corev1.RestartPolicyNever, dongles(con("a", "true"))))
		time.Sleep(time.Hour)
		if ended.Load() {
			t.Error("the pod has ended while its claims are prepared")
		}
		d.returned.Store(true)
		time.Sleep(time.Hour)
		if !ended.Load() {
			t.Error("the pod has not ended after the driver's return")
		}
	})
}

// An eviction outlasts noded, although the API has not seen the pod's end yet.
func TestEvictedPodWithPreparedClaimsStaysEvicted(t *testing.T) {
	for _, policy := range []corev1.RestartPolicy{corev1.RestartPolicyAlways, corev1.RestartPolicyNever} {
		inBubble(t, func(b *bed) {
			d := &absentDriver{}
			b.node.Devices = &fakeDevices{pods: map[string]string{}}
			b.node.ResourceClaims = d
			p := podOf(policy, dongles(con("a", "deaf")))
			w := b.run(p)
			b.is(p, "Running Ready | a Running ready")
			w.Evict(Eviction{Message: "The node was low. ", Disrupted: true})
			time.Sleep(time.Hour)

			b.reboot(b.stored(p))
			d.returned.Store(true)
			time.Sleep(time.Hour)

			b.is(p, "Failed(Evicted) | a Error/137")
			if podstate.Condition(b.stored(p), corev1.DisruptionTarget) == nil {
				t.Errorf("%s: the pod has lost the condition DisruptionTarget", policy)
			}
		})
	}
}

// fakeDevices is a node with one device; err is the error of the next allocations.
type fakeDevices struct {
	mu   sync.Mutex
	err  error
	pods map[string]string
}

// count returns how many pods have devices.
func (d *fakeDevices) count() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.pods)
}

func (d *fakeDevices) fail(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = err
}

func (d *fakeDevices) Allocate(_ context.Context, podID string, containers []devices.Container) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.err == nil {
		d.pods[podID] = fmt.Sprint(containers)
	}
	return d.err
}

func (d *fakeDevices) Health(string, string) map[string]map[string]string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.err != nil {
		return map[string]map[string]string{"example.com/dongle": {"7": "Unhealthy"}}
	}
	return map[string]map[string]string{"example.com/dongle": {"7": "Healthy"}}
}

func TestDeviceHealth(t *testing.T) {
	inBubble(t, func(b *bed) {
		d := &fakeDevices{pods: map[string]string{}}
		b.node.Devices = d
		p := podOf(corev1.RestartPolicyAlways, dongles(con("a", "serve")))
		w := b.run(p)
		for _, want := range []corev1.ResourceHealthStatus{"Healthy", "Unhealthy"} {
			b.is(p, "Running Ready | a Running ready")
			if got := b.status(p).ContainerStatuses[0].AllocatedResourcesStatus; len(got) != 1 || got[0].Resources[0].Health != want {
				t.Errorf("the devices are %v, want %s", got, want)
			}
			d.mu.Lock()
			d.err = devices.ErrWaiting
			d.mu.Unlock()
			w.DevicesChanged()
		}
	})
}

func (d *fakeDevices) Prepare(context.Context, string, string, ...string) (devices.Options, error) {
	return devices.Options{
		Env:    map[string]string{"DEVICE": "7", "MINE": "no"},
		Mounts: []devices.Mount{{Source: "/opt/driver", Target: "/driver", ReadOnly: true}},
		Devices: []devices.Device{
			{Source: "/dev/null", Target: "/dev/dongle", Access: "rw"},
		},
	}, nil
}

func (d *fakeDevices) Free(podID string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.pods, podID)
	return nil
}

func dongles(c corev1.Container) corev1.Container {
	c.Resources.Limits = corev1.ResourceList{"example.com/dongle": resource.MustParse("1")}
	c.Env = []corev1.EnvVar{{Name: "MINE", Value: "yes"}}
	return c
}

func TestDevices(t *testing.T) {
	inBubble(t, func(b *bed) {
		d := &fakeDevices{pods: map[string]string{}}
		b.node.Devices = d
		p := podOf(corev1.RestartPolicyAlways, dongles(con("a", "serve")))
		p.Spec.InitContainers = []corev1.Container{dongles(con("i", "true"))}
		w := b.run(p)
		b.is(p, "Running Ready | i Completed/0 ready | a Running ready")
		if got, want := d.pods["uid-1"], "[{i true map[example.com/dongle:1]} {a false map[example.com/dongle:1]}]"; got != want {
			t.Errorf("allocated %s, want %s", got, want)
		}
		cfg := runtime.ContainerConfig{Env: []string{"MINE=yes"}}
		if err := w.devices.addTo(t.Context(), p, &p.Spec.Containers[0], nil, &cfg); err != nil {
			t.Fatal(err)
		}
		if got, want := fmt.Sprintf("%v %+v %+v", cfg.Env, cfg.Mounts, cfg.Devices), "[MINE=yes DEVICE=7] "+
			"[{Source:/opt/driver Target:/driver Type: ReadOnly:true RecursiveReadOnly:false Propagation: Options:[] "+
			"Shifted:false NoLinks:false Layers:[] SubPath:}] "+
			"[{Source:/dev/null Target:/dev/dongle Access:rw}]"; got != want {
			t.Errorf("the container has\n%s, want\n%s", got, want)
		}
		w.Want(deleted(b.stored(p), 1))
		time.Sleep(5 * time.Second)
		b.removed(p, w)
		if d.count() > 0 {
			t.Errorf("devices are still assigned: %v", d.pods)
		}
	})
}

func TestNoDevices(t *testing.T) {
	inBubble(t, func(b *bed) {
		d := &fakeDevices{pods: map[string]string{}, err: fmt.Errorf("%w of example.com/dongle", devices.ErrWaiting)}
		b.node.Devices = d
		p := podOf(corev1.RestartPolicyAlways, dongles(con("a", "serve")))
		b.run(p)
		b.is(p, "Pending | a ContainerCreating")
		d.fail(errors.New("none is left"))
		time.Sleep(time.Minute)
		b.is(p, "Failed(UnexpectedAdmissionError)")
		if got := b.status(p).Message; got != "Pod was rejected: Allocate failed due to none is left, which is unexpected" {
			t.Error(got)
		}
	})
}
