package admission

import (
	"encoding/json"
	"fmt"
	"reflect"
	"runtime"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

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

func settledHeap() int64 {
	liveheap.Collect()
	liveheap.Collect() // empties the pools
	return liveheap.Size()
}
