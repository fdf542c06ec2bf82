package ui

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/report"
)

// workloadKinds are the kinds that have a page.
var workloadKinds = []string{"Deployment", "StatefulSet", "DaemonSet", "CronJob", "Job", "Pod"}

// application is a workload.
type application struct {
	Kind, Namespace, Name string
	// State is a few words, and Tone is ok, idle, warning or critical.
	State, Tone string
	Images      []string
	Links       []address
	meta        metav1.ObjectMeta
	labels      labels.Set // of its pods
	selector    *metav1.LabelSelector
}

// address is where an application is reached. URL is empty unless it speaks HTTP.
type address struct{ Text, URL string }

// applications lists the workloads of one kind.
func (v *view) applications(ctx context.Context, kind, namespace string, o metav1.ListOptions) (out []*application) {
	add := func(m metav1.ObjectMeta, pod corev1.PodTemplateSpec, selector *metav1.LabelSelector, ready, wanted int32) *application {
		a := &application{Kind: kind, Namespace: m.Namespace, Name: m.Name, State: fmt.Sprintf("%d of %d ready", ready, wanted), Tone: "ok",
			Images: images(pod.Spec), meta: m, labels: pod.Labels, selector: selector}
		if wanted == 0 {
			a.State, a.Tone = "Stopped", "idle"
		} else if ready < wanted {
			a.Tone = "warning"
		}
		out = append(out, a)
		return a
	}
	switch apps, batch := v.clients.Kube.AppsV1(), v.clients.Kube.BatchV1(); kind {
	case "Deployment":
		for _, d := range list(ctx, v, apps.Deployments(namespace).List, o).Items {
			add(d.ObjectMeta, d.Spec.Template, d.Spec.Selector, d.Status.ReadyReplicas, ptr.Deref(d.Spec.Replicas, 1))
		}
	case "StatefulSet":
		for _, s := range list(ctx, v, apps.StatefulSets(namespace).List, o).Items {
			add(s.ObjectMeta, s.Spec.Template, s.Spec.Selector, s.Status.ReadyReplicas, ptr.Deref(s.Spec.Replicas, 1))
		}
	case "DaemonSet":
		for _, s := range list(ctx, v, apps.DaemonSets(namespace).List, o).Items {
			add(s.ObjectMeta, s.Spec.Template, s.Spec.Selector, s.Status.NumberReady, s.Status.DesiredNumberScheduled)
		}
	case "CronJob":
		for _, c := range list(ctx, v, batch.CronJobs(namespace).List, o).Items {
			a := add(c.ObjectMeta, c.Spec.JobTemplate.Spec.Template, nil, 0, 0)
			if a.State = "No success yet"; ptr.Deref(c.Spec.Suspend, false) {
				a.State = "Suspended"
			} else if last := c.Status.LastSuccessfulTime; last != nil {
				a.State, a.Tone = "Succeeded "+report.Ago(last.Format(time.RFC3339)), "ok"
			}
		}
	case "Job":
		for _, j := range list(ctx, v, batch.Jobs(namespace).List, o).Items {
			add(j.ObjectMeta, j.Spec.Template, j.Spec.Selector, j.Status.Active, j.Status.Active).
				State = fmt.Sprintf("%d of %d done", j.Status.Succeeded, ptr.Deref(j.Spec.Completions, 1))
		}
	case "Pod":
		for _, p := range list(ctx, v, v.clients.Kube.CoreV1().Pods(namespace).List, o).Items {
			a, row := add(p.ObjectMeta, corev1.PodTemplateSpec{ObjectMeta: p.ObjectMeta, Spec: p.Spec}, nil, 0, 0), podOf(&p)
			a.State, a.Tone = row.State, row.Tone
		}
	}
	for _, a := range out {
		a.Tone = v.tone(kind, a.Namespace, a.Name, a.Tone)
	}
	return out
}

func images(spec corev1.PodSpec) (out []string) {
	for _, c := range spec.Containers {
		name, _, _ := strings.Cut(path.Base(c.Image), "@")
		out = append(out, name)
	}
	return out
}

// tone returns the severity of an object's own problem, or otherwise.
func (v *view) tone(kind, namespace, name, otherwise string) string {
	for _, p := range v.Status.GetProblems() {
		if o := p.GetObject(); o.GetKind() == kind && o.GetNamespace() == namespace && o.GetName() == name && !p.GetSilenced() {
			return p.GetSeverity()
		}
	}
	return otherwise
}

// addLinks gives applications the addresses of their Ingresses and load balancers.
func (v *view) addLinks(ctx context.Context, namespace string, apps []*application) {
	sites := v.sites(ctx, namespace)
	for _, s := range list(ctx, v, v.clients.Kube.CoreV1().Services(namespace).List, metav1.ListOptions{}).Items {
		links := sites[s.Namespace+"/"+s.Name]
		for _, p := range s.Spec.Ports {
			if at := s.Status.LoadBalancer.Ingress; len(at) > 0 {
				a := address{Text: net.JoinHostPort(cmp.Or(at[0].IP, at[0].Hostname), fmt.Sprint(p.Port))}
				scheme := cmp.Or(map[int32]string{80: "http", 8080: "http", 443: "https"}[p.Port], ptr.Deref(p.AppProtocol, p.Name))
				if scheme == "http" || scheme == "https" {
					a.URL = scheme + "://" + a.Text
				}
				links = append(links, a)
			}
		}
		for _, a := range apps {
			for _, link := range links {
				if a.Namespace == s.Namespace && len(s.Spec.Selector) > 0 &&
					labels.ValidatedSetSelector(s.Spec.Selector).Matches(a.labels) &&
					!slices.Contains(a.Links, link) {
					a.Links = append(a.Links, link)
				}
			}
		}
	}
}

// sites returns the addresses of Ingresses, by NAMESPACE/SERVICE.
func (v *view) sites(ctx context.Context, namespace string) map[string][]address {
	out := map[string][]address{}
	for _, ing := range list(ctx, v, v.clients.Kube.NetworkingV1().Ingresses(namespace).List, metav1.ListOptions{}).Items {
		for _, rule := range ing.Spec.Rules {
			u := url.URL{Scheme: "http", Host: rule.Host}
			if at := ing.Status.LoadBalancer.Ingress; u.Host == "" && len(at) > 0 {
				u.Host = strings.TrimSuffix(net.JoinHostPort(cmp.Or(at[0].IP, at[0].Hostname), ""), ":")
			} else if len(ing.Spec.TLS) > 0 {
				u.Scheme = "https"
			}
			for _, p := range ptr.Deref(rule.HTTP, networkingv1.HTTPIngressRuleValue{}).Paths {
				if s := p.Backend.Service; s != nil && u.Host != "" && u.Host[0] != '*' {
					u.Path = p.Path[:strings.IndexAny(p.Path+"(", "([*")] // the literal part of a regular expression
					key := ing.Namespace + "/" + s.Name
					out[key] = append(out[key], address{strings.TrimSuffix(u.Host+u.Path, "/"), u.String()})
				}
			}
		}
	}
	return out
}
