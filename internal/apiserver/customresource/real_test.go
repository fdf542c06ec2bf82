package customresource_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/store"
)

// serve returns the kind of an established definition.
func serve(t *testing.T, file string) *api.Kind {
	t.Helper()
	served := catalog.New(kinds.Table())
	codec := api.NewCodec(served, 1<<20)
	st := store.NewLocal(codec)
	customresource.Follow(st, served, webhook.New(nil))
	b, err := os.ReadFile(filepath.Join("testdata", file))
	if err != nil {
		t.Fatal(err)
	}
	crd := &apiextensionsv1.CustomResourceDefinition{}
	if err := json.Unmarshal(b, crd); err != nil {
		t.Fatal(err)
	}
	k, _ := served.Kinds().Of(crd)
	k.Default(crd)
	k.OnCreate(crd)
	k.Default(crd)
	r := &admission.Request{Kind: k, Requested: k, Operation: admission.Create, Object: crd}
	if _, err := customresource.Admission().Admit(r); err != nil {
		t.Fatal(err)
	}
	crd.Status.AcceptedNames = crd.Spec.Names
	crd.Status.Conditions = []apiextensionsv1.CustomResourceDefinitionCondition{{Type: apiextensionsv1.Established, Status: "True"}}
	record, err := k.Record(crd)
	if err != nil {
		t.Fatal(err)
	}
	put := store.Command{Changes: []store.Change{{Op: store.Put, Key: record.Key, Record: record}}}
	if _, err := st.Commit(t.Context(), put); err != nil {
		t.Fatal(err)
	}
	if err := served.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	custom, ok := served.Kinds().Resource(crd.Spec.Group, "", crd.Spec.Names.Plural)
	if !ok {
		t.Fatalf("%s is not served", crd.Name)
	}
	return custom
}

// TestRealDefinitions serves definitions of well-known projects, without their
// descriptions. It checks which fields of an object are unknown, the object after
// defaulting, and its validation errors. The expected results are from Kubernetes.
func TestRealDefinitions(t *testing.T) {
	for _, tt := range []struct{ file, object, unknown, content, errs string }{
		{"cert-manager.json", `spec: {secretName: web, issuerRef: {name: ca, size: 3}, privateKey: {algorithm: DSA}}`,
			`unknown field "spec.issuerRef.size"`,
			`{"spec":{"issuerRef":{"name":"ca"},"privateKey":{"algorithm":"DSA"},"secretName":"web"}}`,
			`spec.privateKey.algorithm: Unsupported value: "DSA": supported values: "RSA", "ECDSA", "Ed25519"`},
		{"cloudnative-pg.json", `spec: {name: postgres, owner: app, cluster: {name: db}}`, ``,
			`{"spec":{"cluster":{"name":"db"},"databaseReclaimPolicy":"retain","ensure":"present","name":"postgres","owner":"app"}}`,
			`spec.name: Invalid value: "postgres": the name postgres is reserved`},
		{"prometheus-operator.json", `spec: {selector: {}, podMetricsEndpoints: [{port: web, interval: often, scheme: ftp}]}`, ``,
			`{"spec":{"podMetricsEndpoints":[{"interval":"often","port":"web","scheme":"ftp"}],"selector":{}}}`,
			`spec.podMetricsEndpoints[0].interval: Invalid value: "often": spec.podMetricsEndpoints[0].interval in body should match ` +
				`'^(0|(([0-9]+)y)?(([0-9]+)w)?(([0-9]+)d)?(([0-9]+)h)?(([0-9]+)m)?(([0-9]+)s)?(([0-9]+)ms)?)$'` + "\n" +
				`spec.podMetricsEndpoints[0].scheme: Unsupported value: "ftp": supported values: "http", "https"`},
		{"argo-cd.json", `{spec: {sourceRepos: ["*"], roles: [{description: no name}]}, status: {a: 1}}`, `unknown field "status.a"`,
			`{"spec":{"roles":[{"description":"no name"}],"sourceRepos":["*"]},"status":{}}`, `spec.roles[0].name: Required value`},
		{"gateway-api.json",
			`{spec: {gatewayClassName: a, listeners: [{name: x, port: 80, protocol: HTTP, tls: {}}]}, status: {conditions: []}}`, ``,
			`{"spec":{"gatewayClassName":"a","listeners":[{"allowedRoutes":{"namespaces":{"from":"Same"}},"name":"x","port":80,` +
				`"protocol":"HTTP","tls":{"mode":"Terminate"}}]},"status":{"conditions":[]}}`,
			"spec.listeners: Invalid value: tls must not be specified for protocols ['HTTP', 'TCP', 'UDP']\n" +
				`spec.listeners[0].tls: Invalid value: "object": no such key: certificateRefs evaluating rule: ` +
				`certificateRefs or options must be specified when mode is Terminate`},
	} {
		t.Run(tt.file, func(t *testing.T) {
			k := serve(t, tt.file)
			body, err := yaml.YAMLToJSON([]byte(tt.object))
			if err != nil {
				t.Fatal(err)
			}
			obj := k.New().(*api.Dynamic)
			unknown, err := api.DecodeJSON(body, k.GVK(), obj, api.ValidateWarn)
			if err != nil {
				t.Fatal(err)
			}
			obj.Name = "test"
			k.Default(obj)
			content, err := json.Marshal(obj.Content)
			if err != nil {
				t.Fatal(err)
			}
			var errs []string
			for _, e := range k.ValidateCreate(obj) {
				errs = append(errs, e.Error())
			}
			slices.Sort(errs)
			for _, c := range [][2]string{
				{strings.Join(unknown, "\n"), tt.unknown}, {string(content), tt.content}, {strings.Join(errs, "\n"), tt.errs},
			} {
				if c[0] != c[1] {
					t.Errorf("got\n%s\nwant\n%s", c[0], c[1])
				}
			}
		})
	}
}
