package support

import (
	"path"
	"reflect"
	"slices"
	"strings"
)

// rule is one field of one type in a row.
type rule struct {
	verdict    Verdict
	why        string
	key, value string
	hasValue   bool
}

// reported reports whether a field that matches the rule is a finding.
func (r rule) reported() bool { return r.verdict >= Warns }

// parse returns the rules of the rows by TYPE.FIELD, in the order of the rows.
func parse(rows []row) map[string][]rule {
	out := map[string][]rule{}
	for _, from := range rows {
		for entry := range strings.FieldsSeq(from.fields) {
			r := rule{verdict: from.verdict, why: from.why}
			entry, r.value, r.hasValue = strings.Cut(entry, "=")
			entry, r.key, _ = strings.Cut(strings.TrimSuffix(entry, "]"), "[")
			for name := range strings.FieldsSeq(from.types) {
				out[name+"."+entry] = append(out[name+"."+entry], r)
			}
		}
	}
	return out
}

// plan says how to check one field of a struct.
type plan struct {
	index []int
	steps []step // empty for an inlined struct
	rules []rule
	below []plan
}

const (
	apiPackages = "k8s.io/api/"
	corePackage = apiPackages + "core/v1"
)

// compile returns the plans for the fields of t in or below which a finding is possible. The types of k8s.io/api are not
// recursive.
func compile(t reflect.Type, rules map[string][]rule) (out []plan) {
	t = element(t)
	if t.Kind() != reflect.Struct || !strings.HasPrefix(t.PkgPath(), apiPackages) {
		return nil
	}
	for f := range t.Fields() {
		p := plan{index: f.Index, below: compile(f.Type, rules)}
		name := jsonName(f)
		if name != "" {
			p.steps = []step{{name: name}}
		}
		p.rules = rules[typeName(t)+"."+name]
		if len(p.below) == 0 && !slices.ContainsFunc(p.rules, rule.reported) {
			continue
		}
		if name == "metadata" {
			annotations, _ := f.Type.FieldByName("Annotations")
			p.index = slices.Concat(f.Index, annotations.Index)
			p.steps = append(p.steps, step{name: "annotations"})
		}
		out = append(out, p)
	}
	return out
}

// typeName returns the name of a type in the table.
func typeName(t reflect.Type) string {
	if t.PkgPath() == corePackage {
		return t.Name()
	}
	return path.Base(path.Dir(t.PkgPath())) + "/" + t.Name()
}

// element returns the type that t points to or lists, or else t.
func element(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		return t.Elem()
	}
	return t
}

func jsonName(f reflect.StructField) string {
	name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return name
}
