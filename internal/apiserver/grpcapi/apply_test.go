package grpcapi_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/apiserver/grpcapi"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit"
)

const (
	shop = "{apiVersion: v1, kind: Namespace, metadata: {name: shop, namespace: of-a-chart}}"
	// widgets defines a kind whose spec.size must be positive.
	widgets = `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {size: {type: integer, minimum: 1}}}}}`
)

func manifest(documents ...string) string { return strings.Join(documents, "\n---\n") }

func configMap(name, value string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: %s}, data: {k: %s}}", name, value)
}

func pod(spec string) string {
	return "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: c, image: i}], " + spec + "}}"
}

func widget(spec string) string {
	return "{apiVersion: example.com/v1, kind: Widget, metadata: {name: w}, spec: {" + spec + "}}"
}

// apply returns a line for each result.
func apply(t *testing.T, r wherryv1.ResourcesClient, request *wherryv1.ApplyRequest) (lines []string, err error) {
	t.Helper()
	stream, err := r.Apply(t.Context(), request)
	for err == nil {
		var result *wherryv1.ApplyResponse
		if result, err = stream.Recv(); err == nil {
			at := result.GetTarget()
			line := fmt.Sprintf("%d %s %s/%s %s %d", result.GetDocument(), at.GetResource(), at.GetNamespace(), at.GetName(),
				strings.TrimPrefix(result.GetOutcome().String(), "APPLY_OUTCOME_"), len(result.GetWarnings()))
			lines = append(lines, line)
		}
	}
	if errors.Is(err, io.EOF) {
		return lines, nil
	}
	return lines, err
}

func wantResults(t *testing.T, r wherryv1.ResourcesClient, request *wherryv1.ApplyRequest, want ...string) {
	t.Helper()
	got, err := apply(t, r, request)
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Fatalf("Apply: %v; results (-want +got):\n%s", err, diff)
	}
}

func (c *cluster) revision() uint64 { return c.store.Mem().Snapshot().Revision() }

func TestApply(t *testing.T) {
	c := local(t)
	r := c.dial(asAdmin)
	application := func(value string) string {
		return manifest(shop, configMap("settings", value),
			"{apiVersion: v1, kind: ServiceAccount, metadata: {name: app}}",
			"{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 10}",
			pod("serviceAccountName: app, priorityClassName: high, nodeSelector: {beta.kubernetes.io/os: linux}"),
			`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data, namespace: demo},
			  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}}`)
	}
	created := []string{
		"1 namespaces /shop CREATED 0", "2 configmaps shop/settings CREATED 0", "3 serviceaccounts shop/app CREATED 0",
		"4 priorityclasses /high CREATED 0", "5 pods shop/p CREATED 1", "6 persistentvolumeclaims demo/data CREATED 0",
	}
	before := c.revision()
	wantResults(t, r, &wherryv1.ApplyRequest{Manifest: application("a"), Namespace: "shop", ValidateOnly: true}, created...)
	if c.revision() != before {
		t.Fatal("validate_only has written")
	}
	wantResults(t, r, &wherryv1.ApplyRequest{Manifest: application("a"), Namespace: "shop"}, created...)
	for _, validateOnly := range []bool{true, false} {
		request := &wherryv1.ApplyRequest{Manifest: manifest(shop, configMap("settings", "b")), Namespace: "shop",
			ValidateOnly: validateOnly}
		wantResults(t, r, request, "1 namespaces /shop UNCHANGED 0", "2 configmaps shop/settings CONFIGURED 0")
	}

	other := &wherryv1.ApplyRequest{Manifest: manifest(configMap("new", "a"), configMap("settings", "c")), Namespace: "shop",
		FieldManager: "you"}
	_, err := apply(t, r, other)
	wants(t, err, apierr.ErrConflict, `manifest: document 2 (ConfigMap settings): Apply failed with 1 conflict: conflict with "kubectl"`)
	other.Force = true
	wantResults(t, r, other, "1 configmaps shop/new CREATED 0", "2 configmaps shop/settings CONFIGURED 0")
}

