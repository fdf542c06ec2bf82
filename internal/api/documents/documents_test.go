package documents

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/base/safeyaml"
)

func TestParse(t *testing.T) {
	yaml := func(name string) string { return "{apiVersion: v1, kind: Pod, metadata: {name: " + name + "}}\n" }
	json := func(name string) string { return `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"` + name + `"}}` }
	tests := []struct{ name, manifest, want string }{
		{"nothing", "# comment\n---\n", ""},
		{"empty documents are not counted", "# comment\n---\n" + yaml("a") + "---\n---\n" + yaml("b"), "1 a, 2 b"},
		{"JSON objects", json("a") + "\n" + json("b") + json("c"), "1 a, 2 b, 3 c"},
		{"JSON among YAML", json("a") + "\n---\n" + yaml("b") + "---\n" + json("c") + " # comment", "1 a, 2 b, 3 c"},
		{"JSON after a first separator", "---\n" + json("a") + json("b"), "1 a, 2 b"},
		{"a surrogate pair", json(`\ud83d\ude00`), "1 😀"},
		{"a List", "{apiVersion: v1, kind: List, items: [" + yaml("a") + "," + yaml("b") + "]}\n---\n" + yaml("c"), "1 a, 1 b, 2 c"},
		{"a broken item", "{apiVersion: v1, kind: List, items: [" + yaml("a") + ", 5]}", "1 items[1]: must be an object"},
		{"broken YAML", yaml("a") + "---\na: [", "1 a, 2 yaml: line 1"},
		{"no separator", yaml("a") + yaml("b"), "1 has text after its end"},
		{"an end marker", yaml("a") + "...\n---\n" + yaml("b") + "...\n" + yaml("c"), "1 a, 2 has text after its end"},
		{"a merged key is overridden", yaml("a, labels: &l {k: v}, annotations: {<<: *l, k: w}"), "1 a"},
		{"a typed list", "{apiVersion: v1, kind: PodList, items: [{metadata: {name: a}}]}", "1 a"},
		{"a list with a long kind", "{apiVersion: v1, items: [], kind: " + strings.Repeat("A", 500) + "List}", "1 the kind or apiVersion"},
		{"a long list version", "{kind: AList, items: [], apiVersion: v" + strings.Repeat("<", 99) + "}", "1 the kind or apiVersion"},
		{"a directive is refused before parsing", "%TAG ! prefix\r--- [", "1 yaml: %TAG directives"},
		{"a byte order mark", "\ufeff" + json("a") + json("b"), "1 a, 2 b"},
		{"broken JSON", json("a") + json("b") + `{"a":`, "1 a, 2 b, 3 unexpected EOF"},
		{"a duplicate key in YAML", "a: 1\na: 2", `1 line 2: duplicate key "a"`},
		{"a duplicate key in JSON", `{"spec": {"a": 1, "a": 2}}`, `1 duplicate field "spec.a"`},
		{"no version", "{kind: Pod}", "1 apiVersion: must be"},
		{"no kind", "{apiVersion: v1}", "1 kind: must be"},
		{"a number as the name", yaml("5"), "1 metadata.name: must be"},
		{"a number as an annotation", yaml("a, annotations: {a: 1}"), "1 metadata.annotations: the values must be strings"},
	}
	for _, tt := range tests {
		var got []string
		for o, err := range Parse([]byte(tt.manifest)) {
			if err != nil {
				got = append(got, fmt.Sprint(o.Document, " ", err))
			} else {
				got = append(got, fmt.Sprint(o.Document, " ", o.Name))
			}
		}
		text := strings.Join(got, ", ")
		if !strings.HasPrefix(text, tt.want) || (tt.want == "") != (text == "") {
			t.Errorf("%s: got %q, want %q", tt.name, text, tt.want)
		}
	}
}

func TestJSON(t *testing.T) {
	const manifest = "{apiVersion: v1, kind: Node, size: 9007199254740993, metadata: {name: a, namespace: b, uid: c, resourceVersion: '1'}}"
	for o, err := range Parse([]byte(manifest)) {
		if err == nil {
			o, err = o.Without("namespace")
		}
		const want = `{"apiVersion":"v1","kind":"Node","metadata":{"name":"a","resourceVersion":"1"},"size":9007199254740993}`
		if err != nil || string(o.JSON) != want {
			t.Errorf("got %s, %v; want %s", o.JSON, err, want)
		}
	}
}

// Each document stays below the limit for aliases, and an empty List has no object that a caller could count.
func TestAliasesHaveOneLimitForAllDocuments(t *testing.T) {
	list := "kind: List\nitems: []\na: &a " + strings.Repeat("x", 1000) + "\nb: [" + strings.Repeat("*a,", 200) + "]\n---\n"
	var got error
	for _, err := range Parse([]byte(strings.Repeat(list, 100))) {
		got = err
	}
	if !errors.Is(got, safeyaml.ErrAliases) {
		t.Errorf("got %v, want %v", got, safeyaml.ErrAliases)
	}
}
