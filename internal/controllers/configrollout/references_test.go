package configrollout

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	table "github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/store"
)

func TestReferencesDoNotMultiplyTheDecoding(t *testing.T) {
	st := store.NewLocal(api.NewCodec(catalog.New(table.Table()), 1<<20))
	kind, _ := table.Table().ByKey("configmaps")
	r, err := kind.Record(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "eve", Name: "large", UID: "u"},
		Data: map[string]string{"k": strings.Repeat("x", 250<<10)}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := st.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}); err != nil {
		t.Fatal(err)
	}
	var c corev1.Container
	for i := range 1000 {
		c.EnvFrom = append(c.EnvFrom, corev1.EnvFromSource{Prefix: fmt.Sprint("p", i),
			ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "large"}}})
	}
	sel := selection{
		namespace:   "eve",
		pod:         &corev1.PodSpec{Containers: []corev1.Container{c}},
		annotations: map[string]string{reloader + "auto": "true"},
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	sources := sel.sources(st.Mem().Snapshot())
	runtime.ReadMemStats(&after)
	if len(sources) != 1 {
		t.Errorf("got %d sources, want 1", len(sources))
	}
	if mib := (after.TotalAlloc - before.TotalAlloc) >> 20; mib > 20 {
		t.Errorf("1,000 references to one ConfigMap take %d MiB of allocations, want at most 20", mib)
	}
}
