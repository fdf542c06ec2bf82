package controllers_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/api"
)

// matches reports whether a text matches a pattern. A * stands for any text about one object.
func matches(pattern, text string) bool {
	return regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, "[^;]*") + "$").MatchString(text)
}

// find returns the objects of a selection, sorted by name.
func (s *script) find(k *api.Kind, selection string) []api.Object {
	namespace := ""
	if k.Namespaced {
		namespace = "default"
	}
	found := list[api.Object](s.cluster, k.KeyResource(), namespace)
	for term := range strings.SplitSeq("name="+selection, ",") {
		if term == "first" {
			return found[:min(1, len(found))]
		}
		path, want, _ := strings.Cut(term, "=")
		found = slices.DeleteFunc(found, func(obj api.Object) bool { return !matches(want, field(plain(obj), steps(path))) })
	}
	return found
}

// show prints fields of the selected objects. It sorts and counts the results, so generated names do not affect the order.
func (s *script) show(kind, selection string, paths []string) string {
	count := map[string]int{}
	for _, obj := range s.find(s.kind(kind), selection) {
		var values, last []string
		for _, path := range paths {
			if path[0] == '.' {
				last = append(last[:len(last)-1], steps(path)...)
			} else {
				last = steps(path)
			}
			values = append(values, field(plain(obj), last))
		}
		count[strings.Join(values, " ")]++
	}
	out := slices.Sorted(maps.Keys(count))
	for i, text := range out {
		if n := count[text]; n > 1 {
			out[i] = fmt.Sprintf("%dx %s", n, text)
		}
	}
	return cmp.Or(strings.Join(out, "; "), "none")
}

var pathStep = regexp.MustCompile(`\[[^]]+]|[^.[]+`)

// steps splits a path and expands its abbreviations.
func steps(path string) []string {
	out := pathStep.FindAllString(path, -1)
	switch first := out[0]; {
	case path[0] == '.':
	case first == "image":
		return steps("spec.containers.image")
	case first == "template":
		return steps("spec.template.spec.containers.image")
	case first == "grace":
		return steps("metadata.deletionGracePeriodSeconds")
	case slices.Contains([]string{"name", "uid", "labels", "annotations", "finalizers", "ownerReferences"}, first):
		return steps("metadata." + path)
	case first != strings.ToLower(first[:1])+first[1:]:
		return steps("status.conditions." + path)
	}
	return out
}

// plain returns a value as decoded JSON.
func plain(v any) (out any) {
	if err := json.Unmarshal(must(json.Marshal(v)), &out); err != nil {
		panic(err)
	}
	return out
}

// field prints the value at a path, or "-" if it is absent. In a list, a step selects the element of that type, or else
// applies to all elements.
func field(v any, path []string) string {
	switch v := v.(type) {
	case nil:
		return "-"
	case string:
		return v
	case map[string]any:
		if len(path) > 0 {
			return field(v[strings.Trim(path[0], "[]")], path[1:])
		}
	case []any:
		var all []string
		for _, e := range v {
			if m, _ := e.(map[string]any); len(path) > 0 && m["type"] == path[0] {
				return field(e, path[1:])
			}
			if text := field(e, path); text != "-" {
				all = append(all, text)
			}
		}
		slices.Sort(all)
		return cmp.Or(strings.Join(all, ","), "-")
	}
	return string(must(json.Marshal(v)))
}
