// Package documents splits a manifest into its objects, for server-side apply.
package documents

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"

	"go.yaml.in/yaml/v3"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilyaml "k8s.io/apimachinery/pkg/util/yaml"
	kjson "sigs.k8s.io/json"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/safejson"
	"github.com/wherry-project/wherry/internal/base/safeyaml"
)

const byteOrderMark = "\ufeff"

// maxListType limits the kind and apiVersion of a list together, as JSON, because each item may get a copy.
// A group has at most 253 characters, and a version and a kind 63 each.
const maxListType = 400

// As JSON, a manifest may grow to maxFactor times its length plus maxGrowth bytes. JSON's escapes
// cause the factor, and aliases the growth. The limit of package safeyaml applies to each document alone.
const (
	maxFactor = 6
	maxGrowth = 8 << 20
)

// Object is one object of a manifest.
type Object struct {
	// Document counts from 1, without the documents that are empty or have only comments. The items of a List have the same number.
	Document        int
	GVK             schema.GroupVersionKind
	Namespace, Name string
	// JSON lacks the fields uid and managedFields, so that the output of `wherry get -o yaml` can be applied.
	JSON []byte
}

// Without returns the object without a field of its metadata.
func (o Object) Without(field string) (Object, error) {
	var content map[string]any
	if err := kjson.UnmarshalCaseSensitivePreserveInts(o.JSON, &content); err != nil {
		return o, err
	}
	unstructured.RemoveNestedField(content, "metadata", field)
	return newObject(o.Document, content)
}

// Parse returns the objects of YAML documents, or of a sequence of JSON objects, in their order. An error ends the
// sequence, and comes with an Object that has only the number of the document.
func Parse(manifest []byte) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		next := reader(manifest)
		left := maxFactor*len(manifest) + maxGrowth
		for number := 1; ; number++ {
			text, err := next()
			if errors.Is(err, io.EOF) {
				return
			}
			left -= len(text)
			if left < 0 {
				err = safeyaml.ErrAliases
			}
			var objects []Object
			if err == nil {
				objects, err = objectsOf(number, text)
			}
			if err != nil {
				yield(Object{Document: number}, err)
				return
			}
			for _, o := range objects {
				if !yield(o, nil) {
					return
				}
			}
		}
	}
}

// reader returns a function that returns the next document that has content, as JSON, or io.EOF.
func reader(manifest []byte) func() ([]byte, error) {
	chunks := utilyaml.NewYAMLReader(bufio.NewReader(bytes.NewReader(bytes.TrimPrefix(manifest, []byte(byteOrderMark)))))
	var values *json.Decoder // of the current chunk, if the chunk is JSON
	return func() ([]byte, error) {
		for {
			if values != nil {
				var value json.RawMessage
				if err := values.Decode(&value); !errors.Is(err, io.EOF) {
					return value, err
				}
				values = nil
			}
			chunk, err := chunks.Read()
			if err != nil {
				return nil, err
			}
			// The first chunk includes the separator with which the manifest begins.
			if body := bytes.TrimPrefix(chunk, []byte("---\n")); isJSON(body) {
				values = json.NewDecoder(bytes.NewReader(body))
				continue
			}
			text, err := yamlToJSON(chunk)
			if err != nil || string(text) != "null" {
				return text, err
			}
		}
	}
}

// yamlToJSON converts the text between two separators. The conversion alone would ignore duplicate keys, and all that
// follows the first document. Its strict form would refuse a key that overrides a merged key.
func yamlToJSON(chunk []byte) ([]byte, error) {
	if err := safeyaml.CheckDirectives(chunk); err != nil {
		return nil, err
	}
	decoder := yaml.NewDecoder(bytes.NewReader(chunk))
	var root yaml.Node
	if err := decoder.Decode(&root); errors.Is(err, io.EOF) {
		return []byte("null"), nil
	} else if err != nil {
		return nil, err
	}
	if err := decoder.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return nil, errors.New("has text after its end; separate documents by a line with ---")
	}
	if err := checkKeys(&root); err != nil {
		return nil, err
	}
	return safeyaml.ToJSON(chunk)
}

