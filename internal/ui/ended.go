package ui

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/nodeapi/endedpods"
)

// maxEnded limits the ended pods on a page.
const maxEnded = 20

// endedPods returns the newest ended pods of a workload, except for the pods that the page lists already.
func (v *view) endedPods(ctx context.Context, a *application, f *family) []endedpods.Pod {
	found, err := endedpods.List(ctx, v.clients.Pods, endedpods.Of(a.Kind, a.Namespace, a.Name))
	if !errors.Is(err, endedpods.ErrUnsupported) {
		v.noteError(err)
	}
	for _, gap := range found.Gaps {
		v.note(gap)
	}
	pods := slices.DeleteFunc(found.Pods, func(p endedpods.Pod) bool { return f.uids[types.UID(p.GetUid())] })
	return pods[:min(len(pods), maxEnded)]
}

// chooseEndedLog selects an ended pod by its UID, or the newest if the workload has no other pods.
func (d *details) chooseEndedLog(uid, container string) {
	at := slices.IndexFunc(d.Ended, func(p endedpods.Pod) bool { return p.GetUid() == uid })
	showsCurrentPod := at < 0 && d.Log != nil
	if len(d.Ended) == 0 || showsCurrentPod {
		return
	}
	d.Log = nil
	d.EndedLog = &d.Ended[max(at, 0)]
	d.Container = d.EndedLog.GetDefaultContainer()
	if slices.Contains(d.EndedLog.ContainerNames(), container) {
		d.Container = container
	}
}

// serveEndedLog serves the end of an ended pod's log as plain text.
func (s *Site) serveEndedLog(w http.ResponseWriter, r *http.Request) {
	clients, err := s.connection.current()
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	pod := endedpods.Pod{
		EndedPod:  &wherryv1.EndedPod{Name: r.PathValue("pod"), Uid: r.PathValue("uid")},
		Namespace: r.PathValue("namespace"),
		Node:      r.PathValue("node"),
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	options := &wherryv1.LogsRequest{Container: r.PathValue("container"), TailLines: new(int64(logLines))}
	if err := pod.CopyLog(r.Context(), clients.Pods, options, w); err != nil {
		fmt.Fprintf(w, "[wherry: the log cannot be read: %v]\n", err)
	}
}
