package rules

import (
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"
)

// difference is one point in which two verdicts disagree.
type difference struct{ what, field, text string }

func differ(what, field, detail string) difference {
	return difference{what, field, fmt.Sprintf("%s %s: %s", what, field, detail)}
}

var (
	subscript = regexp.MustCompile(`\.?\[[^]]*\]`)
	template  = regexp.MustCompile(`^(spec\.jobtemplate\.)?(spec\.)?template\.`)
	container = regexp.MustCompile(`(init|ephemeral)containers`)
)

// plain returns the path of a field without indexes and keys, which Kubernetes often omits.
func plain(field string) string { return strings.ToLower(subscript.ReplaceAllString(field, "")) }

// class identifies the differences that probably have one cause.
func (d difference) class(kind string) string {
	field := plain(d.field)
	if kind == "Pod" || template.MatchString(field) {
		kind, field = "", container.ReplaceAllString(template.ReplaceAllString(field, ""), "containers")
	}
	return kind + " " + d.what + " " + field
}

// differences compares the verdicts of Wherry and Kubernetes.
func differences(ours, theirs verdict) (out []difference) {
	if len(ours.Errors)+len(theirs.Errors) > 0 {
		return append(unmatched(ours.Errors, theirs.Errors, "Wherry"), unmatched(theirs.Errors, ours.Errors, "Kubernetes")...)
	}
	for _, side := range []struct {
		name       string
		has, other []string
	}{{"Wherry", ours.Warnings, theirs.Warnings}, {"Kubernetes", theirs.Warnings, ours.Warnings}} {
		for _, text := range side.has {
			if !slices.Contains(side.other, text) {
				field, detail, _ := strings.Cut(text, " ")
				out = append(out, differ("only "+side.name+" warns", strings.TrimSuffix(field, ":"), detail))
			}
		}
	}
	return changed(ours.Object, theirs.Object, "", out)
}

// unmatched returns the errors of one side for which the other side has no error at that field, above it or below it.
func unmatched(errs, other []problem, side string) (out []difference) {
	what := "only " + side + " refuses"
	if len(other) > 0 {
		what = "only " + side + " names"
	}
	for _, e := range errs {
		if !slices.ContainsFunc(other, func(o problem) bool { return related(plain(e.Field)+".", plain(o.Field)+".") }) {
			out = append(out, differ(what, e.Field, fmt.Sprintf("%.250s", e.Text)+listed(" | the other: ", other)+listed(" | all: ", errs)))
		}
	}
	return out
}

func listed(label string, errs []problem) (out string) {
	for _, e := range errs {
		out += fmt.Sprintf("%s%s: %.150s", label, e.Field, e.Text)
	}
	return out
}

func related(a, b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) }

// changed appends the fields in which two decoded objects differ.
func changed(ours, theirs any, path string, out []difference) []difference {
	a, isMap := ours.(map[string]any)
	b, bothMaps := theirs.(map[string]any)
	x, isList := ours.([]any)
	y, bothLists := theirs.([]any)
	switch {
	case path == ".apiVersion", path == ".kind", path == ".metadata.resourceVersion", recent(ours) && recent(theirs):
	case isMap && bothMaps:
		keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
		for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
			name := "." + key
			if strings.ContainsAny(key, "./") {
				name = "[" + key + "]"
			}
			out = changed(a[key], b[key], path+name, out)
		}
	case (isList || ours == nil) && (bothLists || theirs == nil) && len(x) == len(y):
		for i := range x {
			out = changed(x[i], y[i], fmt.Sprintf("%s[%d]", path, i), out)
		}
	case !reflect.DeepEqual(ours, theirs):
		out = append(out, differ("stores another", path[1:], fmt.Sprintf("%.200s, Kubernetes %.200s", encode(ours), encode(theirs))))
	}
	return out
}

// recent reports whether a value is a time that a server has taken from its clock.
func recent(value any) bool {
	text, _ := value.(string)
	at, err := time.Parse(time.RFC3339, text)
	return err == nil && time.Since(at).Abs() < 24*time.Hour
}
