package ui

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/nodeapi/endedpods"
)

// details is the page of a workload or of a node.
type details struct {
	// Either Application or Machine is set.
	Application *application
	Machine     *machine

	Chains      []*wherryv1.Chain
	Plots       []plot
	Pods        []pod
	Revisions   []revision
	Events      []corev1.Event
	Annotations map[string]string
	// Ended has the deleted pods whose logs the nodes have kept.
	Ended []endedpods.Pod
	// Either Log or EndedLog is the pod, and Container its container, whose log is shown.
	Log       *pod
	EndedLog  *endedpods.Pod
	Container string
}

func nodePage(ctx context.Context, v *view, r *http.Request) any {
	name := r.PathValue("name")
	history := v.history(ctx, &wherryv1.Subject{Kind: "Node", Name: name})
	found := v.machines(ctx, withField("metadata.name", name), history)
	if len(found) == 0 || !found[0].IsNode {
		return nil
	}
	d := &details{
		Machine: found[0],
		Plots:   found[0].Plots,
		Chains:  v.explain(ctx, "nodes", "", name),
	}
	for _, namespace := range v.Status.GetNamespaces() {
		client := v.clients.Kube.CoreV1().Pods(namespace)
		for _, p := range list(ctx, v, client.List, withField("spec.nodeName", name)).Items {
			d.Pods = append(d.Pods, podOf(&p))
		}
	}
	isNode := func(o corev1.ObjectReference) bool { return o.Kind == "Node" && o.Name == name }
	d.Events = v.events(ctx, metav1.NamespaceDefault, isNode)
	return d
}

func workloadPage(ctx context.Context, v *view, r *http.Request) any {
	kind := r.PathValue("kind")
	namespace := r.PathValue("namespace")
	name := r.PathValue("name")
	found := v.applications(ctx, kind, namespace, withField("metadata.name", name))
	if len(found) == 0 {
		return nil
	}
	v.addLinks(ctx, namespace, found)
	family := v.familyOf(ctx, found[0])
	d := &details{
		Application: found[0],
		Chains:      v.explain(ctx, podstate.WorkloadResource(kind), namespace, name),
		Pods:        family.pods,
		Ended:       v.endedPods(ctx, found[0], family),
		Revisions:   family.revisions,
		Events:      v.events(ctx, namespace, family.includes),
		Annotations: annotations(found[0].meta),
	}
	history := v.history(ctx, &wherryv1.Subject{Kind: kind, Namespace: namespace, Name: name})
	for _, h := range history.GetHistories() {
		d.Plots = plots(h, nil)
	}
	if d.OfProject() {
		d.speakCompose()
	}
	d.chooseLog(r.FormValue("pod"), r.FormValue("container"))
	d.chooseEndedLog(r.FormValue("ended"), r.FormValue("container"))
	return d
}

// chooseLog selects a pod and its container by their names. For a name that does not exist, it takes
// the first.
func (d *details) chooseLog(podName, container string) {
	if len(d.Pods) == 0 {
		return
	}
	d.Log = &d.Pods[0]
	for i := range d.Pods {
		if d.Pods[i].Name == podName {
			d.Log = &d.Pods[i]
		}
	}
	d.Container = d.Log.Containers[0]
	if slices.Contains(d.Log.Containers, container) {
		d.Container = container
	}
}

// maxEvents limits the Events on a page.
const maxEvents = 30

// events returns the newest Events about some objects, Warnings first.
func (v *view) events(ctx context.Context, namespace string, about func(corev1.ObjectReference) bool) []corev1.Event {
	var events []corev1.Event
	for _, e := range list(ctx, v, v.clients.Kube.CoreV1().Events(namespace).List, unfiltered).Items {
		if about(e.InvolvedObject) {
			e.LastTimestamp = cmp.Or(e.LastTimestamp, e.CreationTimestamp)
			e.Message = messages.WithoutValues(e.Message)
			events = append(events, e)
		}
	}
	slices.SortStableFunc(events, func(a, b corev1.Event) int {
		return cmp.Or(strings.Compare(b.Type, a.Type), b.LastTimestamp.Compare(a.LastTimestamp.Time))
	})
	return events[:min(len(events), maxEvents)]
}

// maxAnnotation is the length of the longest annotation that is shown.
const maxAnnotation = 200

// annotations returns the annotations without the parts that can hold variables: tools copy manifests and
// command lines there.
func annotations(meta metav1.ObjectMeta) map[string]string {
	shown := map[string]string{}
	for key, value := range meta.Annotations {
		if len(value) > maxAnnotation || strings.ContainsAny(value, "{\n") {
			continue
		}
		if before, _, assigns := strings.Cut(value, "="); assigns {
			value = before + "=…"
		}
		shown[key] = value
	}
	return shown
}