// checkKeys returns an error for a duplicate key in a tree.
func checkKeys(n *yaml.Node) error {
	var seen map[string]bool
	if n.Kind == yaml.MappingNode {
		seen = map[string]bool{}
	}
	for i, child := range n.Content {
		if isKey := seen != nil && i%2 == 0; isKey && child.Kind == yaml.ScalarNode && child.Tag != "!!merge" {
			if seen[child.Value] {
				return fmt.Errorf("line %d: duplicate key %.100q", child.Line, child.Value)
			}
			seen[child.Value] = true
		}
		if err := checkKeys(child); err != nil {
			return err
		}
	}
	return nil
}

// isJSON reports whether the text between two separators consists of JSON objects. The YAML parser would read only the
// first object, and refuses some escapes of JSON.
func isJSON(chunk []byte) bool {
	if !utilyaml.IsJSONBuffer(chunk) {
		return false
	}
	values := json.NewDecoder(bytes.NewReader(chunk))
	if values.Decode(new(json.RawMessage)) != nil {
		return false // perhaps a flow mapping of YAML
	}
	rest := bytes.TrimSpace(chunk[values.InputOffset():])
	return !bytes.HasPrefix(rest, []byte("#"))
}

// objectsOf returns the object of a document, or the items of a List.
func objectsOf(document int, text []byte) ([]Object, error) {
	var content any
	duplicates, err := safejson.UnmarshalStrict(text, &content, kjson.DisallowDuplicateFields)
	if err := errors.Join(err, errors.Join(apierr.First(duplicates)...)); err != nil {
		return nil, err
	}
	fields, _ := content.(map[string]any)
	kind, _ := fields["kind"].(string)
	items, hasItems := fields["items"].([]any)
	if !hasItems || !strings.HasSuffix(kind, "List") {
		o, err := newObject(document, content)
		return []Object{o}, err
	}
	if listType, err := json.Marshal([]any{kind, fields["apiVersion"]}); err != nil || len(listType) > maxListType {
		return nil, errors.New("the kind or apiVersion of the list is too long")
	}
	objects := make([]Object, len(items))
	for i, item := range items {
		// The items of a PodList from the API have no kind of their own.
		if item, ok := item.(map[string]any); ok && item["kind"] == nil && kind != "List" {
			item["kind"] = strings.TrimSuffix(kind, "List")
			item["apiVersion"] = fields["apiVersion"]
		}
		if objects[i], err = newObject(document, item); err != nil {
			return nil, fmt.Errorf("items[%d]: %w", i, err)
		}
	}
	return objects, nil
}

func newObject(document int, content any) (Object, error) {
	fields, ok := content.(map[string]any)
	if !ok {
		return Object{}, errors.New("must be an object with apiVersion, kind and metadata.name")
	}
	u := unstructured.Unstructured{Object: fields}
	switch {
	case u.GroupVersionKind().Version == "":
		return Object{}, errors.New("apiVersion: must be a version with its group, such as v1 or apps/v1")
	case u.GetKind() == "":
		return Object{}, errors.New("kind: must be the name of a kind, such as Deployment")
	case u.GetName() == "":
		return Object{}, errors.New("metadata.name: must be a string that is not empty")
	}
	if _, _, err := unstructured.NestedNullCoercingStringMap(fields, "metadata", "annotations"); err != nil {
		return Object{}, errors.New("metadata.annotations: the values must be strings: put them in quotes")
	}
	for _, field := range []string{"uid", "managedFields"} {
		unstructured.RemoveNestedField(fields, "metadata", field)
	}
	text, err := json.Marshal(fields)
	return Object{Document: document, GVK: u.GroupVersionKind(), Namespace: u.GetNamespace(), Name: u.GetName(), JSON: text}, err
}
