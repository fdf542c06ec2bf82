package problems

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/support"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// maxWarnings limits the Warnings that are repeated for one object.
const maxWarnings = 20

// warnedResources lists the resources whose Warnings checkIgnored repeats. checkIngresses repeats those of Ingresses and routes.
var warnedResources = []string{
	"namespaces", pods, services, volumeClaims, volumes,
	deployments, replicaSets, replicationControllers, statefulSets, daemonSets, jobs, cronJobs,
}

// checkIgnored repeats the Warnings that the writers of objects have got, since GitOps tools show them to nobody.
func checkIgnored(s *search) {
	classes, err := store.List[*networkingv1.IngressClass](s.snap, view.Classes, "")
	servesIngresses := err == nil && settings.Read(s.snap).Ingress.Enabled
	for _, resource := range warnedResources {
		kind, served := s.snap.Codec().Kinds().ByKey(resource)
		if !served || s.snap.Count(resource, "") == 0 {
			continue
		}
		checker := support.NewChecker(kind.New())
		for key, obj := range each[api.Object](s, resource, "") {
			if owner := metav1.GetControllerOfNoCopy(obj); owner != nil && podstate.WorkloadResource(owner.Kind) != "" {
				continue // the workload has the Warnings of its template
			}
			warnings := kind.Warnings(obj, nil)
			for _, f := range checker.Check(obj) {
				warnings = append(warnings, f.String())
			}
			if svc, ok := obj.(*corev1.Service); ok && servesIngresses {
				warnings = append(warnings, ingresses.ServiceAdvice(svc, classes)...)
			}
			addIgnored(s, key, obj, warnings)
		}
	}
}

// addIgnored records the Warnings of an object. They are no Findings of the report, since they neither have nor are a cause.
func addIgnored(s *search, key api.Key, obj api.Object, warnings []string) {
	if len(warnings) == 0 || s.part(key).project != nil { // `wherry compose up` has warned in the terms of its file
		return
	}
	for _, warning := range warnings[:min(len(warnings), maxWarnings)] {
		f := &Finding{
			Key:    key,
			Reason: report.ReasonIgnored,
			Since:  lastChange(obj),
			Cause:  warning,
			Advice: "This is only a Warning. To see the object",
			Remedy: remedy.Wherry(key.Namespace, "get %s -o yaml", target(key)),
			Quiet:  true,
		}
		s.complete(f)
		f.Silenced = s.isSilenced(f)
		s.ignored[key] = append(s.ignored[key], f)
	}
}

// ignoredByObject returns the messages of the problems that mistakesByObject leaves out as harmless.
func ignoredByObject(all []ingresses.Problem) map[types.UID][]string {
	messages := map[types.UID][]string{}
	for _, p := range all {
		if p.Ignored() {
			messages[p.Object.GetUID()] = append(messages[p.Object.GetUID()], p.Message)
		}
	}
	return messages
}

// ExplainIgnored returns a chain for each Warning of an object.
func (r *Report) ExplainIgnored(may MayRead, key api.Key) (chains []*wherryv1.Chain) {
	for _, f := range r.ignored[key] {
		chains = append(chains, chainFrom(f, may))
	}
	return chains
}

// IgnoredNote returns one note for all objects with Warnings in a namespace, or in any if it is "". It returns nil without any.
func (r *Report) IgnoredNote(may MayRead, namespace string) *wherryv1.Problem {
	keys := slices.DeleteFunc(slices.SortedFunc(maps.Keys(r.ignored), compareKeys), func(key api.Key) bool {
		inScope := namespace == "" || key.Namespace == namespace
		return !inScope || r.ignored[key][0].Silenced || !may(key)
	})
	if len(keys) == 0 {
		return nil
	}
	summary := &Finding{
		Key:    clusterKey,
		Kind:   "Cluster",
		Reason: report.ReasonIgnored,
		Cause:  report.Count(len(keys), "object") + " with ignored or deprecated fields or annotations",
		Advice: "To see the Warnings of an object",
		Remedy: remedy.Wherry(keys[0].Namespace, "why %s", target(keys[0])),
		Quiet:  true,
	}
	note := summary.describe(Everything)
	note.ConsequenceCount = int32(len(keys))
	for _, key := range keys[:min(len(keys), maxConsequences)] {
		note.Consequences = append(note.Consequences, r.ignored[key][0].subject())
	}
	return note
}
