// Package keys says of every key of a Compose file whether it works, is ignored with a warning, or is refused.
package keys

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// verdict says what a key does.
type verdict int

const (
	works verdict = iota
	warns
	refused
)

// row gives keys their verdict. The verdicts warns and refused also cover the keys below; with works, these need own rows.
type row struct {
	verdict verdict
	// keys is separated by spaces. "*" stands for a name, and a{b,c} for ab and ac. The items of a list have the list's key.
	keys string
	// note says what the keys become, or else what the problem is.
	note, remedy string
	// except lists the values that work nevertheless, separated by spaces.
	except string
}

// list returns the row's keys without braces.
func (r row) list() []string {
	var out []string
	for key := range strings.FieldsSeq(r.keys) {
		prefix, rest, _ := strings.Cut(key, "{")
		for suffix := range strings.SplitSeq(strings.TrimSuffix(rest, "}"), ",") {
			out = append(out, prefix+suffix)
		}
	}
	return out
}

// index has the rows of a table by key.
type index struct {
	rows map[string]row
	// parents has the keys that have rows below them.
	parents map[string]bool
}

func newIndex(table []row) index {
	x := index{rows: map[string]row{}, parents: map[string]bool{}}
	for _, r := range table {
		for _, key := range r.list() {
			x.rows[key] = r
			for i := range key {
				if key[i] == '.' {
					x.parents[key[:i]] = true
				}
			}
		}
	}
	return x
}

// Check returns the findings for the keys that p sets. It covers the enabled services, and all other elements of p.
// Package translate adds the findings that depend on values.
func Check(p *types.Project) (refusals, warnings []Finding) {
	c := &checker{index: newIndex(fileKeys())}
	c.walkObject(c.decode(map[string]any{
		"networks": p.Networks, "volumes": p.Volumes, "secrets": p.Secrets, "configs": p.Configs, "jobs": p.Jobs,
	}), "", "")
	c.index = newIndex(serviceKeys())
	for _, name := range p.ServiceNames() {
		c.service = name
		service := c.decode(p.Services[name])
		hooks, _ := service["pre_start"].([]any)
		delete(service, "pre_start")
		c.walkObject(service, "", "")
		for _, hook := range hooks {
			own, _ := hook.(map[string]any)
			delete(own, "per_replica")
			maps.DeleteFunc(own, func(key string, value any) bool { return reflect.DeepEqual(value, service[key]) }) // inherited
			c.walkObject(own, "", "pre_start.")
		}
	}
	return c.refusals, c.warnings
}

type checker struct {
	index
	service            string
	refusals, warnings []Finding
}

// decode returns the keys of v that do not have their default value.
func (c *checker) decode(v any) map[string]any {
	var out map[string]any
	text, err := json.Marshal(v)
	if err == nil {
		err = json.Unmarshal(text, &out)
	}
	if err != nil {
		c.refusals = append(c.refusals, Finding{c.service, "*", "a value is invalid: " + err.Error(), "correct it"})
	}
	return out
}

// walkObject checks the keys of an object. pattern and shown are the prefixes of these keys in the table and in the file.
func (c *checker) walkObject(object map[string]any, pattern, shown string) {
	for _, name := range slices.Sorted(maps.Keys(object)) {
		if c.parents[pattern+"*"] {
			named, _ := object[name].(map[string]any)
			c.walkObject(named, pattern+"*.", shown+name+".")
		} else {
			c.walk(object[name], pattern+name, shown+name)
		}
	}
}

func (c *checker) walk(value any, key, shown string) {
	object, isObject := value.(map[string]any)
	isEmptyObject := isObject && len(object) == 0
	if value == nil || isEmptyObject {
		return
	}
	r, known := c.rows[key]
	finding := Finding{c.service, shown, r.note, r.remedy}
	switch {
	case !known:
		c.refusals = append(c.refusals, Finding{c.service, shown, "this key is unknown", "remove it"})
	case slices.Contains(strings.Fields(r.except), fmt.Sprint(value)):
	case r.verdict == refused:
		c.refusals = append(c.refusals, finding)
	case r.verdict == warns:
		finding.Problem = "ignored, because " + r.note
		c.warnings = append(c.warnings, finding)
	case c.parents[key]:
		c.walkObject(object, key+".", shown+".")
		items, _ := value.([]any)
		for _, item := range items {
			c.walk(item, key, shown)
		}
	}
}
