package ui

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// overview is the first page.
type overview struct {
	Projects []*project
	// Applications has the workloads that belong to no project.
	Applications []*application
	Machines     []*machine
	Claims       []claim
}

// claim is a row of the table of claims.
type claim struct {
	*wherryv1.ClaimUsage
	Size, Tone string
}

func overviewPage(ctx context.Context, v *view, _ *http.Request) any {
	var page overview
	history := v.history(ctx, nil)
	for _, namespace := range v.Status.GetNamespaces() {
		apps := v.topApplications(ctx, namespace)
		v.addLinks(ctx, namespace, apps)
		page.Applications = append(page.Applications, apps...)

		client := v.clients.Kube.CoreV1().PersistentVolumeClaims(namespace)
		for _, c := range list(ctx, v, client.List, unfiltered).Items {
			page.Claims = append(page.Claims, v.claim(&c, history.GetClaims()))
		}
	}
	slices.SortStableFunc(page.Applications, func(a, b *application) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
	})
	page.Projects, page.Applications = groupByProject(page.Applications)
	page.Machines = v.machines(ctx, unfiltered, history)
	return page
}

// topApplications returns the workloads of a namespace that no other workload controls.
func (v *view) topApplications(ctx context.Context, namespace string) []*application {
	var top []*application
	for _, kind := range workloadKinds {
		var options metav1.ListOptions
		if kind == "Pod" { // skips the pods of Deployments, whose controllers are ReplicaSets
			options.LabelSelector = "!" + appsv1.DefaultDeploymentUniqueLabelKey
		}
		for _, a := range v.applications(ctx, kind, namespace, options) {
			owner := metav1.GetControllerOf(&a.meta)
			if owner == nil || !slices.Contains(workloadKinds, owner.Kind) {
				top = append(top, a)
			}
		}
	}
	return top
}

func (v *view) claim(c *corev1.PersistentVolumeClaim, usages []*wherryv1.ClaimUsage) claim {
	row := claim{
		ClaimUsage: &wherryv1.ClaimUsage{Namespace: c.Namespace, Name: c.Name},
		Size:       string(c.Status.Phase),
		Tone:       toneIdle,
	}
	for _, usage := range usages {
		if usage.GetNamespace() == c.Namespace && usage.GetName() == c.Name {
			row.ClaimUsage = usage
		}
	}
	if c.Status.Phase == corev1.ClaimBound {
		row.Size = formatBytes(c.Status.Capacity.Storage().AsApproximateFloat64())
	}
	if row.GetUsedBytes() > 0 {
		row.Size = formatBytes(float64(row.GetUsedBytes())) + " of " + row.Size
		row.Tone = toneOK
	}
	row.Tone = v.tone("PersistentVolumeClaim", c.Namespace, c.Name, row.Tone)
	return row
}
