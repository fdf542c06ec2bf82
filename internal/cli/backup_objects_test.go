package cli

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func backupObjectOf(t *testing.T, config *rest.Config, resource, text string) *backupObject {
	t.Helper()
	message := &wherryv1.ReadNamespaceResponse{Resource: resource, ObjectJson: jsonText(t, text)}
	o, err := decodeBackupObject(message, dynamic.NewForConfigOrDie(config))
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestRestoreCompletesTheDefaultAccount(t *testing.T) {
	account := func(name, uid, metadata, fields string) string {
		return "{apiVersion: v1, kind: ServiceAccount, metadata: {namespace: default, name: " + name + ", uid: " + uid +
			", " + metadata + "}, " + fields + "}"
	}
	const (
		formerMetadata = "labels: {a: former, b: former}, managedFields: [{manager: flux}, {manager: controller, operation: Apply}]"
		noToken        = "automountServiceAccountToken: false"
	)
	for _, tt := range []struct {
		name, account, present string
		// patch is empty if the account stays as it is.
		patch string
	}{
		{
			name: "a new account gets the missing fields and their managers", account: "default",
			present: account("default", "new", "labels: {a: new}, managedFields: [{manager: controller}]", ""),
			patch:   "{" + noToken + ", metadata: {labels: {b: former}, managedFields: [{manager: controller}, {manager: flux}]}}",
		},
		{
			name: "its own values stay", account: "default",
			present: account("default", "new", formerMetadata, "automountServiceAccountToken: true"),
		},
		{name: "the account has survived", account: "default", present: account("default", "former", "", "")},
		{name: "another account", account: "db", present: account("db", "new", "", "")},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, api, _ := fakeVolumes(t, answers{
				"namespaces/default/serviceaccounts/" + tt.account: json.RawMessage(yamlAsJSON(t, tt.present)),
			})
			o := backupObjectOf(t, api.config, "serviceaccounts", account(tt.account, "former", formerMetadata, noToken))
			wantError(t, o.create(t.Context()), "")
			if tt.patch == "" {
				api.wantWrites(t)
				return
			}
			api.wantWrites(t, "PATCH default")
			if diff := cmp.Diff([]string{string(yamlAsJSON(t, tt.patch))}, api.patches); diff != "" {
				t.Errorf("patches (-want +got):\n%s", diff)
			}
		})
	}
}

// refusingServices stands in for an API that refuses the first of its fields that a Service sets. It always
// refuses a field that it does not know.
type refusingServices []string

func (refused refusingServices) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	var s corev1.Service
	body, err := io.ReadAll(r.Body)
	if errors.Join(err, json.Unmarshal(body, &s)) != nil || r.URL.Query().Get("fieldManager") != claims.RestoreManager {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	unset := map[string]bool{
		"spec.clusterIPs":          s.Spec.ClusterIP == "" && len(s.Spec.ClusterIPs) == 0,
		"spec.ports[1].nodePort":   s.Spec.Ports[1].NodePort == 0,
		"spec.healthCheckNodePort": s.Spec.HealthCheckNodePort == 0,
	}
	var answer any = json.RawMessage(body)
	if i := slices.IndexFunc(refused, func(name string) bool { return !unset[name] }); i >= 0 {
		taken := field.ErrorList{{Type: field.ErrorTypeInvalid, Field: refused[i], BadValue: "taken"}}
		status := apierrors.NewInvalid(schema.GroupKind{Kind: "Service"}, s.Name, taken).Status()
		status.APIVersion = "v1"
		status.Kind = "Status"
		w.WriteHeader(int(status.Code))
		answer = status
	}
	_ = json.NewEncoder(w).Encode(answer)
}

func TestRestoredServiceGivesUpWhatIsTaken(t *testing.T) {
	const ports = "healthCheckNodePort: 30002, ports: [{nodePort: 30000}, {nodePort: 30001}]"
	for _, tt := range []struct {
		name, address string
		refused       refusingServices
		reassigned    []string
		spec, err     string
	}{
		{name: "nothing is taken", address: "10.0.0.9", spec: "{clusterIP: 10.0.0.9, clusterIPs: [10.0.0.9], " + ports + "}"},
		{
			name: "one after the other", address: "10.0.0.9",
			refused:    refusingServices{"spec.clusterIPs", "spec.ports[1].nodePort", "spec.healthCheckNodePort"},
			reassigned: []string{"spec.clusterIP", "spec.ports[1].nodePort", "spec.healthCheckNodePort"},
			spec:       "{ports: [{nodePort: 30000}, {}]}",
		},
		{name: "a headless Service stays headless", address: "None", refused: refusingServices{"spec.clusterIPs"}, err: "spec.clusterIPs"},
		{name: "another refusal", address: "10.0.0.9", refused: refusingServices{"spec.selector"}, err: "spec.selector"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			server := httptest.NewServer(tt.refused)
			defer server.Close()
			o := backupObjectOf(t, &rest.Config{Host: server.URL}, "services", "{apiVersion: v1, kind: Service, "+
				"metadata: {namespace: default, name: web}, spec: {clusterIP: "+tt.address+", clusterIPs: ["+tt.address+"], "+ports+"}}")
			created, err := o.post(t.Context())
			wantError(t, err, tt.err)
			if diff := cmp.Diff(tt.reassigned, o.reassigned); diff != "" {
				t.Errorf("reassigned fields (-want +got):\n%s", diff)
			}
			if err != nil {
				return
			}
			spec, err := json.Marshal(created.Object["spec"])
			if want := string(yamlAsJSON(t, tt.spec)); err != nil || string(spec) != want {
				t.Errorf("the spec is %s, %v; want %s", spec, err, want)
			}
		})
	}
}

func jsonText(t *testing.T, text string) string {
	t.Helper()
	return string(yamlAsJSON(t, text))
}