func TestApplyAfterOtherWriters(t *testing.T) {
	c := local(t)
	r := c.dial(asAdmin)
	clientSide := &wherryv1.CreateRequest{
		Target:  maps(""),
		Object:  &wherryv1.Object{Content: &wherryv1.Object_Json{Json: `{"metadata": {"name": "m"}, "data": {"k": "a", "former": "b"}}`}},
		Options: &wherryv1.WriteOptions{FieldManager: "kubectl-client-side-apply"},
	}
	if _, err := r.Create(t.Context(), clientSide); err != nil {
		t.Fatal(err)
	}
	exported := configMap(fmt.Sprintf("m, resourceVersion: '%d'", c.revision()), "a")

	request := &wherryv1.ApplyRequest{Manifest: configMap("m", "new"), Namespace: "demo"}
	wantResults(t, r, request, "1 configmaps demo/m CONFIGURED 0")
	wantResults(t, r, request, "1 configmaps demo/m UNCHANGED 0")
	_, err := apply(t, r, &wherryv1.ApplyRequest{Manifest: exported, Namespace: "demo"})
	wants(t, err, apierr.ErrConflict, "manifest: document 1 (ConfigMap m): Operation cannot be fulfilled")

	got, err := r.Get(t.Context(), &wherryv1.GetRequest{Target: maps("m"), Format: wherryv1.Format_FORMAT_JSON})
	if want := `"data":{"k":"new"}`; !strings.Contains(got.GetObject().GetJson(), want) {
		t.Errorf("got %v, %v; want %s", got, err, want)
	}
}

func TestApplyChecksCustomResourcesBeforeTheirDefinitionIsStored(t *testing.T) {
	wantResults(t, local(t).dial(asAdmin), &wherryv1.ApplyRequest{Manifest: manifest(widgets, widget("size: 1")), ValidateOnly: true},
		"1 customresourcedefinitions /widgets.example.com CREATED 0", "2 widgets default/w UNKNOWN 1")
}

// Each bad document is the third, after two documents on which it may depend.
func TestApplyRefusesBadInputAndWritesNothing(t *testing.T) {
	large := strings.Repeat("x", 100<<10)
	repeated := "{apiVersion: v1, kind: ConfigMap, metadata: {name: m}, data: {a: &a " + large + ", b: *a, c: *a, d: *a, e: *a}}"
	tests := []struct {
		name, third string
		code        codes.Code
		says, field string
	}{
		{name: "syntax", third: "a: [", says: "document 3: yaml: line 1"},
		{name: "no name", third: "{apiVersion: v1, kind: Pod}", says: "document 3: metadata.name: must be"},
		{name: "unknown field", third: pod("colour: red"), says: "document 3 (Pod p): spec.colour: unknown field", field: "spec.colour"},
		{name: "wrong type", third: pod("hostPID: 5"),
			says: "document 3 (Pod p): spec.hostPID: must be true or false", field: "spec.hostPID"},
		{name: "a number for a string", third: pod("initContainers: [{name: a}, {env: [{name: A, value: 1}]}]"),
			says: "must be a string: put it in quotes", field: "spec.initContainers[1].env[0].value"},
		{name: "a list for an object", third: pod("nodeSelector: [a]"), says: "must be an object", field: "spec.nodeSelector"},
		{name: "a wrong unit", third: pod("overhead: {cpu: 1, memory: 64MB}"), says: "must be a quantity", field: "spec.overhead.memory"},
		{name: "a long exponent", third: pod("overhead: {cpu: '1e-999999999'}"), says: "at most four digits", field: "spec.overhead.cpu"},
		{name: "plain text as data", third: "{apiVersion: v1, kind: Secret, metadata: {name: s}, data: {a: hunter2!}}",
			says: "stringData", field: "data.a"},
		{name: "invalid value", third: pod("restartPolicy: Maybe"), says: `document 3 (Pod p): Pod "p" is invalid`,
			field: "spec.restartPolicy"},
		{name: "refused by admission", third: pod("serviceAccountName: none"), code: codes.PermissionDenied,
			says: "document 3 (Pod p): pods"},
		{name: "missing namespace", third: configMap("m, namespace: none", "a"), code: codes.NotFound,
			says: `document 3 (ConfigMap m): namespaces "none"`},
		{name: "unknown kind", third: "{apiVersion: example.com/v1, kind: Gadget, metadata: {name: g}}",
			says: "document 3 (Gadget g): kind: neither the cluster nor an earlier document defines", field: "kind"},
		{name: "unknown version", third: strings.Replace(widget(""), "/v1", "/v2", 1), says: "document 3 (Widget w): kind: neither",
			field: "kind"},
		{name: "invalid custom resource", third: widget("size: 0"), says: "document 3 (Widget w): Widget.example.com", field: "spec.size"},
		{name: "unknown field of a custom resource", third: widget("colour: red"), says: `spec.colour`},
		{name: "YAML bomb", third: "a: &a " + large + "\nb: [" + strings.Repeat("*a,", 10000) + "]", says: "document 3: yaml: the aliases"},
		{name: "many small bombs", third: manifest(slices.Repeat([]string{repeated}, 9)...),
			says: "document 9 (ConfigMap m): more than 3145728 bytes"},
		{name: "too large", third: configMap("m", strings.Repeat("x", 3<<20)), says: "and the limit is 3145728"},
		{name: "too many", third: manifest(slices.Repeat([]string{configMap("m", "a")}, 1999)...),
			says: "document 2001 (ConfigMap m): more than 2000"},
	}
	c := local(t)
	r := c.dial(asAdmin)
	before := c.revision()
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			results, err := apply(t, r, &wherryv1.ApplyRequest{Manifest: manifest(shop, widgets, tt.third), Namespace: "shop"})
			s := status.Convert(err)
			want := tt.code
			if want == codes.OK {
				want = codes.InvalidArgument
			}
			if s.Code() != want || !strings.HasPrefix(s.Message(), "manifest: ") || !strings.Contains(s.Message(), tt.says) {
				t.Errorf("got %v, %.300q; want %v, %q", s.Code(), s.Message(), want, tt.says)
			}
			wantField := "manifest[3]." + tt.field
			if got := violatedFields(s); len(got) != 1 || !strings.HasPrefix(got[0], "manifest") ||
				(tt.field != "" && got[0] != wantField) {
				t.Errorf("the detail BadRequest has the fields %q, want one like %q", got, wantField)
			}
			if len(results) > 0 || c.revision() != before {
				t.Fatalf("something was written: %q", results)
			}
		})
	}
}

