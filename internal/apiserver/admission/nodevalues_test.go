package admission

import (
	"reflect"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/api/validation"

	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// TestEveryValueOfANodeHasARule fails if a field is added to NodeWrites, or to Kubernetes' types, without a rule.
func TestEveryValueOfANodeHasARule(t *testing.T) {
	reached := map[string]bool{}
	var walk func(of reflect.Type, field string)
	walk = func(of reflect.Type, field string) {
		reached[field] = true
		rule := valueRules[field]
		if rule.checkedElsewhere || of == reflect.TypeFor[resource.Quantity]() {
			return
		}
		switch of.Kind() {
		case reflect.String:
			if rule.bytes == 0 {
				t.Errorf("%s has no rule", field)
			}
		case reflect.Map:
			if rule.syntax == nil {
				t.Errorf("%s is a map and has no syntax; its keys cannot be shortened", field)
			}
			walk(of.Elem(), field)
		case reflect.Pointer, reflect.Slice:
			walk(of.Elem(), field)
		case reflect.Struct:
			for f := range of.Fields() {
				if jsonName(f) != "" {
					walk(f.Type, of.Name()+"."+jsonName(f))
				} else if f.Anonymous && f.Type.PkgPath() != "time" {
					t.Errorf("the fields of %s in %s are not checked", f.Name, of.Name())
				}
			}
		default:
		}
	}
	for _, w := range nodeWrites {
		key, _, _ := strings.Cut(w.Resource, "/")
		k, _ := kinds.Table().ByKey(key)
		for _, path := range w.Fields {
			value, field := fieldAt(reflect.ValueOf(k.New()).Elem(), path)
			reached[field] = true
			if value.IsValid() {
				walk(value.Type(), field)
			} else if strings.Contains(path, "annotations[") && valueRules[field].syntax == nil {
				t.Errorf("%s has no syntax", path)
			}
		}
	}
	for field := range valueRules {
		if !reached[field] {
			t.Errorf("%s has a rule, but no node may write it", field)
		}
	}
}

func TestNodeLeavesRoomForAnnotations(t *testing.T) {
	keys := map[string]bool{}
	for _, w := range nodeWrites {
		for _, path := range w.Fields {
			if key, ok := strings.CutPrefix(path, "metadata.annotations["); ok {
				keys[strings.TrimSuffix(key, "]")] = true
			}
		}
	}
	total := 0
	for key := range keys {
		total += len(key) + valueRules[key].bytes
	}
	if limit := validation.TotalAnnotationSizeLimitB - 64<<10; total > limit {
		t.Errorf("a node may write %d bytes of annotations, want at most %d", total, limit)
	}
}

// An invalid byte grows to three when an object is patched, and server-side apply refuses an object with a very long list.
func TestNodeValuesLeaveAnObjectPatchable(t *testing.T) {
	for field, value := range map[string]any{
		claims.UnclaimedAnnotation: "{\xff}",
		"NodeStatus.volumesInUse":  make([]string, 10_001),
	} {
		var walk valueWalk
		walk.value(reflect.ValueOf(value), field)
		if len(walk.bad) != 1 {
			t.Errorf("%s has %d refused values, want 1", field, len(walk.bad))
		}
	}
	if got := valueRules["NodeCondition.message"].shortened("a\xffb"); got != "ab" {
		t.Errorf("a message is stored as %q, want ab", got)
	}
}
