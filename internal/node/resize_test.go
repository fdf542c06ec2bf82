package node

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/node/eviction"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime/shim"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func cpuAndMemory(cpu, memory string) corev1.ResourceList {
	return corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse(memory)}
}

func requesting(name, cpu, memory string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: name, UID: types.UID(name)},
		Spec: corev1.PodSpec{Containers: []corev1.Container{
			{Resources: corev1.ResourceRequirements{Requests: cpuAndMemory(cpu, memory)}},
		}},
	}
}

func TestRoom(t *testing.T) {
	others := []*corev1.Pod{requesting("a", "500m", "100Mi"), requesting("b", "200m", "0")}
	for _, tt := range []struct {
		name                           string
		had, cpu, memory, reason, text string
	}{
		{"fits", "0", "1", "100Mi", "", ""},
		{"fits exactly", "0", "1300m", "924Mi", "", ""},
		{"processors in use", "0", "1301m", "1Mi", "Deferred", "cpu, requested: 1301, used: 700, capacity: 2000"},
		{"memory in use", "0", "1", "925Mi", "Deferred", "memory, requested: "},
		{"more processors than the node has", "0", "2001m", "1Mi", "Infeasible", "capacity: cpu, requested: 2001, capacity: 2000"},
		{"more memory than the node has", "0", "2", "2Gi", "Infeasible", "capacity: memory"},
		{"shrinks", "4", "3", "1Mi", "", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := room(requesting("p", tt.cpu, tt.memory), requesting("p", tt.had, "0"), others, cpuAndMemory("2", "1Gi"))
			if got.Reason != tt.reason || !strings.Contains(got.Message, tt.text) {
				t.Errorf("cpu %s, memory %s: %+v, want %q with %q", tt.cpu, tt.memory, got, tt.reason, tt.text)
			}
		})
	}
}

// TestDeferredResizes checks that waiting resizes take no room, and get it in their order as pods end or
// shrink.
func TestDeferredResizes(t *testing.T) {
	dir := t.TempDir()
	faketime.Test(t, func(t *testing.T) {
		n := New(Config{Name: "n1", DataDir: dir}, Parts{Log: slog.New(slog.DiscardHandler)})
		put := func(obj api.Object) {
			time.Sleep(time.Second)
			n.Apply(nodelink.Update{Put: []api.Object{obj}})
		}
		granted := func(want string) {
			t.Helper()
			got := ""
			for _, name := range strings.Split("abcde", "") {
				got += n.pods.workers[name].allocated.Spec.Containers[0].Resources.Requests.Cpu().String()
			}
			if got != want {
				t.Errorf("the pods have %s processors, want %s", got, want)
			}
		}
		put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}, Status: corev1.NodeStatus{Allocatable: cpuAndMemory("12", "10")}})
		for name, cpu := range map[string]string{"a": "8", "b": "1", "c": "1", "d": "1", "e": "1"} {
			p := requesting(name, cpu, "2")
			put(p)
			n.pods.workers[name] = &worker{Worker: podworker.New(n.shared, p, nil), pod: p, allocated: p}
		}
		guaranteed := requesting("d", "8", "2")
		important := requesting("e", "8", "2")
		guaranteed.Status.QOSClass = corev1.PodQOSGuaranteed
		important.Spec.Priority = new(int32(1))
		for _, p := range []*corev1.Pod{requesting("c", "8", "2"), requesting("b", "8", "2"), guaranteed, important} {
			put(p)
		}
		granted("81111")
		n.report(n.pods.pods["a"], &corev1.PodStatus{Phase: corev1.PodSucceeded}, false)
		granted("81118")
		put(requesting("e", "1", "2"))
		granted("81181")
		put(requesting("d", "1", "2"))
		granted("81811")
		put(requesting("c", "1", "6")) // waits for memory, and keeps the processors that b waits for
		granted("81811")
		put(requesting("d", "1", "0"))
		granted("88111")
	})
}

func TestResourcesOfTheNode(t *testing.T) {
	st := &corev1.NodeStatus{Capacity: cpuAndMemory("2", "1Gi"), Allocatable: cpuAndMemory("1", "512Mi")}
	addHugePages(st.Capacity, st.Allocatable, map[int64]int64{2 << 20: 12 << 20})
	if got := fmt.Sprint(st.Allocatable.Memory(), st.Allocatable.Name("hugepages-2Mi", "")); got != "500Mi 12Mi" {
		t.Errorf("allocatable %s", got)
	}
	for _, tt := range []struct {
		name                  string
		capacity, allocatable string
		own, want             bool
	}{
		{"all is allocatable", "2", "2", false, false},
		{"added by an administrator", "2", "0", false, true},
		{"reported by the node", "2", "1", true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			st.Capacity["example.com/x"] = resource.MustParse(tt.capacity)
			st.Allocatable["example.com/x"] = resource.MustParse(tt.allocatable)
			var own corev1.ResourceList
			if tt.own {
				own = st.Capacity
			}
			if got := extendedChanged(st, own); got != tt.want {
				t.Errorf("capacity %s, allocatable %s: %v, want %v", tt.capacity, tt.allocatable, got, tt.want)
			}
		})
	}
}

// The memory limit of all pods follows the huge pages, also after a failure.
func TestHugePagesAreSetAside(t *testing.T) {
	var limits []int64
	r := &hugePageReserve{log: slog.New(slog.DiscardHandler), limitMemory: func(bytes int64) error {
		limits = append(limits, bytes>>20)
		if len(limits) == 1 {
			return errors.New("busy")
		}
		return nil
	}}
	r.monitor = eviction.New(eviction.Options{PodsMemory: 1000 << 20, Meter: stats.NewMeter(shim.Cgroups{})}, eviction.Node{Log: r.log})
	for _, pages := range []string{"0", "200Mi", "200Mi", "200Mi", "2Gi", "0"} {
		capacity := cpuAndMemory("2", "4Gi")
		capacity["hugepages-2Mi"] = resource.MustParse(pages)
		r.setAside(capacity)
	}
	if got := fmt.Sprint(limits); got != "[800 800 100 1000]" {
		t.Errorf("the limits were %s MiB", got)
	}
}