func violatedFields(s *status.Status) (fields []string) {
	for _, d := range s.Details() {
		if bad, ok := d.(*errdetails.BadRequest); ok {
			for _, v := range bad.GetFieldViolations() {
				fields = append(fields, v.GetField())
			}
		}
	}
	return fields
}

func TestApplyHasOnlyTheRightsOfTheCaller(t *testing.T) {
	c := local(t)
	role := func(name, resources string) string {
		return fmt.Sprintf(`{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: %s},
			rules: [{apiGroups: ["", rbac.authorization.k8s.io], resources: [%s], verbs: [create, patch]}]}`, name, resources)
	}
	binding := func(role string) string {
		return fmt.Sprintf(`{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: %s},
			roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: %[1]s}, subjects: [{kind: User, name: ann}]}`, role)
	}
	inDemo := func(documents ...string) *wherryv1.ApplyRequest {
		return &wherryv1.ApplyRequest{Manifest: manifest(documents...), Namespace: "demo"}
	}
	wantResults(t, c.dial(asAdmin), inDemo(role("ann", "configmaps, roles, rolebindings"), binding("ann"), role("secret", "secrets")),
		"1 roles demo/ann CREATED 0", "2 rolebindings demo/ann CREATED 0", "3 roles demo/secret CREATED 0")
	ann := c.dial(func(context.Context) (api.User, error) { return api.User{Name: "ann"}, nil })

	before := c.revision()
	for _, second := range []string{shop, configMap("m, namespace: default", "a"), role("more", "secrets"), binding("secret")} {
		_, err := apply(t, ann, inDemo(configMap("m", "a"), second))
		wants(t, err, apierr.ErrForbidden, "manifest: document 2")
	}
	_, err := apply(t, ann, inDemo(role("own", "configmaps"), binding("secret")))
	wants(t, err, apierr.ErrForbidden, "manifest: document 2")
	if c.revision() != before {
		t.Error("a refused manifest has written something")
	}
	wantResults(t, ann, inDemo(role("own", "configmaps"), binding("own")), "1 roles demo/own CREATED 0",
		"2 rolebindings demo/own CREATED 0")
}

// lines collects the entries of an audit log.
type lines chan string

func (l lines) Write(p []byte) (int, error) {
	l <- string(p)
	return len(p), nil
}

// completed returns the new entries of calls that have ended.
func (l lines) completed() (entries string) {
	for len(l) > 0 {
		if line := <-l; strings.Contains(line, "ResponseComplete") {
			entries += line
		}
	}
	return entries
}

func (lines) Close() error { return nil }

