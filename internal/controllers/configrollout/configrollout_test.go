package configrollout_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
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

const spec = `{selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {
  imagePullSecrets: [{name: login}],
  volumes: [{name: v, projected: {sources: [{secret: {name: key}}]}}, {name: o, configMap: {name: extra, optional: true}}],
  containers: [{name: c, image: web, envFrom: [{configMapRef: {name: conf}}]}]}}}`

type events int

func (e *events) Event(api.Object, string, string, string) { *e++ }

func template(o api.Object) *corev1.PodTemplateSpec {
	switch o := o.(type) {
	case *appsv1.Deployment:
		return &o.Spec.Template
	case *appsv1.StatefulSet:
		return &o.Spec.Template
	}
	return &o.(*appsv1.DaemonSet).Spec.Template
}

// TestRolloutOnConfig changes the configuration of a workload of each kind, step by step. Only changed
// contents may change the template.
func TestRolloutOnConfig(t *testing.T) {
	codec := api.NewCodec(catalog.New(kinds.Table()), 1<<20)
	st := store.NewLocal(codec)
	server := testcluster.New(t, apiserver.Config{Store: st, Codec: codec, Roles: reconcile.Roles(configrollout.Identity)})
	admin := server.As(testcluster.Admin)
	put := func(obj api.Object, text string) {
		t.Helper()
		if err := yaml.UnmarshalStrict([]byte(text), obj); err != nil {
			t.Fatal(err)
		}
		obj.SetNamespace("default")
		_, err := admin.Create(t.Context(), obj)
		if err != nil {
			obj.SetResourceVersion("")
			obj.SetUID("")
			_, err = admin.Update(t.Context(), obj)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	conf := func(text string) func() { return func() { put(&corev1.ConfigMap{}, text) } }
	secret := func(text string) func() { return func() { put(&corev1.Secret{}, text) } }
	var reported events
	user := configrollout.Identity.User
	controllers := configrollout.New(server.As(user).KeepOwners(), &reported, fixedKey("key"), 0)
	workloads := []func() api.Object{
		func() api.Object { return &appsv1.Deployment{} },
		func() api.Object { return &appsv1.StatefulSet{} },
		func() api.Object { return &appsv1.DaemonSet{} },
	}
	for i, c := range controllers {
		workload := workloads[i]
		resource := c.Inputs[0].Resource
		t.Run(resource, func(t *testing.T) {
			for name, of := range map[string]string{"conf": "configmaps", "extra": "configmaps", "key": "secrets"} {
				// the workload of the previous kind
				_ = admin.Delete(t.Context(), api.Key{Resource: of, Namespace: "default", Name: name}, metav1.DeleteOptions{})
			}
			put(workload(), `{metadata: {name: web, annotations: {wherry.dev/rollout-on-config: "true"}}, spec: `+spec+`}`)
			put(workload(), `{metadata: {name: plain}, spec: `+strings.ReplaceAll(spec, "app: web", "app: plain")+`}`)
			get := func(name string) api.Object {
				t.Helper()
				o, err := store.Get[api.Object](st.Mem().Snapshot(), api.Key{Resource: resource, Namespace: "default", Name: name})
				if err != nil {
					t.Fatal(err)
				}
				return o
			}
			plain := get("plain").GetResourceVersion()
			gone := func() {
				key := api.Key{Resource: "configmaps", Namespace: "default", Name: "conf"}
				if err := admin.Delete(t.Context(), key, metav1.DeleteOptions{}); err != nil {
					t.Fatal(err)
				}
			}
			image := func() {
				o := get("web").DeepCopyObject().(api.Object)
				template(o).Spec.Containers[0].EnvFrom = nil
				if _, err := admin.Update(t.Context(), o); err != nil {
					t.Fatal(err)
				}
			}
			for _, step := range []struct {
				name    string
				do      func()
				restart bool
			}{
				{"nothing exists yet", func() {}, false},
				{"the ConfigMap comes", conf(`{metadata: {name: conf}, data: {a: "1"}}`), false},
				{"the Secret comes", secret(`{metadata: {name: key}, stringData: {a: "1"}}`), false},
				{"nothing changes", func() {}, false},
				{"only a label changes", conf(`{metadata: {name: conf, labels: {a: b}}, data: {a: "1"}}`), false},
				{"the ConfigMap changes", conf(`{metadata: {name: conf}, data: {a: "2"}}`), true},
				{"the Secret changes", secret(`{metadata: {name: key}, stringData: {a: "2"}}`), true},
				{"the ConfigMap goes", gone, false},
				{"and returns with other contents", conf(`{metadata: {name: conf}, data: {a: "3"}}`), true},
				{"a pull secret changes", secret(`{metadata: {name: login}, stringData: {a: "` + resource + `"}}`), false},
				{"an optional ConfigMap comes", conf(`{metadata: {name: extra}, data: {a: "1"}}`), true},
				{"the template names fewer objects", image, false},
				{"one that is no longer named changes", conf(`{metadata: {name: conf}, data: {a: "4"}}`), false},
			} {
				before := reported
				step.do()
				was := template(get("web")).Annotations["wherry.dev/config-hash"]
				for range 2 { // the second time must change nothing
					for _, name := range []string{"web", "plain"} {
						_, err := c.Reconcile(t.Context(), st.Mem().Snapshot(), reconcile.Key{Namespace: "default", Name: name})
						if err != nil {
							t.Fatalf("%s: %v", step.name, err)
						}
					}
				}
				now := template(get("web")).Annotations["wherry.dev/config-hash"]
				if (now != was) != step.restart || (reported == before+1) != step.restart {
					t.Errorf("%s: the template had the hash %q and has %q, with %d Events; want a restart: %v",
						step.name, was, now, reported-before, step.restart)
				}
			}
			if get("plain").GetResourceVersion() != plain {
				t.Error("a workload without the annotation was changed")
			}
			for _, f := range get("web").GetManagedFields() {
				if strings.Contains(fmt.Sprint(f), "config-hash") {
					t.Errorf("%s owns the hash", f.Manager)
				}
			}
			for _, in := range c.Inputs[1:] {
				both := []reconcile.Key{{Namespace: "default", Name: "plain"}, {Namespace: "default", Name: "web"}}
				for namespace, want := range map[string][]reconcile.Key{"default": both, "other": nil} {
					changed := &api.Record{Key: api.Key{Resource: in.Resource, Namespace: namespace, Name: "key"}}
					if got := in.Keys(store.Event{New: changed}, st.Mem().Snapshot()); !slices.Equal(got, want) {
						t.Errorf("a change of %s in %s concerns %v, want %v", in.Resource, namespace, got, want)
					}
				}
			}
		})
	}
}

func fixedKey(key string) configrollout.ClusterKey {
	return func(*store.Snapshot) ([]byte, error) { return []byte(key), nil }
}

// TestHashAllowsNoGuessing hashes the same Secret in two namespaces, and under two keys. A user with `view` reads the hash, and must not
// be able to compute it from a guess.
func TestHashAllowsNoGuessing(t *testing.T) {
	codec := api.NewCodec(catalog.New(kinds.Table()), 1<<20)
	st := store.NewLocal(codec)
	server := testcluster.New(t, apiserver.Config{Store: st, Codec: codec, Roles: reconcile.Roles(configrollout.Identity)})
	create := func(obj api.Object, namespace, text string) {
		t.Helper()
		if err := yaml.UnmarshalStrict([]byte(text), obj); err != nil {
			t.Fatal(err)
		}
		obj.SetNamespace(namespace)
		if _, err := server.As(testcluster.Admin).Create(t.Context(), obj); err != nil {
			t.Fatal(err)
		}
	}
	create(&corev1.Namespace{}, "", `{metadata: {name: guesser}}`)
	for _, namespace := range []string{"default", "guesser"} {
		create(&corev1.ConfigMap{}, namespace, `{metadata: {name: conf}}`)
		create(&corev1.Secret{}, namespace, `{metadata: {name: key}, stringData: {password: hunter2}}`)
		create(&appsv1.Deployment{}, namespace,
			`{metadata: {name: web, annotations: {wherry.dev/rollout-on-config: "true"}}, spec: `+spec+`}`)
	}
	var restarts events
	hashOfContents := func(key, namespace string) string {
		t.Helper()
		c := configrollout.New(server.As(configrollout.Identity.User).KeepOwners(), &restarts, fixedKey(key), 0)[0]
		if _, err := c.Reconcile(t.Context(), st.Mem().Snapshot(), reconcile.Key{Namespace: namespace, Name: "web"}); err != nil {
			t.Fatal(err)
		}
		o, err := store.Get[api.Object](st.Mem().Snapshot(), api.Key{Resource: "deployments.apps", Namespace: namespace, Name: "web"})
		if err != nil {
			t.Fatal(err)
		}
		_, contents, _ := strings.Cut(o.GetAnnotations()["wherry.dev/config-hash"], "-")
		return contents
	}
	hash := hashOfContents("first", "default")
	if hashOfContents("first", "guesser") == hash {
		t.Errorf("another namespace gets the same hash %q", hash)
	}
	if hashOfContents("second", "default") == hash {
		t.Errorf("another cluster gets the same hash %q", hash)
	}
	if restarts != 0 {
		t.Errorf("got %d restarts for an unchanged Secret, want none", restarts)
	}
}
