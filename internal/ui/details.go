package ui

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/messages"
)

// maxEvents limits the Events on a page.
const maxEvents = 30

// details is the page of a workload or of a node.
type details struct {
	Application *application
	Machine     *machine
	Chains      []*wherryv1.Chain
	Plots       []plot
	Pods        []pod
	Revisions   []revision
	Events      []corev1.Event
	Annotations map[string]string
	// Log is the pod, and Container its container, whose log is shown.
	Log       *pod
	Container string
	// related has the UIDs of the object and of what it owns.
	related map[types.UID]bool
}

type pod struct {
	Namespace, Name, Node, State, Tone string
	Restarts                           int32
	Created                            metav1.Time
	Containers                         []string
}

type revision struct {
	Number  int64
	Created metav1.Time
	Images  []string
	Cause   string
}

func podOf(p *corev1.Pod) pod {
	row := pod{Namespace: p.Namespace, Name: p.Name, Node: p.Spec.NodeName, Created: p.CreationTimestamp, Tone: "warning",
		State: cmp.Or(p.Status.Reason, strings.Replace(string(p.Status.Phase), "Running", "Not ready", 1))}
	for _, c := range slices.Concat(p.Spec.Containers, p.Spec.InitContainers) {
		row.Containers = append(row.Containers, c.Name)
	}
	for _, c := range slices.Concat(p.Status.ContainerStatuses, p.Status.InitContainerStatuses) {
		if row.Restarts += c.RestartCount; c.State.Waiting != nil {
			row.State = c.State.Waiting.Reason
		} else if ended := c.State.Terminated; ended != nil && ended.ExitCode != 0 {
			row.State = ended.Reason
		}
	}
	switch {
	case p.DeletionTimestamp != nil:
		row.State, row.Tone = "Terminating", "idle"
	case p.Status.Phase == corev1.PodSucceeded:
		row.State, row.Tone = "Completed", "idle"
	case podstate.Ready(p):
		row.State, row.Tone = "Running", "ok"
	}
	return row
}

func withField(field, value string) metav1.ListOptions {
	return metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector(field, value).String()}
}

func (v *view) explain(ctx context.Context, resource, namespace, name string) []*wherryv1.Chain {
	r, err := v.clients.Status.Explain(ctx, &wherryv1.ExplainRequest{Resource: resource, Namespace: namespace, Name: name})
	v.note(err)
	return r.GetChains()
}

func (v *view) node(ctx context.Context, r *http.Request) any {
	name := r.PathValue("name")
	found := v.machines(ctx, withField("metadata.name", name), v.history(ctx, &wherryv1.Subject{Kind: "Node", Name: name}))
	if len(found) == 0 || !found[0].IsNode {
		return nil
	}
	d := &details{Machine: found[0], Plots: found[0].Plots, Chains: v.explain(ctx, "nodes", "", name)}
	for _, namespace := range v.Status.GetNamespaces() {
		for _, p := range list(ctx, v, v.clients.Kube.CoreV1().Pods(namespace).List, withField("spec.nodeName", name)).Items {
			d.Pods = append(d.Pods, podOf(&p))
		}
	}
	d.Events = v.events(ctx, metav1.NamespaceDefault, func(o corev1.ObjectReference) bool { return o.Kind == "Node" && o.Name == name })
	return d
}

func (v *view) workload(ctx context.Context, r *http.Request) any {
	kind, namespace, name := r.PathValue("kind"), r.PathValue("namespace"), r.PathValue("name")
	found := v.applications(ctx, kind, namespace, withField("metadata.name", name))
	if len(found) == 0 {
		return nil
	}
	v.addLinks(ctx, namespace, found)
	a, o := found[0], metav1.ListOptions{}
	d := &details{Application: a, Chains: v.explain(ctx, podstate.WorkloadResource(kind), namespace, name),
		Annotations: annotations(a.meta), related: map[types.UID]bool{a.meta.UID: true}}
	for _, h := range v.history(ctx, &wherryv1.Subject{Kind: kind, Namespace: namespace, Name: name}).GetHistories() {
		d.Plots = plots(h, nil)
	}
	if a.selector != nil {
		o.LabelSelector = metav1.FormatLabelSelector(a.selector)
	}
	owners := v.revisions(ctx, d, o)
	for _, p := range list(ctx, v, v.clients.Kube.CoreV1().Pods(namespace).List, o).Items {
		if d.owns(p.ObjectMeta) {
			d.Pods = append(d.Pods, podOf(&p))
		}
	}
	d.chooseLog(r.FormValue("pod"), r.FormValue("container"))
	d.Events = v.events(ctx, namespace, func(o corev1.ObjectReference) bool { // also of pods that are gone
		return d.related[o.UID] || o.Kind == "Pod" && slices.Contains(owners, o.Name[:max(strings.LastIndexByte(o.Name, '-'), 0)])
	})
	return d
}

