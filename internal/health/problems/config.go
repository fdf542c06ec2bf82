package problems

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// maxKeys limits the keys that a remedy names.
const maxKeys = 10

// missingConfig compares what a pod needs with the ConfigMaps and Secrets that exist now. message is why the
// node cannot go on with the pod. It returns nil if that has nothing to do with them.
func (t troubledPod) missingConfig(message string) *Finding {
	f := &Finding{Key: t.key, Reason: "MissingConfig", Since: t.stuckSince()}
	sources := podspec.ConfigSources(&t.pod.Spec)
	for _, source := range requiredObjects(sources) {
		key := keyOf(source.Resource, t.pod.Namespace, source.Name)
		needed := slices.Compact(slices.Sorted(slices.Values(source.Keys)))
		if !t.search.exists(key) {
			explainMissingObject(f, key, needed)
			if t.part.project != nil {
				t.workload.suggestEdit(f, f.Advice) // `up` writes it again, or says how to create it
			}
			return f
		}
		if missing := missingKeys(t.search.lookup(key), needed); len(missing) > 0 {
			explainMissingKeys(t.search, f, key, missing)
			return f
		}
	}
	named, isOutdated := messages.ParseMissingConfig(messages.WithoutValues(message))
	isNamed := func(source podspec.ConfigSource) bool {
		return source.Name == named.Name && configKind(source.Resource) == named.Kind
	}
	i := slices.IndexFunc(sources, isNamed)
	if !isOutdated || i < 0 {
		return nil
	}
	f.Reason = reasonNotStarting
	f.suggest("See what it waits for", describeObject(t.key))
	var written time.Time
	if obj := t.search.lookup(keyOf(sources[i].Resource, t.pod.Namespace, named.Name)); obj != nil {
		written = lastChange(obj)
	}
	t.awaitNode(f, written, fmt.Sprintf("the %s %q exists", named.Kind, named.Name))
	return f
}

// requiredObjects merges the required references to each object, and keeps their order.
func requiredObjects(sources []podspec.ConfigSource) (objects []*podspec.ConfigSource) {
	byKey := map[api.Key]*podspec.ConfigSource{}
	for _, source := range sources {
		switch key := keyOf(source.Resource, "", source.Name); {
		case source.Optional:
		case byKey[key] == nil:
			byKey[key] = &source
			objects = append(objects, &source)
		default:
			byKey[key].Keys = append(byKey[key].Keys, source.Keys...)
		}
	}
	return objects
}

// missingKeys returns the keys that a ConfigMap or a Secret lacks. An object that cannot be read lacks none.
func missingKeys(obj api.Object, keys []string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
		switch o := obj.(type) {
		case *corev1.ConfigMap:
			_, isText := o.Data[key]
			_, isBinary := o.BinaryData[key]
			return isText || isBinary
		case *corev1.Secret:
			_, has := o.Data[key]
			return has
		default:
			return true
		}
	})
}

func explainMissingObject(f *Finding, object api.Key, keys []string) {
	command := remedy.Wherry(object.Namespace, "create configmap %s", remedy.Name(object.Name))
	if object.Resource == secrets {
		command = remedy.Wherry(object.Namespace, "create secret generic %s", remedy.Name(object.Name))
	}
	if len(keys) == 0 {
		command = command.With("--from-literal=KEY=VALUE")
	}
	for _, key := range keys[:min(len(keys), maxKeys)] {
		command = command.With("--from-literal=%s=VALUE", remedy.Key(key))
	}
	f.Cause = fmt.Sprintf("the %s %q does not exist", configKind(object.Resource), object.Name)
	f.suggest("Create it", command)
}

// explainMissingKeys needs at least one key.
func explainMissingKeys(s *search, f *Finding, object api.Key, keys []string) {
	keys = keys[:min(len(keys), maxKeys)]
	entries := remedy.Format(`"%s":"VALUE"`, remedy.Key(keys[0]))
	for _, key := range keys[1:] {
		entries = remedy.Format(`%s,"%s":"VALUE"`, entries, remedy.Key(key))
	}
	patch := remedy.Format(`{"data":{%s}}`, entries)
	if object.Resource == secrets {
		patch = remedy.Format(`{"stringData":{%s}}`, entries)
	}
	kind := configKind(object.Resource)
	f.Cause = fmt.Sprintf("the %s %q has no key %s", kind, object.Name, strings.Join(keys, ", "))
	f.Advice = "Correct the manifest, or add what is missing"
	command := remedy.Wherry(object.Namespace, "patch %s -p %s", targetAs(kind, object.Name), patch)
	f.Remedy = s.changingOr(object, "Add what is missing", command)
}

// configKind returns the kind of a resource as kubectl spells it.
func configKind(resource string) string {
	if resource == configMaps {
		return messages.ConfigMap
	}
	return messages.Secret
}
