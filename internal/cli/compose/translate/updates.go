package translate

import (
	"fmt"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/base/filter"
)

const (
	// watchtowerLabel is how a service opts into Watchtower's updates.
	watchtowerLabel = "com.centurylinklabs.watchtower.enable"
	// steadyTime is how long the new version of a service without a health check must run, to count as a success.
	steadyTime = 20 * time.Second
	// startTime is what an automatic update gets beyond the time of its health check.
	startTime = 90 * time.Second
)

// FollowsTag reports whether a service asks for automatic updates.
func FollowsTag(s types.ServiceConfig) bool {
	return autoupdate.Requested(&metav1.ObjectMeta{Annotations: s.Labels})
}

// followTags lets the cluster update a workload whose services ask for that.
func (p *pod) followTags(workload Object) {
	const key = "labels." + autoupdate.Follow
	d, restarts := workload.(*appsv1.Deployment)
	for _, s := range p.members {
		r := p.about(s.Name)
		for _, err := range autoupdate.Validate(&metav1.ObjectMeta{Annotations: s.Labels}) {
			r.refuse(key, fmt.Sprintf("%q is invalid", err.BadValue), "it "+err.Detail)
		}
		switch {
		case s.Labels[watchtowerLabel] == "true" && s.Labels[autoupdate.Follow] == "":
			r.warn("labels", "Watchtower's label updates nothing", "add the label `"+autoupdate.Follow+": "+autoupdate.Digest+"`")
		case !FollowsTag(s):
		case !restarts:
			r.refuse(key, "only a service that keeps running can be rolled back", "set `restart: unless-stopped`")
		case s.Build != nil || s.PullPolicy == types.PullPolicyNever || strings.Contains(s.Image, "@"):
			r.refuse(key, "the image is built, never pulled, or named by its digest, so it has no tag to follow", "remove the label")
		case len(filter.Slice(p.members, FollowsTag)) < len(p.members):
			r.refuse(key, "services that share a network by network_mode are updated together", "give the label to each of them")
		default:
			p.allowUpdates(d, s.Labels[autoupdate.Window])
		}
	}
}

// allowUpdates opts a Deployment in, and says when a new version counts as good, or as failed.
func (p *pod) allowUpdates(d *appsv1.Deployment, window string) {
	d.Annotations[autoupdate.Follow] = autoupdate.Digest
	if window != "" {
		d.Annotations[autoupdate.Window] = window
	}
	deadline := startTime + time.Duration(*p.spec.TerminationGracePeriodSeconds)*time.Second
	for _, s := range p.results {
		deadline += s.UnhealthyAfter
		if s.UnhealthyAfter == 0 {
			d.Spec.MinReadySeconds = seconds(steadyTime)
		}
	}
	d.Spec.ProgressDeadlineSeconds = new(seconds(deadline))
}
