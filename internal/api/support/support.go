// Package support knows what Wherry does with each field of pods, Services, claims and volumes. The Go types are newer than
// Wherry's behaviour, and other code, such as Pod Security, trusts every field that they have. So the API and the nodes check
// each object against one table, from which docs/reference/fields.md is generated too.
package support

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Verdict says what happens to a field that is set.
type Verdict int

const (
	// Works means that Wherry acts on the field.
	Works Verdict = iota
	// Deprecated means that the kind gives Kubernetes' own warning.
	Deprecated
	// Warns means that the field is stored, and the client gets a warning.
	Warns
	// Dropped means that the field is not stored, and the client gets a warning.
	Dropped
	// Refused means that the API refuses the object, and a node rejects such a pod.
	Refused
)

// Finding is a field of an object that does not work.
type Finding struct {
	Verdict Verdict
	Path    *field.Path
	// Why gives the reason and the remedy.
	Why string

	value reflect.Value
}

func (f Finding) String() string { return f.Path.String() + ": " + f.Why }

// PreventsStart reports whether the object is refused, or its pods do not start.
func (f Finding) PreventsStart() bool {
	return f.Verdict == Refused || strings.HasPrefix(f.Why, doesNotStart)
}

// Drop clears a field with the verdict Dropped in the object that was checked.
func (f Finding) Drop() { f.value.SetZero() }

// Checker checks the objects of one Go type. It visits only the fields below which a finding is possible, and is safe for
// concurrent use.
type Checker struct{ fields []plan }

// NewChecker returns the Checker for the type of obj, a pointer to a struct. The type may contain the table's types
// anywhere, as a CronJob contains a pod template.
// Only the first call for a type is slow.
func NewChecker(obj any) *Checker {
	t := reflect.TypeOf(obj).Elem()
	c, ok := checkers.Load(t)
	if !ok {
		c, _ = checkers.LoadOrStore(t, &Checker{compile(t, parse(table))})
	}
	return c.(*Checker)
}

// checkers maps a reflect.Type to its *Checker.
var checkers sync.Map

// Check returns the findings in obj, in the order of the type's fields. It does not modify obj.
func (c *Checker) Check(obj any) []Finding {
	if len(c.fields) == 0 {
		return nil
	}
	var w walker
	w.walk(reflect.ValueOf(obj), c.fields)
	return w.found
}

// walker builds field paths only for findings, so that objects without findings are cheap to check.
type walker struct {
	steps []step
	found []Finding
}

// step is a field's name, or an index if the name is empty.
type step struct {
	name  string
	index int
}

// walk checks a struct, a pointer to a struct or a list of structs.
func (w *walker) walk(v reflect.Value, fields []plan) {
	depth := len(w.steps)
	v = reflect.Indirect(v)
	switch v.Kind() {
	case reflect.Slice:
		for i := range v.Len() {
			w.steps = append(w.steps[:depth], step{index: i})
			w.walk(v.Index(i), fields)
		}
	case reflect.Struct:
		for i := range fields {
			w.steps = append(w.steps[:depth], fields[i].steps...)
			w.field(v.FieldByIndex(fields[i].index), &fields[i])
		}
	}
	w.steps = w.steps[:depth]
}

func (w *walker) field(v reflect.Value, p *plan) {
	switch kind := v.Kind(); {
	case kind == reflect.Map && p.rule("", v).verdict != Dropped:
		keys := v.MapKeys()
		slices.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })
		for _, key := range keys {
			if r := p.rule(key.String(), v.MapIndex(key)); r.reported() {
				w.found = append(w.found, Finding{Verdict: r.verdict, Path: w.path().Key(key.String()), Why: r.why})
			}
		}
	case kind == reflect.Slice && v.Len() == 0, kind == reflect.Map && v.Len() == 0, kind != reflect.Struct && v.IsZero():
	default:
		if r := p.rule("", v); r.reported() {
			w.found = append(w.found, Finding{r.verdict, w.path(), r.why, v})
		} else if len(p.below) > 0 {
			w.walk(v, p.below)
		}
	}
}

func (w *walker) path() (p *field.Path) {
	for _, s := range w.steps {
		if s.name != "" {
			p = p.Child(s.name)
		} else {
			p = p.Index(s.index)
		}
	}
	return p
}

// rule returns the first rule that matches a set field, whose key is empty, or an entry of a map.
func (p *plan) rule(key string, value reflect.Value) rule {
	for _, r := range p.rules {
		if !matches(r.key, key) {
			continue
		}
		if !r.hasValue || matches(r.value, fmt.Sprint(reflect.Indirect(value))) {
			return r
		}
	}
	return rule{}
}

func matches(pattern, text string) bool {
	if prefix, ok := strings.CutSuffix(pattern, "*"); ok {
		return strings.HasPrefix(text, prefix)
	}
	return pattern == text
}
