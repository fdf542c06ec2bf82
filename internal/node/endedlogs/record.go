package endedlogs

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/nodeapi/endedpods"
)

// recordFile lies beside the directories of a pod's containers, whose names have no dots.
const recordFile = "pod.json"

// deleted is the reason of a pod that was deleted before it had ended by itself.
const deleted = "Deleted"

// maxLabels limits the labels in a record.
const maxLabels = 100

// record describes the pod to which a log directory belongs.
type record struct {
	NamespaceUID     string            `json:"namespaceUID"`
	Name             string            `json:"name"`
	UID              string            `json:"uid"`
	Labels           map[string]string `json:"labels,omitempty"`
	Workloads        []string          `json:"workloads,omitempty"`
	DefaultContainer string            `json:"defaultContainer"`
	Containers       []container       `json:"containers"`
	// Ended and Reason are missing if no noded has seen the pod end.
	Ended  time.Time `json:"ended,omitzero"`
	Reason string    `json:"reason,omitempty"`
}

type container struct {
	Name     string `json:"name"`
	Image    string `json:"image"`
	ExitCode int32  `json:"exitCode,omitempty"`
	Reason   string `json:"reason,omitempty"`
}

func readRecord(dir string) (*record, error) {
	text, err := os.ReadFile(filepath.Join(dir, recordFile))
	if err != nil {
		return nil, err
	}
	r := &record{}
	if err := json.Unmarshal(text, r); err != nil {
		return nil, fmt.Errorf("read %s in %s: %w", recordFile, dir, err)
	}
	return r, nil
}

// limit cuts the parts of a record that the pod's author can make as large as the pod, because each list reads all records.
func (r *record) limit() {
	if len(r.Labels) > maxLabels {
		first := map[string]string{}
		for _, key := range slices.Sorted(maps.Keys(r.Labels))[:maxLabels] {
			first[key] = r.Labels[key]
		}
		r.Labels = first
	}
	for i, workload := range r.Workloads {
		r.Workloads[i] = messages.Shorten(workload, endedpods.MaxWorkload)
	}
	r.DefaultContainer = messages.Shorten(r.DefaultContainer, validation.DNS1123LabelMaxLength)
	r.Reason = messages.Shorten(r.Reason, endedpods.MaxReason)
	r.Containers = r.Containers[:min(len(r.Containers), endedpods.MaxContainers)]
	for i, c := range r.Containers {
		r.Containers[i].Image = messages.Shorten(c.Image, endedpods.MaxImage)
	}
}

func (s *Store) write(dir string, r *record) {
	r.limit()
	text, err := json.Marshal(r)
	if err == nil {
		err = atomicfile.Options{NoSync: true}.Write(filepath.Join(dir, recordFile), text, 0o600)
	}
	if !errors.Is(err, fs.ErrNotExist) { // a pod whose containers have never run has no directory
		s.warn("describe a pod beside its logs failed", err)
	}
}

// Started describes a pod in its log directory, unless that has been done. The node needs the description if it
// is off while the pod is deleted.
func (s *Store) Started(dir string, pod *corev1.Pod) {
	if r, isNew := s.recordOf(dir, pod); isNew {
		s.write(dir, r)
	}
}

// Ended adds to the description how the pod has ended. Only the first call for a pod has an effect.
func (s *Store) Ended(dir string, pod *corev1.Pod, status *corev1.PodStatus, isDeleted bool) {
	r, _ := s.recordOf(dir, pod)
	if r == nil || !r.Ended.IsZero() {
		return
	}
	r.Ended = time.Now()
	r.Reason = reasonOf(pod, status, isDeleted)
	for _, st := range slices.Concat(status.InitContainerStatuses, status.ContainerStatuses, status.EphemeralContainerStatuses) {
		at := slices.IndexFunc(r.Containers, func(c container) bool { return c.Name == st.Name })
		if at < 0 { // an ephemeral container
			at = len(r.Containers)
			r.Containers = append(r.Containers, container{Name: st.Name, Image: st.Image})
		}
		if end := cmp.Or(st.State.Terminated, st.LastTerminationState.Terminated); end != nil {
			r.Containers[at].ExitCode = end.ExitCode
			r.Containers[at].Reason = end.Reason
		}
	}
	s.write(dir, r)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.leaving[dir] = r.NamespaceUID
}

// recordOf returns the record in a directory, or else a new record. It returns nil if the pod's logs will not be kept.
func (s *Store) recordOf(dir string, pod *corev1.Pod) (r *record, isNew bool) {
	if s.cfg.Size == 0 {
		return nil, false
	}
	if r, err := readRecord(dir); err == nil {
		return r, false
	}
	namespace := s.cfg.NamespaceOf(pod)
	if namespace == "" {
		return nil, false
	}
	r = &record{
		NamespaceUID:     namespace,
		Name:             pod.Name,
		UID:              string(pod.UID),
		Labels:           pod.Labels,
		Workloads:        workloadsOf(pod),
		DefaultContainer: pod.Annotations["kubectl.kubernetes.io/default-container"],
	}
	for _, c := range pod.Spec.InitContainers {
		r.Containers = append(r.Containers, container{Name: c.Name, Image: c.Image})
	}
	for _, c := range pod.Spec.Containers {
		r.Containers = append(r.Containers, container{Name: c.Name, Image: c.Image})
		r.DefaultContainer = cmp.Or(r.DefaultContainer, c.Name)
	}
	return r, true
}

// workloadsOf returns a pod's controller, and the Deployment or CronJob above the controller.
func workloadsOf(pod *corev1.Pod) []string {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil {
		return nil
	}
	workloads := []string{endedpods.Workload(owner.Kind, owner.Name)}
	if kind, name := podstate.Workload(pod); kind != owner.Kind && kind != "Pod" {
		workloads = append(workloads, endedpods.Workload(kind, name))
	}
	return workloads
}

// workloadHash identifies the pod's topmost workload. All pods without a controller have the same hash.
func (r *record) workloadHash() string {
	top := ""
	if n := len(r.Workloads); n > 0 {
		top = r.Workloads[n-1]
	}
	sum := sha256.Sum256([]byte(top))
	return fmt.Sprintf("%x", sum[:8])
}

func reasonOf(pod *corev1.Pod, status *corev1.PodStatus, isDeleted bool) string {
	if status.Reason != "" {
		return status.Reason
	}
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.DisruptionTarget && c.Status == corev1.ConditionTrue && c.Reason != "" {
			return c.Reason
		}
	}
	switch {
	case isDeleted:
		return deleted
	case status.Phase == corev1.PodSucceeded:
		return "Completed"
	default:
		return "Failed"
	}
}
