package configrollout

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// reloader ends the prefixes of the annotations of Stakater's Reloader.
	reloader = "reloader.stakater.com/"
	// maxPatterns limits the bytes of a list whose items count as regular expressions. They are compiled at each change.
	maxPatterns = 1024
	// maxSteps limits the work of a matcher, during which all namespaces wait: the bytes of its expressions times those of all names.
	maxSteps = 4_000_000
)

// selection says which ConfigMaps and Secrets restart a workload.
type selection struct {
	namespace string
	pod       *corev1.PodSpec
	// all means all that the template names. Otherwise, annotations has Reloader's annotations, or is nil.
	all         bool
	annotations map[string]string
}

// selectionOf reads Wherry's annotation. Without it, Reloader's annotations count: first on the workload, then on its template.
func selectionOf(workload api.Object, t *corev1.PodTemplateSpec) selection {
	sel := selection{namespace: workload.GetNamespace(), pod: &t.Spec, all: podspec.Enabled(workload, podspec.RolloutOnConfig)}
	if _, decided := workload.GetAnnotations()[podspec.RolloutOnConfig]; decided {
		return sel
	}
	for _, annotations := range []map[string]string{t.Annotations, workload.GetAnnotations()} {
		for key, value := range annotations {
			if !strings.Contains(key, reloader) {
				continue
			}
			if sel.annotations == nil {
				sel.annotations = map[string]string{}
			}
			sel.annotations[key] = value
		}
	}
	return sel
}

func (sel selection) enabled() bool { return sel.all || sel.annotations != nil }

// ofKind returns an annotation such as secret.reloader.stakater.com/auto.
func (sel selection) ofKind(resource, name string) string {
	return sel.annotations[strings.TrimSuffix(resource, "s")+"."+reloader+name]
}

// sources returns the selected objects, sorted.
func (sel selection) sources(s *store.Snapshot) []podspec.ConfigSource {
	if sel.all {
		return distinct(podspec.ConfigSources(sel.pod))
	}
	return distinct(append(sel.forReloader(s, "configmaps"), sel.forReloader(s, "secrets")...))
}

func (sel selection) forReloader(s *store.Snapshot, resource string) (out []podspec.ConfigSource) {
	lookup := func(name string) api.Object {
		return s.Lookup(api.Key{Resource: resource, Namespace: sel.namespace, Name: name})
	}
	auto := isTrue(sel.annotations[reloader+"auto"]) || isTrue(sel.ofKind(resource, "auto"))
	search := isTrue(sel.annotations[reloader+"search"])
	list := sel.ofKind(resource, "reload")
	isListed := matcher(list)
	for _, r := range distinct(podspec.ConfigSources(sel.pod)) { // each lookup may decode a megabyte
		if r.Resource != resource {
			continue
		}
		// A missing object counts, so that replacing it is a change of the contents.
		obj := lookup(r.Name)
		found := search && (obj == nil || isTrue(obj.GetAnnotations()[reloader+"match"]))
		if auto || found || isListed(r.Name) {
			out = append(out, r)
		}
	}
	if list != "" { // the template need not name these
		for r := range s.Scan(resource, sel.namespace, api.Key{}) {
			if isListed(r.Name) {
				out = append(out, podspec.ConfigSource{Resource: resource, Name: r.Name, Optional: true})
			}
		}
	}
	isExcluded := matcher(sel.annotations[resource+".exclude."+reloader+"reload"])
	return slices.DeleteFunc(out, func(r podspec.ConfigSource) bool {
		obj := lookup(r.Name)
		return isExcluded(r.Name) || obj != nil && isTrue(obj.GetAnnotations()[reloader+"ignore"])
	})
}

// matcher returns the test for a list of names and regular expressions, separated by commas. Beyond maxSteps, only the names count.
func matcher(list string) func(name string) bool {
	names := map[string]bool{}
	var patterns []*regexp.Regexp
	var size, steps int64
	for item := range strings.SplitSeq(list, ",") {
		item = strings.TrimSpace(item)
		names[item] = true
		if len(list) > maxPatterns || isCostly(item) || !strings.ContainsAny(item, `*+?[(|\`) {
			continue
		}
		if re, err := regexp.Compile("^(?:" + item + ")$"); err == nil { // an invalid expression names no object
			patterns = append(patterns, re)
			size += int64(len(item))
		}
	}
	return func(name string) bool {
		steps += size * int64(len(name))
		if steps > maxSteps {
			return names[name]
		}
		return names[name] || slices.ContainsFunc(patterns, func(re *regexp.Regexp) bool { return re.MatchString(name) })
	}
}

// isCostly reports whether an expression has counted repetitions or Unicode. With those, a short text can take seconds to compile, while
// the workloads of all namespaces wait. Names need neither.
func isCostly(expr string) bool {
	hasUnicodeClass := strings.Contains(strings.ToLower(expr), `\p`)
	return hasUnicodeClass || strings.ContainsFunc(expr, func(c rune) bool { return c == '{' || c > unicode.MaxASCII })
}

func isTrue(value string) bool {
	on, err := strconv.ParseBool(value)
	return err == nil && on
}
