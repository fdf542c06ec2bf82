package problems

import (
	"slices"
	"strconv"
	"strings"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
)

// extensions finds the webhooks and aggregated APIs that are down.
func (f *finder) extensions() {
	const suffix = "webhookconfigurations.admissionregistration.k8s.io"
	for key, c := range each[*admissionv1.MutatingWebhookConfiguration](f, "mutating"+suffix, "") {
		for _, w := range c.Webhooks {
			f.webhook(key, w.Name, w.ClientConfig.Service, w.FailurePolicy)
		}
	}
	for key, c := range each[*admissionv1.ValidatingWebhookConfiguration](f, "validating"+suffix, "") {
		for _, w := range c.Webhooks {
			f.webhook(key, w.Name, w.ClientConfig.Service, w.FailurePolicy)
		}
	}
	for key, s := range each[*apiregistrationv1.APIService](f, apiServices, "") {
		for _, c := range s.Status.Conditions {
			if c.Type == apiregistrationv1.Available && c.Status != apiregistrationv1.ConditionTrue && s.Spec.Service != nil {
				f.add(key, "APIDown", c.LastTransitionTime.Time, "its server does not answer: %s", c.Message).
					fix("Repair its server or, if that was uninstalled, delete it", "delete apiservice/%s", s.Name).
					under(f.needed(keyOf(services, s.Spec.Service.Namespace, s.Spec.Service.Name)))
			}
		}
	}
}

// webhook checks a webhook's Service. A webhook that fails for another reason is noticed when it makes the API refuse pods.
func (f *finder) webhook(key api.Key, name string, ref *admissionv1.ServiceReference, policy *admissionv1.FailurePolicyType) {
	var service *Finding
	var victims []*Finding
	for _, other := range f.Findings {
		if other.Reason == "PodsRefused" && strings.Contains(other.Cause, "failed calling webhook "+strconv.Quote(name)) {
			victims = append(victims, other)
		}
	}
	const reported = "calls to it fail"
	why, since := "", time.Time{}
	if slices.ContainsFunc(victims, func(v *Finding) bool { return len(v.sources) == 0 }) { // users can forge Events
		why, since = reported, victims[0].Since
	}
	if ref != nil {
		at := keyOf(services, ref.Namespace, ref.Name)
		if service = f.needed(at); service != nil {
			why, since = "its Service has no ready pod", service.Since
		} else if _, exists := f.snap.Get(at); !exists {
			why = "its Service " + ref.Namespace + "/" + ref.Name + " does not exist"
		}
	}
	if why == "" {
		return
	}
	one := f.find(key, "")
	if one == nil {
		refuses := ptr.Deref(policy, admissionv1.Fail) == admissionv1.Fail
		one = f.add(key, "WebhookDown", since, "the webhook %s is down, so the requests that it checks %s: %s", name,
			map[bool]string{true: "are refused", false: "pass unchecked"}[refuses], why)
		one.fix("Repair its server or, if that was uninstalled, delete it", "delete %s",
			strings.ToLower(one.Kind)+"/"+key.Name).Critical = refuses
		if why == reported {
			one.fix("Check its address and its certificate", "describe %s", strings.ToLower(one.Kind)+"/"+key.Name)
		}
	}
	for _, v := range victims { // first, since a webhook may refuse its own pods
		v.under(one)
	}
	one.under(service)
}
