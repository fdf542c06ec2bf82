package apiserver

import (
	"context"
	"iter"

	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// matcher is a validated selection.
type matcher struct {
	labels labels.Selector
	fields fields.Selector
	// name and namespace come from the target and may be empty.
	name, namespace string
	// custom reads the fields of custom resources, which are not in the records' index. It is nil for other kinds.
	custom *customFields
}

// selection validates a selection: the kind must support its fields.
func (s *storeReader) selection(ctx context.Context, k *api.Kind, t api.Target, sel api.Selection) (matcher, error) {
	m := matcher{labels: sel.Labels, fields: sel.Fields, name: t.Name, namespace: t.Namespace}
	if m.fields == nil {
		return m, nil
	}
	for _, r := range m.fields.Requirements() {
		if !knownField(k, r.Field) {
			if len(k.FieldNames) > 0 {
				return m, apierr.BadRequest("field label not supported: %s", r.Field)
			}
			return m, apierr.BadRequest("%q is not a known field selector: only \"metadata.name\", \"metadata.namespace\"", r.Field)
		}
	}
	if k.Schema != nil && len(k.FieldNames) > 0 {
		m.custom = &customFields{read: func(records []*api.Record) (map[*api.Record]fields.Set, error) {
			return s.fieldsOf(ctx, k, records)
		}}
		return m, nil
	}
	var err error
	m.fields, err = storedSelection(k, m.fields)
	return m, err
}

// customFields holds the fields of some custom resources in the version of a request.
type customFields struct {
	read  func(records []*api.Record) (map[*api.Record]fields.Set, error)
	known map[*api.Record]fields.Set
	// err is the first error of read. Records whose fields could not be read do not match.
	err error
}

// load reads the fields of many records at once, so that a conversion webhook is called once per batch.
func (c *customFields) load(records []*api.Record) {
	if c.err == nil && len(records) > 0 {
		c.known, c.err = c.read(records)
	}
}

// fieldsOf returns the fields of custom resources in the version k.
func (s *storeReader) fieldsOf(ctx context.Context, k *api.Kind, records []*api.Record) (map[*api.Record]fields.Set, error) {
	objects := make([]api.Object, len(records))
	for i, r := range records {
		var err error
		if objects[i], err = s.codec.DecodeAs(k.Stored(), r); err != nil {
			return nil, err
		}
	}
	objects, err := k.AllFromStored(ctx, objects)
	if err != nil {
		return nil, err
	}
	out := make(map[*api.Record]fields.Set, len(records))
	for i, r := range records {
		out[r] = k.Fields(objects[i])
	}
	return out, nil
}

func knownField(k *api.Kind, name string) bool {
	if name == "metadata.name" || name == "metadata.namespace" {
		return true
	}
	for _, f := range k.FieldNames {
		if f == name {
			return true
		}
	}
	return false
}

func (m matcher) everything() bool {
	anyLabels := m.labels == nil || m.labels.Empty()
	anyFields := m.fields == nil || m.fields.Empty()
	return m.name == "" && anyLabels && anyFields
}

// exactName returns the only name that can match, if the selection requires one.
func (m matcher) exactName() (string, bool) {
	if m.name != "" {
		return m.name, true
	}
	name, ok := m.exact("metadata.name")
	return name, ok && name != ""
}

// exact returns the value that the selection requires for a field, if any.
func (m matcher) exact(name string) (string, bool) {
	if m.fields == nil {
		return "", false
	}
	return m.fields.RequiresExactMatch(name)
}

func (m matcher) matches(r *api.Record) bool {
	if !m.matchesMeta(r) {
		return false
	}
	return m.fields == nil || m.fields.Matches(recordFields{r, m.custom})
}

// matchesMeta reports whether a record has the name, namespace and labels of the selection.
func (m matcher) matchesMeta(r *api.Record) bool {
	otherName := m.name != "" && r.Name != m.name
	otherNamespace := m.namespace != "" && r.Namespace != m.namespace
	if otherName || otherNamespace {
		return false
	}
	return m.labels == nil || m.labels.Matches(labels.Set(r.Index.Labels))
}

// among yields the records that match.
func (m matcher) among(records iter.Seq[*api.Record]) iter.Seq[*api.Record] {
	return func(yield func(*api.Record) bool) {
		if m.custom == nil {
			for r := range records {
				if m.matches(r) && !yield(r) {
					return
				}
			}
			return
		}
		var some []*api.Record
		most := 64 // a small first batch, since the caller may need only a few records
		flush := func() bool {
			m.custom.load(some)
			for _, r := range some {
				if m.matches(r) && !yield(r) {
					return false
				}
			}
			some = some[:0]
			most = min(2*most, api.ViewAtOnce)
			return m.custom.err == nil
		}
		for r := range records {
			if !m.matchesMeta(r) {
				continue
			}
			some = append(some, r)
			if len(some) == most && !flush() {
				return
			}
		}
		flush()
	}
}

// recordFields adapts a record to fields.Fields.
type recordFields struct {
	r      *api.Record
	custom *customFields // see matcher.custom
}

// Has implements fields.Fields.
func (f recordFields) Has(name string) bool {
	_, ok := f.r.Index.Fields.Lookup(name)
	return ok || f.custom != nil || name == "metadata.name" || name == "metadata.namespace"
}

// Get implements fields.Fields.
func (f recordFields) Get(name string) string {
	switch name {
	case "metadata.name":
		return f.r.Name
	case "metadata.namespace":
		return f.r.Namespace
	}
	if f.custom != nil {
		return f.custom.known[f.r][name]
	}
	return f.r.Index.Fields.Get(name)
}