func TestApplyIsAuditedAndLimited(t *testing.T) {
	c := local(t)
	log := make(lines, 100)
	slots := make(chan struct{}, 1)
	service := grpcapi.NewService(c.api, asAdmin)
	service.Audit = audit.New(log, audit.AllMetadata(), c.api.Log())
	service.EnterWrite = func(api.User) (func(), error) {
		select {
		case slots <- struct{}{}:
			return func() { <-slots }, nil
		default:
			return nil, apierr.TooManyRequests("busy", time.Second)
		}
	}
	auditor := grpcapi.Auditor{Log: service.Audit, Catalog: c.api.Codec().Catalog(), User: asAdmin}
	conn := testkit.GRPC(t, func(s *grpc.Server) { wherryv1.RegisterResourcesServer(s, service) },
		grpc.ChainStreamInterceptor(auditor.Stream))
	r := wherryv1.NewResourcesClient(conn)
	request := &wherryv1.ApplyRequest{Manifest: manifest(configMap("a", "a"), configMap("b", "b")), Namespace: "demo"}
	wantResults(t, r, request, "1 configmaps demo/a CREATED 0", "2 configmaps demo/b CREATED 0")
	entries := log.completed()
	for _, want := range []string{`"name":"a"`, `"name":"b"`} {
		if strings.Count(entries, want) != 1 || strings.Count(entries, `"verb":"patch"`) != 2 {
			t.Errorf("the audit log has %s, want one patch with %s", entries, want)
		}
	}

	request.ValidateOnly = true
	wantResults(t, r, request, "1 configmaps demo/a UNCHANGED 0", "2 configmaps demo/b UNCHANGED 0")
	_, err := apply(t, r, &wherryv1.ApplyRequest{Manifest: "{kind: Secret, stringData: {password: *hunter2}}"})
	wants(t, err, apierr.ErrBadRequest, "manifest: document 1: yaml: unknown anchor 'hunter2'")
	entries = log.completed()
	if strings.Count(entries, `Apply?dryRun=All"`) != 3 || strings.Contains(entries, "hunter2") {
		t.Errorf("the audit log has %s, want a dry run of the call and of two objects, and no password", entries)
	}

	slots <- struct{}{}
	_, err = apply(t, r, request)
	wants(t, err, apierr.ErrTooManyRequests, "busy")
}

func TestJSONPagesFitMessages(t *testing.T) {
	c := local(t)
	r := c.dial(asAdmin)
	const objects = 12
	for i := range objects {
		request := &wherryv1.ApplyRequest{Manifest: configMap(fmt.Sprint("m", i), strings.Repeat("<", 100<<10)), Namespace: "demo"}
		if _, err := apply(t, r, request); err != nil {
			t.Fatal(err)
		}
	}
	request := &wherryv1.ListRequest{Target: maps(""), Format: wherryv1.Format_FORMAT_JSON}
	for listed := 0; listed < objects; {
		page, err := r.List(t.Context(), request)
		if err != nil || len(page.GetObjects()) == 0 {
			t.Fatalf("after %d objects: %v", listed, err)
		}
		listed += len(page.GetObjects())
		request.PageToken = page.GetNextPageToken()
	}
}

// TestApplyIsAuditedWithItsUserAfterARevocation stands for a manifest that overwrites the Secret with its caller's token.
func TestApplyIsAuditedWithItsUserAfterARevocation(t *testing.T) {
	c := local(t)
	before := c.revision()
	untilFirstWrite := func(ctx context.Context) (api.User, error) {
		if c.revision() != before {
			return api.User{}, apierr.Unauthorized("")
		}
		return asAdmin(ctx)
	}
	log := make(lines, 100)
	service := grpcapi.NewService(c.api, untilFirstWrite)
	service.Audit = audit.New(log, audit.AllMetadata(), c.api.Log())
	r := wherryv1.NewResourcesClient(testkit.GRPC(t, func(s *grpc.Server) { wherryv1.RegisterResourcesServer(s, service) }))
	request := &wherryv1.ApplyRequest{Manifest: manifest(configMap("a", "a"), configMap("b", "b")), Namespace: "demo"}
	wantResults(t, r, request, "1 configmaps demo/a CREATED 0", "2 configmaps demo/b CREATED 0")
	if entries := log.completed(); strings.Count(entries, `"username"`) != 2 {
		t.Errorf("the audit log has %s, want two events with a user", entries)
	}
}
