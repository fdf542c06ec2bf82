package podworker

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// is compares the newest status, as formatted by words.
func (b *bed) is(pod *corev1.Pod, want string) {
	b.t.Helper()
	synctest.Wait()
	if got := words(b.status(pod)); got != want {
		b.t.Errorf("after %v: status\n     %s\nwant %s", time.Since(b.began), got, want)
	}
}

// history compares all statuses so far.
func (b *bed) history(pod *corev1.Pod, want ...string) {
	b.t.Helper()
	synctest.Wait()
	b.mu.Lock()
	defer b.mu.Unlock()
	if got := b.seen[string(pod.UID)]; !slices.Equal(got, want) {
		b.t.Errorf("statuses\n     %s\nwant %s", strings.Join(got, "\n     "), strings.Join(want, "\n     "))
	}
}

// happened compares the events and the notes of programs, and then clears them.
func (b *bed) happened(want ...string) {
	b.t.Helper()
	synctest.Wait()
	b.mu.Lock()
	defer b.mu.Unlock()
	if !slices.Equal(b.events, want) {
		b.t.Errorf("happened\n     %s\nwant %s", strings.Join(b.events, "\n     "), strings.Join(want, "\n     "))
	}
	b.events = nil
}

// had reports whether something happened.
func (b *bed) had(text string) bool {
	synctest.Wait()
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.ContainsFunc(b.events, func(e string) bool { return strings.Contains(e, text) })
}

// count returns how often something happened.
func (b *bed) count(text string) (n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, e := range b.events {
		if strings.HasSuffix(e, text) {
			n++
		}
	}
	return n
}

func (b *bed) forget() {
	synctest.Wait()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.events = nil
}

// removed checks that nothing is left of a pod after the API has deleted it.
func (b *bed) removed(pod *corev1.Pod, w *Worker) {
	b.t.Helper()
	synctest.Wait()
	b.mu.Lock()
	gone := b.gone[string(pod.UID)]
	b.mu.Unlock()
	if !gone {
		b.t.Errorf("after %v the end was not reported: %s", time.Since(b.began), words(b.status(pod)))
	}
	w.Want(nil)
	synctest.Wait()
	select {
	case <-w.Done():
	default:
		b.t.Errorf("the worker has not ended")
	}
	b.empty(pod)
}

func (b *bed) empty(pod *corev1.Pod) {
	b.t.Helper()
	list, err := b.rt.List(b.ctx)
	if err != nil || len(list) > 0 {
		b.t.Errorf("left in the runtime: %v, %v", list, err)
	}
	b.net.mu.Lock()
	defer b.net.mu.Unlock()
	if len(b.net.pods) > 0 {
		b.t.Errorf("left in the network: %v", b.net.pods)
	}
	for _, dir := range []string{filepath.Join(b.node.Dir, string(pod.UID)), LogDir(b.node.LogDir, pod)} {
		if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
			b.t.Errorf("%s is left: %v", dir, err)
		}
	}
}

// words formats a status briefly: phase, reason, readiness and the containers.
func words(st *corev1.PodStatus) string {
	out := string(st.Phase)
	if st.Reason != "" {
		out += "(" + st.Reason + ")"
	}
	for _, c := range st.Conditions {
		if c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue {
			out += " Ready"
		}
	}
	for _, c := range slices.Concat(st.InitContainerStatuses, st.ContainerStatuses) {
		out += " | " + c.Name + " " + stateWords(c.State)
		if c.LastTerminationState.Terminated != nil {
			out += " last " + stateWords(c.LastTerminationState)
		}
		if c.RestartCount > 0 {
			out += fmt.Sprintf(" #%d", c.RestartCount)
		}
		if c.Ready {
			out += " ready"
		}
	}
	return out
}

func stateWords(s corev1.ContainerState) string {
	switch {
	case s.Waiting != nil:
		return s.Waiting.Reason
	case s.Running != nil:
		return "Running"
	case s.Terminated != nil:
		return fmt.Sprintf("%s/%d", s.Terminated.Reason, s.Terminated.ExitCode)
	}
	return "?"
}
