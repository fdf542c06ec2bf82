package ui

import (
	"context"
	"fmt"
	"path"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/sites"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/report"
)

// workloadKinds are the kinds of applications. Each has a page.
var workloadKinds = []string{"Deployment", "StatefulSet", "DaemonSet", "CronJob", "Job", "Pod"}

// application is a workload of any kind.
type application struct {
	Kind, Namespace, Name string
	// Project is the Compose project, if any. Title is the name that its user knows.
	Project, Title string
	// State is a few words.
	State, Tone string
	Images      []string
	Links       []sites.Address

	meta      metav1.ObjectMeta
	podLabels labels.Set
	// selector is nil for CronJobs and pods.
	selector *metav1.LabelSelector
}

// applications lists the workloads of one kind.
func (v *view) applications(ctx context.Context, kind, namespace string, options metav1.ListOptions) []*application {
	var all []*application
	add := func(meta metav1.ObjectMeta, pod corev1.PodTemplateSpec, selector *metav1.LabelSelector) *application {
		a := &application{
			Kind:      kind,
			Namespace: meta.Namespace,
			Name:      meta.Name,
			Images:    images(pod.Spec),
			meta:      meta,
			podLabels: pod.Labels,
			selector:  selector,
		}
		a.Project, a.Title = v.nameInProject(meta)
		all = append(all, a)
		return a
	}
	kube := v.clients.Kube
	switch kind {
	case "Deployment":
		for _, d := range list(ctx, v, kube.AppsV1().Deployments(namespace).List, options).Items {
			a := add(d.ObjectMeta, d.Spec.Template, d.Spec.Selector)
			a.State, a.Tone = replicaState(d.Status.ReadyReplicas, ptr.Deref(d.Spec.Replicas, 1))
		}
	case "StatefulSet":
		for _, s := range list(ctx, v, kube.AppsV1().StatefulSets(namespace).List, options).Items {
			a := add(s.ObjectMeta, s.Spec.Template, s.Spec.Selector)
			a.State, a.Tone = replicaState(s.Status.ReadyReplicas, ptr.Deref(s.Spec.Replicas, 1))
		}
	case "DaemonSet":
		for _, s := range list(ctx, v, kube.AppsV1().DaemonSets(namespace).List, options).Items {
			a := add(s.ObjectMeta, s.Spec.Template, s.Spec.Selector)
			a.State, a.Tone = replicaState(s.Status.NumberReady, s.Status.DesiredNumberScheduled)
		}
	case "CronJob":
		for _, c := range list(ctx, v, kube.BatchV1().CronJobs(namespace).List, options).Items {
			a := add(c.ObjectMeta, c.Spec.JobTemplate.Spec.Template, nil)
			a.State, a.Tone = cronJobState(&c)
		}
	case "Job":
		for _, j := range list(ctx, v, kube.BatchV1().Jobs(namespace).List, options).Items {
			a := add(j.ObjectMeta, j.Spec.Template, j.Spec.Selector)
			a.State, a.Tone = jobState(&j)
			if a.Project != "" {
				a.State, a.Tone = serviceJobState(&j)
			}
		}
	case "Pod":
		for _, p := range list(ctx, v, kube.CoreV1().Pods(namespace).List, options).Items {
			a := add(p.ObjectMeta, corev1.PodTemplateSpec{ObjectMeta: p.ObjectMeta, Spec: p.Spec}, nil)
			a.State, a.Tone = podState(&p)
		}
	}
	for _, a := range all {
		a.Tone = v.tone(kind, a.Namespace, a.Name, a.Tone)
	}
	return all
}

func replicaState(ready, wanted int32) (state, tone string) {
	if wanted == 0 {
		return "Stopped", toneIdle
	}
	state = fmt.Sprintf("%d of %d ready", ready, wanted)
	if ready < wanted {
		return state, toneWarning
	}
	return state, toneOK
}

func cronJobState(c *batchv1.CronJob) (state, tone string) {
	switch last := c.Status.LastSuccessfulTime; {
	case ptr.Deref(c.Spec.Suspend, false):
		return "Suspended", toneIdle
	case last == nil:
		return "No success yet", toneIdle
	default:
		return "Succeeded " + report.Ago(prototime.Stamp(last.Time)), toneOK
	}
}

func jobState(j *batchv1.Job) (state, tone string) {
	state = fmt.Sprintf("%d of %d done", j.Status.Succeeded, ptr.Deref(j.Spec.Completions, 1))
	if j.Status.Active == 0 {
		return state, toneIdle
	}
	return state, toneOK
}

// images returns the images of the containers, without their registries and digests.
func images(spec corev1.PodSpec) []string {
	var names []string
	for _, c := range spec.Containers {
		name, _, _ := strings.Cut(path.Base(c.Image), "@")
		names = append(names, name)
	}
	return names
}
