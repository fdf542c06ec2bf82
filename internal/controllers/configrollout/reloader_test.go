package configrollout_test

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/controllers/configrollout"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// TestAnnotationsOfReloader changes four objects in turn. R stands for Reloader's domain.
func TestAnnotationsOfReloader(t *testing.T) {
	for _, tt := range []struct{ name, workload, template, want string }{
		{"auto", `R/auto: "true"`, "", "conf key"},
		{"on the template", "", `R/auto: "true"`, "conf key"},
		{"off", `R/auto: "false"`, "", ""},
		{"Wherry's annotation decides", `R/auto: "true", wherry.dev/rollout-on-config: "false"`, "", ""},
		{"only Secrets", `secret.R/auto: "true"`, "", "key"},
		{"by name", `configmap.R/reload: "conf, gone", secret.R/reload: "log.*"`, "", "conf login"},
		{"expressions that are slow to compile", `secret.R/reload: "(?i)[B-\U0001e942]+, \\pL+, .{3}"`, "", ""},
		{"search", `R/search: "true"`, "", "key"},
		{"excluded", `R/auto: "true", secrets.exclude.R/reload: key`, "", "conf"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			check := func(_ any, err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			parse := func(obj api.Object, text string) api.Object {
				check(nil, yaml.UnmarshalStrict([]byte(strings.ReplaceAll(text, "R/", "reloader.stakater.com/")), obj))
				obj.SetNamespace("default")
				return obj
			}
			configs := func(value string) []api.Object {
				return []api.Object{
					parse(&corev1.ConfigMap{}, `{metadata: {name: conf}, data: {a: `+value+`}}`),
					parse(&corev1.ConfigMap{}, `{metadata: {name: extra, annotations: {R/ignore: "true"}}, data: {a: `+value+`}}`),
					parse(&corev1.Secret{}, `{metadata: {name: key, annotations: {R/match: "true"}}, stringData: {a: `+value+`}}`),
					parse(&corev1.Secret{}, `{metadata: {name: login}, stringData: {a: `+value+`}}`),
				}
			}
			codec := api.NewCodec(catalog.New(kinds.Table()), 1<<20)
			st := store.NewLocal(codec)
			server := testcluster.New(t, apiserver.Config{Store: st, Codec: codec, Roles: reconcile.Roles(configrollout.Identity)})
			admin := server.As(testcluster.Admin)
			annotated := strings.Replace(spec, "metadata: {", "metadata: {annotations: {"+tt.template+"}, ", 1)
			web := parse(&appsv1.Deployment{}, `{metadata: {name: web, annotations: {`+tt.workload+`}}, spec: `+annotated+`}`)
			for _, obj := range append(configs("old"), web) {
				check(admin.Create(t.Context(), obj))
			}
			var restarts events
			c := configrollout.New(server.As(configrollout.Identity.User).KeepOwners(), &restarts, fixedKey("key"), 0)[0]
			check(c.Reconcile(t.Context(), st.Mem().Snapshot(), reconcile.Key{Namespace: "default", Name: "web"}))
			var got []string
			for _, obj := range configs("new") {
				restarts = 0
				check(admin.Update(t.Context(), obj))
				kind, _ := codec.Kinds().Of(obj)
				snap := st.Mem().Snapshot()
				changed, _ := snap.Get(kind.Key("default", obj.GetName()))
				for _, key := range c.Inputs[1].Keys(store.Event{New: changed}, snap) {
					check(c.Reconcile(t.Context(), snap, key))
				}
				if restarts > 0 {
					got = append(got, obj.GetName())
				}
			}
			if strings.Join(got, " ") != tt.want {
				t.Errorf("the pods restart for %q, want %q", got, tt.want)
			}
		})
	}
}
