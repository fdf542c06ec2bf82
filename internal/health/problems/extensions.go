package problems

import (
	"fmt"
	"slices"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

const repairOrDelete = "Repair its server or, if that was uninstalled, delete it"

const repairOrUninstall = "Repair its server, or uninstall it"

// checkAPIServices reports the aggregated APIs that are down.
func checkAPIServices(s *search) {
	for key, a := range each[*apiregistrationv1.APIService](s, apiServices, "") {
		if a.Spec.Service == nil {
			continue
		}
		for _, c := range a.Status.Conditions {
			if c.Type != apiregistrationv1.Available || c.Status == apiregistrationv1.ConditionTrue {
				continue
			}
			serviceDown := s.failure(serviceKey(a.Spec.Service.Namespace, a.Spec.Service.Name))
			markNeeded(serviceDown)
			s.add(&Finding{
				Key:    key,
				Reason: reasonAPIDown,
				Since:  c.LastTransitionTime.Time,
				Cause:  "its server does not answer: " + c.Message,
				Advice: repairOrDelete,
				Remedy: s.changingOr(key, repairOrUninstall, remedy.Wherry(key.Namespace, "delete %s", targetAs("apiservice", a.Name))),
				Parent: serviceDown,
			})
		}
	}
}

// webhook is a mutating or a validating webhook.
type webhook struct {
	configuration api.Key
	name          string
	// service is nil for a webhook at a URL.
	service *admissionv1.ServiceReference
	policy  *admissionv1.FailurePolicyType
}

// checkWebhooks reports the admission webhooks that are down.
func checkWebhooks(s *search) {
	for key, c := range each[*admissionv1.MutatingWebhookConfiguration](s, mutatingWebhooks, "") {
		for _, w := range c.Webhooks {
			checkWebhook(s, webhook{key, w.Name, w.ClientConfig.Service, w.FailurePolicy})
		}
	}
	for key, c := range each[*admissionv1.ValidatingWebhookConfiguration](s, validatingWebhooks, "") {
		for _, w := range c.Webhooks {
			checkWebhook(s, webhook{key, w.Name, w.ClientConfig.Service, w.FailurePolicy})
		}
	}
}

// checkWebhook looks at a webhook's Service. A webhook that fails for another reason is noticed once the API
// refuses pods because of it.
func checkWebhook(s *search, w webhook) {
	var serviceDown *Finding
	if w.service != nil {
		serviceDown = s.failure(serviceKey(w.service.Namespace, w.service.Name))
		markNeeded(serviceDown)
	}
	refused := refusedBy(s, w.name)
	down := webhookTrouble(s, w, serviceDown, refused)
	if down == nil {
		return
	}
	f := s.failure(w.configuration) // another of its webhooks may be down too
	if f == nil {
		f = s.add(down)
	}
	for _, workload := range refused { // first, since a webhook may refuse its own pods
		workload.blame(f)
	}
	f.blame(serviceDown)
}

// refusedBy returns the workloads whose pods are refused because a webhook cannot be called.
func refusedBy(s *search, webhook string) []*Finding {
	var refused []*Finding
	for _, f := range s.Findings {
		if f.Reason == reasonPodsRefused && f.refusal.Webhook == webhook {
			refused = append(refused, f)
		}
	}
	return refused
}

// webhookTrouble returns nil if nothing shows that a webhook is down.
func webhookTrouble(s *search, w webhook, serviceDown *Finding, refused []*Finding) *Finding {
	key := w.configuration
	object := targetAs(s.kindOf(key), key.Name)
	f := &Finding{
		Key:      key,
		Reason:   "WebhookDown",
		Advice:   repairOrDelete,
		Remedy:   s.changingOr(key, repairOrUninstall, remedy.Wherry(key.Namespace, "delete %s", object)),
		Critical: ptr.Deref(w.policy, admissionv1.Fail) == admissionv1.Fail,
	}
	// Users can forge Events, so only a refusal that quotes none is evidence.
	callsFail := slices.ContainsFunc(refused, func(f *Finding) bool { return len(f.sources) == 0 })
	if callsFail {
		f.Since = refused[0].Since
	}
	var why string
	switch {
	case serviceDown != nil:
		why = "its Service has no ready pod"
		f.Since = serviceDown.Since
	case w.service != nil && !s.exists(serviceKey(w.service.Namespace, w.service.Name)):
		why = "its Service " + w.service.Namespace + "/" + w.service.Name + " does not exist"
	case callsFail:
		why = "calls to it fail"
		f.suggest("Check its address and its certificate", remedy.Wherry(key.Namespace, "describe %s", object))
	default:
		return nil
	}
	effect := "pass unchecked"
	if f.Critical {
		effect = "are refused"
	}
	f.Cause = fmt.Sprintf("the webhook %s is down, so the requests that it checks %s: %s", w.name, effect, why)
	return f
}
