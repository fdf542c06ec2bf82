package movecheck

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// The functions in this file read decoded JSON of any shape, because the objects of other programs have no Go types here.

// at returns the values at a path with dots. A list stands for its elements, and * for all fields.
func at(tree any, path string) (out []any) {
	if list, ok := tree.([]any); ok {
		for _, element := range list {
			out = append(out, at(element, path)...)
		}
		return out
	}
	if tree == nil {
		return nil
	}
	if path == "" {
		return []any{tree}
	}
	fields, _ := tree.(map[string]any)
	name, rest, _ := strings.Cut(path, ".")
	if name != "*" {
		return at(fields[name], rest)
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		out = append(out, at(fields[name], rest)...)
	}
	return out
}

// texts returns the values at some paths, as text.
func texts(tree any, paths ...string) (out []string) {
	for _, path := range paths {
		for _, value := range at(tree, path) {
			out = append(out, fmt.Sprint(value))
		}
	}
	return out
}

// text returns the first of texts, or "".
func text(tree any, paths ...string) string {
	if list := texts(tree, paths...); len(list) > 0 {
		return list[0]
	}
	return ""
}

// has reports whether any of the paths has a value.
func has(tree any, paths ...string) bool {
	return slices.ContainsFunc(paths, func(path string) bool { return len(at(tree, path)) > 0 })
}

// encode returns JSON. A tree is decoded JSON, for which Marshal cannot fail.
func encode(tree any) string {
	data, _ := json.Marshal(tree)
	return string(data)
}

// mentions reports whether a text contains one of some lower-case words, which spaces separate.
func mentions(text, words string) bool {
	text = strings.ToLower(text)
	return slices.ContainsFunc(strings.Fields(words), func(word string) bool { return strings.Contains(text, word) })
}

// isOneOf reports whether a text equals one of some words, which spaces separate.
func isOneOf(text, words string) bool { return slices.Contains(strings.Fields(words), text) }

// selects reports whether the label selector at a path matches. A missing or invalid selector matches all, so that no protection is
// overlooked. Cilium's prefixes of labels are dropped.
func selects(tree any, path string, set map[string]string) bool {
	var list []metav1.LabelSelector
	plain := strings.NewReplacer(`"k8s:`, `"`, `"any:`, `"`, `"reserved:`, `"reserved.`).Replace(encode(at(tree, path)))
	if json.Unmarshal([]byte(plain), &list) != nil || len(list) == 0 {
		return true
	}
	selector, err := metav1.LabelSelectorAsSelector(&list[0])
	return err != nil || selector.Matches(labels.Set(set))
}
