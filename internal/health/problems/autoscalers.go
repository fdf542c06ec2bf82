package problems

import (
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// checkAutoscalers reports the HorizontalPodAutoscalers that cannot work.
func checkAutoscalers(s *search) {
	for key, h := range each[*autoscalingv2.HorizontalPodAutoscaler](s, autoscalers, "") {
		c := failedScaling(h)
		if c == nil {
			continue
		}
		ref := h.Spec.ScaleTargetRef
		workload := keyOf(podstate.WorkloadResource(ref.Kind), h.Namespace, ref.Name)
		f := s.add(&Finding{
			Key:    key,
			Reason: "AutoscalerFailing",
			Since:  c.LastTransitionTime.Time,
			Cause:  "it cannot scale its workload: " + c.Message,
			Advice: "Provide its metrics, or correct it",
			Remedy: s.changing(key, editObject(key)),
			Quiet:  s.recent(c.LastTransitionTime.Time, patience), // new pods have no metrics yet
		})
		switch container, name := missingRequest(h, s.lookup(workload)); {
		case c.Type == autoscalingv2.AbleToScale:
			f.Advice = "Correct its scaleTargetRef"
		case container != "":
			f.Advice = "A target in per cent needs a request"
			command := remedy.Wherry(key.Namespace, "set resources %s -c %s", target(workload), remedy.Name(container)).
				With("--requests=%s=AMOUNT", remedy.Key(name))
			f.Remedy = s.changing(workload, command)
		default:
			f.blame(s.failure(workload)) // pods that do not run have no metrics
		}
	}
}

// failedScaling returns the condition that says why an autoscaler does not work, or nil.
func failedScaling(h *autoscalingv2.HorizontalPodAutoscaler) *autoscalingv2.HorizontalPodAutoscalerCondition {
	for _, c := range h.Status.Conditions {
		isNeeded := c.Type == autoscalingv2.AbleToScale || c.Type == autoscalingv2.ScalingActive
		isIntended := c.Reason == "ScalingDisabled" // its workload is scaled to 0
		if isNeeded && c.Status == corev1.ConditionFalse && !isIntended {
			return &c
		}
	}
	return nil
}

// missingRequest returns a container of a workload that lacks the request to which a metric is relative, and
// the resource. Both are empty if there is no such container. workload may be nil.
func missingRequest(h *autoscalingv2.HorizontalPodAutoscaler, workload api.Object) (container, resource string) {
	var pod corev1.PodSpec
	switch w := workload.(type) {
	case *appsv1.Deployment:
		pod = w.Spec.Template.Spec
	case *appsv1.StatefulSet:
		pod = w.Spec.Template.Spec
	}
	const maxMetrics = 100 // each is compared with each container
	for _, m := range h.Spec.Metrics[:min(len(h.Spec.Metrics), maxMetrics)] {
		if m.Resource == nil || m.Resource.Target.AverageUtilization == nil || pod.Resources != nil {
			continue
		}
		for _, c := range pod.Containers {
			_, requested := c.Resources.Requests[m.Resource.Name]
			_, limited := c.Resources.Limits[m.Resource.Name] // a limit is the default of the request
			if !requested && !limited {
				return c.Name, string(m.Resource.Name)
			}
		}
	}
	return "", ""
}
