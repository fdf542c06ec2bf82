package rules

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/kubernetes/pkg/api/legacyscheme"
	"sigs.k8s.io/yaml"
)

type object interface {
	runtime.Object
	metav1.Object
}

func encode(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return b
}

// reencoded returns a copy of an object as a server would receive it.
func reencoded(obj object) object {
	out := reflect.New(reflect.TypeOf(obj).Elem()).Interface().(object)
	if err := json.Unmarshal(encode(obj), out); err != nil {
		panic(err)
	}
	return out
}

// generic returns an object as decoded JSON.
func generic(obj object) (out any) {
	if err := json.Unmarshal(encode(obj), &out); err != nil {
		panic(err)
	}
	return out
}

// sample is an object from the test data. If old is set, the object is meant to replace old.
type sample struct {
	obj, old    object
	subresource string
}

// document is an example, or the invalid objects of a kind as merge patches of a valid object.
type document struct {
	Base map[string]any
	Bad  []struct {
		Set, Was       any
		Update, Status bool
	}
}

// readSamples reads the test data of Wherry's kinds, and that of this package.
func readSamples(t *testing.T) map[schema.GroupVersionKind][]sample {
	out := map[schema.GroupVersionKind][]sample{}
	add := func(obj, old any, subresource string) {
		s := sample{obj: typed(t, obj), subresource: subresource}
		if old != nil {
			s.old = typed(t, old)
		}
		gvk := s.obj.GetObjectKind().GroupVersionKind()
		out[gvk] = append(out[gvk], s)
	}
	for _, text := range documents(t, testData+"/examples*.yaml", "testdata/*.yaml") {
		if obj := parse[map[string]any](t, text); obj != nil && obj["kind"] != "CustomResourceDefinition" {
			add(obj, nil, "")
		}
	}
	for _, text := range documents(t, testData+"/warnings.yaml") {
		for _, w := range parse[[]struct{ Object any }](t, text) {
			add(w.Object, nil, "")
		}
	}
	for _, text := range documents(t, testData+"/invalid-*.yaml") {
		d := parse[document](t, text)
		if d.Base["kind"] == "CustomResourceDefinition" {
			continue
		}
		add(d.Base, nil, "")
		for _, bad := range d.Bad {
			switch was := merged(d.Base, bad.Was); {
			case bad.Status:
				add(merged(was, bad.Set), was, "status")
			case bad.Update:
				add(merged(was, bad.Set), was, "")
			default:
				add(merged(was, bad.Set), nil, "")
			}
		}
	}
	return out
}

func documents(t *testing.T, patterns ...string) (out []string) {
	for _, pattern := range patterns {
		files, err := filepath.Glob(pattern)
		if err != nil || len(files) == 0 {
			t.Fatalf("no files %s: %v", pattern, err)
		}
		for _, name := range files {
			b, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			out = append(out, strings.Split(string(b), "\n---\n")...)
		}
	}
	return out
}

func parse[T any](t *testing.T, text string) (out T) {
	if err := yaml.Unmarshal([]byte(text), &out); err != nil {
		t.Fatalf("%v in %s", err, text)
	}
	return out
}

func typed(t *testing.T, doc any) object {
	fields := doc.(map[string]any)
	obj, err := legacyscheme.Scheme.New(schema.FromAPIVersionAndKind(fmt.Sprint(fields["apiVersion"]), fmt.Sprint(fields["kind"])))
	if err == nil {
		err = json.Unmarshal(encode(doc), obj)
	}
	if err != nil {
		t.Fatalf("%v in %s", err, encode(doc))
	}
	return obj.(object)
}

// merged applies a JSON merge patch. A nil patch changes nothing.
func merged(doc, patch any) any {
	if patch == nil {
		return doc
	}
	changes, ok := patch.(map[string]any)
	if !ok {
		return patch
	}
	out := map[string]any{}
	if fields, ok := doc.(map[string]any); ok {
		maps.Copy(out, fields)
	}
	for name, change := range changes {
		out[name] = merged(out[name], change)
		if change == nil {
			delete(out, name)
		}
	}
	return out
}
