package endedlogs

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/nodeapi/endedpods"
)

// maxListBytes limits the descriptions that one call of List holds. A namespace can make hundreds of calls at once.
const maxListBytes = 256 << 10

// List returns the pods that match a request. undeleted has the log directories of the pods that have ended but
// are still in the API.
func (s *Store) List(
	ctx context.Context, r *internalv1.NodeListEndedPodsRequest, undeleted []string,
) (*internalv1.NodeListEndedPodsResponse, error) {
	want := r.GetRequest()
	selector, err := labels.Parse(want.GetLabelSelector())
	if err != nil {
		return nil, apierr.BadField("label_selector", "%w", err)
	}
	s.moving.RLock()
	defer s.moving.RUnlock()
	var pods []*wherryv1.EndedPod
	seen := map[string]bool{} // a pod may be deleted meanwhile
	bytes := 0
	var omitted *wherryv1.EndedPod // the newest pod that does not fit
	for _, dir := range s.dirs(r.GetNamespaceUid(), "", undeleted) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		rec, err := readRecord(dir)
		if err != nil || seen[rec.UID] || rec.NamespaceUID != r.GetNamespaceUid() {
			continue // also if the logs have just been removed, or a power failure has damaged the record
		}
		seen[rec.UID] = true
		if !rec.matches(want, selector) {
			continue
		}
		pod := rec.describe(dir)
		if len(pod.GetContainers()) == 0 {
			continue
		}
		if omitted != nil && endedpods.NewestFirst(omitted, pod) <= 0 { // a smaller pod must not leave a gap in the list
			continue
		}
		pods = append(pods, pod)
		bytes += proto.Size(pod)
		slices.SortStableFunc(pods, endedpods.NewestFirst)
		for len(pods) > endedpods.MaxPerNode || bytes > maxListBytes {
			oldest := len(pods) - 1
			omitted = pods[oldest]
			bytes -= proto.Size(omitted)
			pods = pods[:oldest]
		}
	}
	return &internalv1.NodeListEndedPodsResponse{Pods: pods, More: omitted != nil}, nil
}

// dirs returns undeleted and s.leaving, and then the store's directories of a namespace with the newest first. uid selects a
// pod of the store, unless it is empty.
func (s *Store) dirs(namespace, uid string, undeleted []string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	dirs := slices.Clone(undeleted)
	for dir, owner := range s.leaving {
		if owner == namespace {
			dirs = append(dirs, dir)
		}
	}
	for _, e := range slices.Backward(s.entries) {
		selected := uid == "" || e.uid == uid
		if e.namespace == namespace && selected {
			dirs = append(dirs, s.path(e))
		}
	}
	return dirs
}

func (r *record) matches(want *wherryv1.ListEndedPodsRequest, selector labels.Selector) bool {
	if pod := want.GetPod(); pod != "" && pod != r.Name {
		return false
	}
	if workload := want.GetWorkload(); workload != "" && !slices.Contains(r.Workloads, workload) {
		return false
	}
	return selector.Matches(labels.Set(r.Labels))
}

// describe returns the pod with the containers that have a log in dir.
func (r *record) describe(dir string) *wherryv1.EndedPod {
	pod := &wherryv1.EndedPod{Name: r.Name, Uid: r.UID, Workloads: r.Workloads, Reason: cmp.Or(r.Reason, deleted)}
	pod.EndTime = prototime.Stamp(r.Ended)
	for _, c := range r.Containers {
		runs := runsIn(beneath.Join(dir, c.Name))
		if len(runs) == 0 {
			continue
		}
		pod.Containers = append(pod.Containers, &wherryv1.EndedContainer{
			Name:     c.Name,
			Image:    c.Image,
			ExitCode: c.ExitCode,
			Reason:   c.Reason,
			Restarts: int32(runs[0].number),
		})
		// If the default container has not run, the last init container has failed.
		if pod.GetDefaultContainer() != r.DefaultContainer || r.DefaultContainer == "" {
			pod.DefaultContainer = c.Name
		}
		if info, err := os.Stat(runs[0].path); err == nil && r.Ended.IsZero() {
			pod.EndTime = &timestamppb.Timestamp{Seconds: max(pod.GetEndTime().GetSeconds(), info.ModTime().Unix())}
		}
	}
	return pod
}

// run is the log of one run of a container.
type run struct {
	number int64
	path   string
}

// runsIn returns the runs in a container's log directory, the newest first.
func runsIn(dir string) []run {
	files, _ := os.ReadDir(dir) // a container that has never run has no directory
	var runs []run
	for _, f := range files {
		text, isLog := strings.CutSuffix(f.Name(), ".log")
		if number, err := strconv.ParseInt(text, 10, 32); isLog && err == nil {
			runs = append(runs, run{number, beneath.Join(dir, f.Name())})
		}
	}
	slices.SortFunc(runs, func(a, b run) int { return cmp.Compare(b.number, a.number) })
	return runs
}

// LogPath returns the file of the log that a request names. undeleted is as for List. The pod must have the
// request's name, for which the user is authorized.
func (s *Store) LogPath(r *internalv1.NodeEndedLogsRequest, undeleted []string) (string, error) {
	s.moving.RLock()
	defer s.moving.RUnlock()
	want := r.GetRequest()
	for _, dir := range s.dirs(r.GetNamespaceUid(), r.GetPodUid(), undeleted) {
		rec, err := readRecord(dir)
		if err != nil {
			continue
		}
		// The user was authorized for a name in a namespace. The UID alone would open the log of any pod.
		authorized := rec.NamespaceUID == r.GetNamespaceUid() && rec.Name == want.GetPod()
		if !authorized || rec.UID != r.GetPodUid() {
			continue
		}
		runs := runsIn(beneath.Join(dir, want.GetContainer()))
		switch {
		case len(runs) == 0:
			return "", apierr.New(apierr.ErrNotFound, "ended pod %q has no log of a container %q", rec.Name, want.GetContainer())
		case !want.GetPrevious():
			return runs[0].path, nil
		case len(runs) == 1:
			return "", apierr.FailedPrecondition(
				fmt.Errorf("previous terminated container %q in pod %q not found", want.GetContainer(), rec.Name),
				apierr.Violation{Type: "NO_PREVIOUS_RUN", Subject: "pods/" + want.GetNamespace() + "/" + rec.Name})
		default:
			return runs[1].path, nil
		}
	}
	return "", apierr.New(apierr.ErrNotFound, "the node has no logs of an ended pod %q with that UID", want.GetPod())
}