// owns reports whether an object belongs to the workload, and remembers that.
func (d *details) owns(m metav1.ObjectMeta) bool {
	if owner := metav1.GetControllerOf(&m); owner != nil && d.related[owner.UID] {
		d.related[m.UID] = true
	}
	return d.related[m.UID]
}

// chooseLog puts pods in trouble first, and selects the first pod and container unless the names exist.
func (d *details) chooseLog(name, container string) {
	rank := func(p pod) int { return slices.Index([]string{"warning", "ok", "idle"}, p.Tone) }
	slices.SortStableFunc(d.Pods, func(a, b pod) int { return cmp.Or(rank(a)-rank(b), b.Created.Compare(a.Created.Time)) })
	if len(d.Pods) > 0 {
		d.Log = &d.Pods[max(slices.IndexFunc(d.Pods, func(p pod) bool { return p.Name == name }), 0)]
		d.Container = d.Log.Containers[max(slices.Index(d.Log.Containers, container), 0)]
	}
}

// revisions adds the rollout history. It returns the names of the objects that create the workload's pods.
func (v *view) revisions(ctx context.Context, d *details, o metav1.ListOptions) (owners []string) {
	a, apps := d.Application, v.clients.Kube.AppsV1()
	add := func(number int64, m metav1.ObjectMeta, spec corev1.PodSpec) {
		d.Revisions = append(d.Revisions, revision{number, m.CreationTimestamp, images(spec), annotations(m)["kubernetes.io/change-cause"]})
	}
	switch a.Kind {
	case "Deployment":
		for _, s := range list(ctx, v, apps.ReplicaSets(a.Namespace).List, o).Items {
			if number, _ := strconv.ParseInt(s.Annotations["deployment.kubernetes.io/revision"], 10, 64); d.owns(s.ObjectMeta) {
				add(number, s.ObjectMeta, s.Spec.Template.Spec)
				owners = append(owners, s.Name)
			}
		}
	case "StatefulSet", "DaemonSet":
		for _, r := range list(ctx, v, apps.ControllerRevisions(a.Namespace).List, o).Items {
			if patch := (appsv1.DaemonSet{}); d.owns(r.ObjectMeta) && json.Unmarshal(r.Data.Raw, &patch) == nil {
				add(r.Revision, r.ObjectMeta, patch.Spec.Template.Spec)
			}
		}
		owners = []string{a.Name}
	case "CronJob":
		for _, j := range v.applications(ctx, "Job", a.Namespace, o) {
			if d.owns(j.meta) {
				owners = append(owners, j.Name)
			}
		}
	}
	slices.SortFunc(d.Revisions, func(a, b revision) int { return cmp.Compare(b.Number, a.Number) })
	return owners
}

// events returns the newest Events about some objects, Warnings first.
func (v *view) events(ctx context.Context, namespace string, about func(corev1.ObjectReference) bool) (out []corev1.Event) {
	for _, e := range list(ctx, v, v.clients.Kube.CoreV1().Events(namespace).List, metav1.ListOptions{}).Items {
		if e.LastTimestamp = cmp.Or(e.LastTimestamp, e.CreationTimestamp); about(e.InvolvedObject) {
			e.Message = messages.WithoutValues(e.Message)
			out = append(out, e)
		}
	}
	slices.SortStableFunc(out, func(a, b corev1.Event) int {
		return cmp.Or(strings.Compare(b.Type, a.Type), b.LastTimestamp.Compare(a.LastTimestamp.Time))
	})
	return out[:min(len(out), maxEvents)]
}

// annotations returns the annotations without the parts that can hold variables: tools copy manifests and command lines there.
func annotations(m metav1.ObjectMeta) map[string]string {
	out := map[string]string{}
	for key, value := range m.Annotations {
		if before, _, assigns := strings.Cut(value, "="); assigns {
			value = before + "=…"
		}
		if len(m.Annotations[key]) <= 200 && !strings.ContainsAny(m.Annotations[key], "{\n") {
			out[key] = value
		}
	}
	return out
}
