package walk

import (
	"context"
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"

	"github.com/wherry-project/wherry/internal/base/wake"
)

var watchedResources = []schema.GroupVersionResource{
	{Version: "v1", Resource: "namespaces"},
	{Version: "v1", Resource: "pods"},
	{Version: "v1", Resource: "configmaps"},
	{Version: "v1", Resource: "persistentvolumeclaims"},
	{Version: "v1", Resource: "persistentvolumes"},
	{Group: "apps", Version: "v1", Resource: "deployments"},
	{Group: "apps", Version: "v1", Resource: "replicasets"},
	{Group: "apps", Version: "v1", Resource: "statefulsets"},
	{Group: "snapshot.storage.k8s.io", Version: "v1", Resource: "volumesnapshots"},
}

// write is a change of an object.
type write struct {
	// namespace is the object's own, or that of a volume's claim.
	namespace string
	object    string
	seen      time.Time
}

// watcher follows the writes to the applications' objects. It misses the writes while the API is unavailable.
type watcher struct {
	mu     sync.Mutex
	writes []write
	// changed is closed and replaced at each write.
	changed chan struct{}
}

func (w *watcher) run(ctx context.Context, client dynamic.Interface) {
	var group sync.WaitGroup
	for _, resource := range watchedResources {
		group.Go(func() {
			for ctx.Err() == nil {
				w.follow(ctx, client.Resource(resource))
				wake.Sleep(ctx, pollInterval)
			}
		})
	}
	group.Wait()
}

// follow records writes until the watch ends. Errors are the effects of faults.
func (w *watcher) follow(ctx context.Context, client dynamic.ResourceInterface) {
	list, err := client.List(ctx, metav1.ListOptions{Limit: 1})
	if err != nil {
		return
	}
	stream, err := client.Watch(ctx, metav1.ListOptions{ResourceVersion: list.GetResourceVersion()})
	if err != nil {
		return
	}
	defer stream.Stop()
	for event := range stream.ResultChan() {
		if object, ok := event.Object.(*unstructured.Unstructured); ok && event.Type != watch.Error {
			w.add(object)
		}
	}
}

func (w *watcher) add(object *unstructured.Unstructured) {
	namespace := object.GetNamespace()
	switch object.GetKind() {
	case "Namespace":
		namespace = object.GetName()
	case "PersistentVolume":
		namespace, _, _ = unstructured.NestedString(object.Object, "spec", "claimRef", "namespace")
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.writes = append(w.writes, write{namespace: namespace, object: object.GetKind() + " " + object.GetName(), seen: time.Now()})
	close(w.changed)
	w.changed = make(chan struct{})
}

// since returns the writes after a time in the selected namespaces, and a channel that the next write closes.
func (w *watcher) since(start time.Time, selected func(namespace string) bool) ([]write, <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	first, _ := slices.BinarySearchFunc(w.writes, start, func(x write, t time.Time) int { return x.seen.Compare(t) })
	return slices.DeleteFunc(slices.Clone(w.writes[first:]), func(x write) bool { return !selected(x.namespace) }), w.changed
}
