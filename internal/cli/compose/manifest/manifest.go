// Package manifest prints objects as YAML in the form in which people write it.
package manifest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"

	"go.yaml.in/yaml/v2"
	"k8s.io/apimachinery/pkg/runtime"
)

// Write prints the objects as YAML documents, without their status and without empty fields. Fields have the order of
// their declaration, except that the kind comes first, and volumes follow their containers.
func Write[T runtime.Object](w io.Writer, objects []T) error {
	for i, o := range objects {
		text, err := marshal(o)
		if err != nil {
			return fmt.Errorf("print a %s: %w", o.GetObjectKind().GroupVersionKind().Kind, err)
		}
		if i > 0 {
			text = append([]byte("---\n"), text...)
		}
		if _, err := w.Write(text); err != nil {
			return err
		}
	}
	return nil
}

func marshal(o runtime.Object) ([]byte, error) {
	text, err := json.Marshal(o)
	if err != nil {
		return nil, err
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	value, err := decode(d)
	if err != nil {
		return nil, err
	}
	fields, _ := value.(yaml.MapSlice)
	return yaml.Marshal(slices.DeleteFunc(fields, func(f yaml.MapItem) bool { return f.Key == "status" }))
}

// decode reads one JSON value, and preserves the order of keys.
func decode(d *json.Decoder) (any, error) {
	token, err := d.Token()
	if err != nil {
		return nil, err
	}
	if n, ok := token.(json.Number); ok {
		return n.Int64()
	}
	if token != json.Delim('{') && token != json.Delim('[') {
		return token, nil
	}
	items := []any{}
	for d.More() {
		item, err := decode(d)
		if err != nil {
			return nil, err
		}
		items = append(items, item)
	}
	if _, err := d.Token(); err != nil {
		return nil, err
	}
	if token == json.Delim('[') {
		return items, nil
	}
	fields := yaml.MapSlice{}
	for pair := range slices.Chunk(items, 2) {
		if !omitted(pair[0], pair[1]) {
			fields = append(fields, yaml.MapItem{Key: pair[0], Value: pair[1]})
		}
	}
	slices.SortStableFunc(fields, func(a, b yaml.MapItem) int { return cmp.Compare(rank(a.Key), rank(b.Key)) })
	return fields, nil
}

// omitted reports whether a field says nothing. Other empty objects, such as `emptyDir: {}` and selectors, have a meaning.
func omitted(key, value any) bool {
	if fields, ok := value.(yaml.MapSlice); ok && len(fields) == 0 {
		return slices.Contains([]any{"metadata", "spec", "resources", "strategy", "securityContext"}, key)
	}
	return value == nil
}

func rank(key any) int {
	switch key {
	case "apiVersion":
		return -2
	case "kind":
		return -1
	case "volumes", "template":
		return 1
	}
	return 0
}
