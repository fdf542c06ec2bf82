package podworker

import (
	"fmt"
	"maps"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumes"
)

// processesEndWithin is how long the processes of a pod that was deleted by force are expected to last. It is well above maxBusy.
const processesEndWithin = 30 * time.Second

// endedMemory has the pods that still hold memory, although no quota counts them because they were deleted by force. The new pods
// of their namespace wait for that memory. Otherwise a tenant could multiply its quota by replacing pods faster than the node removes them.
// Only pods with a memory limit matter, because a quota on memory admits no others.
//
// The zero value is ready, and it is safe for concurrent use.
type endedMemory struct {
	mu sync.Mutex
	// pods has the pods by the channel that is closed when their processes and volumes have been removed.
	pods map[<-chan struct{}]endedPod
}

type endedPod struct {
	namespace, name string
	// until ends the wait. A pod that takes longer is assumed to have freed its memory, and to wait for the disk or a driver.
	until time.Time
}

// podMemory describes the memory that a pod can hold.
type podMemory struct {
	namespace, name string
	limited         bool
}

func memoryOf(pod *corev1.Pod) podMemory {
	return podMemory{namespace: pod.Namespace, name: pod.Name, limited: podLimits(pod).Memory > 0}
}

// add counts a pod until freed is closed. A second call for the pod does not prolong the wait.
func (e *endedMemory) add(freed <-chan struct{}, m podMemory) {
	if !m.limited {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	maps.DeleteFunc(e.pods, func(freed <-chan struct{}, _ endedPod) bool { return isClosed(freed) })
	if e.pods == nil {
		e.pods = map[<-chan struct{}]endedPod{}
	}
	if _, known := e.pods[freed]; !known {
		e.pods[freed] = endedPod{namespace: m.namespace, name: m.name, until: time.Now().Add(processesEndWithin)}
	}
}

// check returns an error while a new pod must wait.
func (e *endedMemory) check(m podMemory) error {
	if !m.limited {
		return nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for freed, pod := range e.pods {
		if pod.namespace == m.namespace && !isClosed(freed) && time.Now().Before(pod.until) {
			return fmt.Errorf("%w until the node has freed the memory of the former pod %s", volumes.ErrWaiting, pod.name)
		}
	}
	return nil
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
