package admission

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/liveheap"
)

func TestFootprintIsNearTheHeapThatAnObjectTakes(t *testing.T) {
	list := func(format string) string {
		items := make([]string, 50_000)
		for i := range items {
			items[i] = strings.ReplaceAll(format, "#", fmt.Sprint(i))
		}
		return strings.Join(items, ",")
	}
	for _, tt := range []struct {
		name string
		into any
		text string
	}{
		{"a text", &corev1.ConfigMap{}, `{"data":{"a":"` + strings.Repeat("x", 4<<20) + `"}}`},
		{"labels", &corev1.ConfigMap{}, `{"metadata":{"labels":{` + list(`"#":""`) + `}}}`},
		{"empty volumes", &corev1.Pod{}, `{"spec":{"volumes":[` + list(`{"rbd":{}}`) + `]}}`},
		{"padded quantities", &corev1.ResourceList{}, `{` + list(`"#":"`+strings.Repeat("0", 500)+`1"`) + `}`},
		{"empty maps", &map[string]any{}, `{"a":[` + list(`{}`) + `]}`},
		{"small maps", &map[string]any{}, `{"a":[` + list(`{"a":{"a":1}}`) + `]}`},
	} {
		text := []byte(tt.text)
		before := settledHeap()
		if err := json.Unmarshal(text, tt.into); err != nil {
			t.Fatal(err)
		}
		measured := settledHeap() - before
		runtime.KeepAlive(text)
		if got := int64(footprint(reflect.ValueOf(tt.into))); got < measured/2 || got > measured*2 {
			t.Errorf("%s: estimated %d bytes, measured %d", tt.name, got, measured)
		}
	}
}

func TestRevisionCountsWithItsDecodedTemplate(t *testing.T) {
	var revision appsv1.ControllerRevision
	revision.Data.Raw = []byte(`{"spec":{"template":{"spec":{"volumes":[{}` + strings.Repeat(",{}", 10_000) + `]}}}}`)
	if got := excessMemory(&revision); got < 2<<20 {
		t.Errorf("10,000 empty volumes count as %d bytes, want more than 2 MiB", got)
	}
}

// footprint skips unexported fields. A type that a new version of Kubernetes adds here may need a case in structFootprint.
func TestFootprintKnowsAllOpaqueTypes(t *testing.T) {
	seen := map[reflect.Type]bool{}
	opaque := map[string]bool{}
	var visit func(reflect.Type)
	visit = func(of reflect.Type) {
		if seen[of] {
			return
		}
		seen[of] = true
		switch of.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Map:
			visit(of.Elem())
		case reflect.Struct:
			for field := range of.Fields() {
				if field.IsExported() {
					visit(field.Type)
				} else {
					opaque[of.String()] = true
				}
			}
		}
	}
	for _, k := range kinds.Table().All() {
		visit(reflect.TypeOf(k.New()))
	}
	if got, want := slices.Sorted(maps.Keys(opaque)), []string{"resource.Quantity", "time.Time"}; !slices.Equal(got, want) {
		t.Errorf("types with unexported fields: %v, want %v", got, want)
	}
}

func settledHeap() int64 {
	liveheap.Collect()
	liveheap.Collect() // empties the pools
	return liveheap.Size()
}
