package customresource

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/jsonpath"

	"github.com/wherry-project/wherry/internal/api"
)

// columns returns the table columns of a version.
func columns(v *apiextensionsv1.CustomResourceDefinitionVersion) []metav1.TableColumnDefinition {
	out := []metav1.TableColumnDefinition{api.NameColumn()}
	if len(v.AdditionalPrinterColumns) == 0 {
		age := api.AgeColumn()
		age.Type = "date"
		return append(out, age)
	}
	for _, c := range v.AdditionalPrinterColumns {
		text := cmp.Or(c.Description, "Custom resource definition column (in JSONPath format): "+c.JSONPath)
		out = append(out,
			metav1.TableColumnDefinition{Name: c.Name, Type: c.Type, Format: c.Format, Description: text, Priority: c.Priority})
	}
	return out
}

// paths evaluates JSON paths. They are parsed on first use.
type paths struct {
	texts []string

	mu     sync.Mutex // evaluation modifies a parsed path
	parsed []*jsonpath.JSONPath
}

func (p *paths) parseLocked() error {
	if p.parsed != nil {
		return nil
	}
	parsed := make([]*jsonpath.JSONPath, len(p.texts))
	for i, text := range p.texts {
		parsed[i] = jsonpath.New(text).AllowMissingKeys(true)
		if err := parsed[i].Parse("{" + text + "}"); err != nil {
			return fmt.Errorf("parse JSON path %s: %w", text, err)
		}
	}
	p.parsed = parsed
	return nil
}

// values returns the first value at each path, or nil for a path without a match.
func (p *paths) values(content map[string]any) ([]any, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.parseLocked(); err != nil {
		return nil, err
	}
	out := make([]any, len(p.parsed))
	for i, path := range p.parsed {
		found, err := path.FindResults(content)
		if err == nil && len(found) > 0 && len(found[0]) > 0 {
			out[i] = found[0][0].Interface()
		}
	}
	return out, nil
}

// cells implements api.Kind.Cells.
func (v *version) cells(obj api.Object, now time.Time) ([]any, []metav1.TableRowCondition) {
	d := obj.(*api.Dynamic)
	out := []any{d.Name}
	if len(v.columns.texts) == 0 {
		return append(out, api.Age(d.CreationTimestamp, now)), nil
	}
	content, err := d.Map()
	if err != nil {
		return append(out, make([]any, len(v.columns.texts))...), nil
	}
	values, err := v.columns.values(content)
	if err != nil { // Kubernetes shows only the name then
		return append(out, make([]any, len(v.columns.texts))...), nil
	}
	for i, value := range values {
		out = append(out, cell(v.kind.Columns[i+1].Type, value, now))
	}
	return out, nil
}

// cell converts a value to the type of its column; values of other types are not shown.
func cell(typ string, value any, now time.Time) any {
	switch typ {
	case "string":
		if value == nil {
			return nil
		}
		var b bytes.Buffer
		if jsonpath.New("").PrintResults(&b, []reflect.Value{reflect.ValueOf(value)}) != nil {
			return nil
		}
		return b.String()
	case "integer":
		if f, ok := value.(float64); ok {
			return int64(f)
		}
		if n, ok := value.(int64); ok {
			return n
		}
	case "number":
		if n, ok := value.(int64); ok {
			return float64(n)
		}
		if f, ok := value.(float64); ok {
			return f
		}
	case "boolean":
		if b, ok := value.(bool); ok {
			return b
		}
	case "date":
		text, ok := value.(string)
		if !ok {
			return nil
		}
		var at metav1.Time
		if at.UnmarshalQueryParameter(text) != nil {
			return "<invalid>"
		}
		return api.Age(at, now)
	}
	return nil
}

// fieldNames returns the names of the selectable fields of a version.
func fieldNames(v *apiextensionsv1.CustomResourceDefinitionVersion) []string {
	var out []string
	for _, f := range v.SelectableFields {
		out = append(out, strings.TrimPrefix(f.JSONPath, "."))
	}
	return out
}

// fields implements api.Kind.Fields.
func (v *version) fields(obj api.Object) map[string]string {
	values, err := v.selectable.values(obj.(*api.Dynamic).Content)
	out := map[string]string{}
	if err != nil {
		return out // definitions with such a path are refused
	}
	for i, value := range values {
		if value != nil {
			out[v.kind.FieldNames[i]] = fmt.Sprint(value)
		}
	}
	return out
}
