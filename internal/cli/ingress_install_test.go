package cli

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/cli/definitions"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

// definitionServer serves objects in YAML by their names. An applied definition is established at once.
type definitionServer struct {
	mu      sync.Mutex
	objects map[string]string
	applied []string
}

// storedDefinition returns an established definition whose spec the managers own.
func storedDefinition(release string, managers ...string) string {
	entries := "{manager: labeller, fieldsV1: {'f:metadata': {}}}, {manager: controld, subresource: status, fieldsV1: {'f:spec': {}}}"
	for _, m := range managers {
		entries += ", {manager: " + m + ", fieldsV1: {'f:spec': {}}}"
	}
	return fmt.Sprintf(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
metadata: {annotations: {gateway.networking.k8s.io/bundle-version: '%s'}, managedFields: [%s]},
status: {conditions: [{type: Established, status: "True"}]}}`, release, entries)
}

func storedClass(controller, accepted string) string {
	return fmt.Sprintf(`{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, spec: {controllerName: %s},
status: {conditions: [{type: Accepted, status: "%s", reason: Pending, message: Waiting for controller}]}}`, controller, accepted)
}

func (s *definitionServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	name := path.Base(path.Dir(r.URL.Path)) + "/" + path.Base(r.URL.Path)
	if r.Method != http.MethodGet {
		if r.Header.Get("Content-Type") != "application/apply-patch+yaml" || r.URL.Query().Get("force") == "true" {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		s.applied = append(s.applied, path.Base(name))
		s.objects[name] = storedDefinition(definitions.Version, r.URL.Query().Get("fieldManager"))
	}
	body, err := yaml.YAMLToJSON([]byte(s.objects[name]))
	if err != nil || s.objects[name] == "" {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(body)
}

func (s *definitionServer) install(t *testing.T) (out, errOut string, err error) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("KUBECONFIG", "")
	server := httptest.NewServer(s)
	defer server.Close()
	return execute("", "ingress", "install-gateway-api", "--timeout=30m", "--server="+server.URL)
}

func TestInstallGatewayAPI(t *testing.T) {
	if definitions.Version != gateways.Version {
		t.Fatalf("the definitions have %s, and the implementation has %s", definitions.Version, gateways.Version)
	}
	tests := []struct {
		name, stored, want string
		applied            bool
	}{
		{gateways.Classes, "", "created", true},
		{gateways.Gateways, storedDefinition(definitions.Version, installManager), "unchanged", true},
		{gateways.HTTPRoutes, storedDefinition("v1.5.0", installManager), "updated from v1.5.0", true},
		{gateways.GRPCRoutes, storedDefinition("v1.100.0", installManager), "left alone: it has v1.100.0, which is newer", false},
		{gateways.TLSRoutes, storedDefinition("v1.2.0", "helm"), "left alone: helm manages it, at v1.2.0; upgrade it there", false},
		{gateways.TCPRoutes, storedDefinition("v1.5.0", installManager, "flux"), "left alone: flux manages it", false},
		{gateways.UDPRoutes, storedDefinition("v1.5.0"), "left alone: another tool manages it", false},
		{gateways.ListenerSets, storedDefinition("", installManager), "left alone: it has an unknown version", false},
	}
	s := &definitionServer{objects: map[string]string{"gatewayclasses/wherry": storedClass(routing.GatewayController, "True")}}
	for _, tt := range tests {
		s.objects["customresourcedefinitions/"+tt.name] = tt.stored
	}
	out, _, err := s.install(t)
	if err != nil || !strings.HasSuffix(out, "gatewayClassName: wherry.\n") {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, tt := range tests {
		if !strings.Contains(out, "\n"+tt.name+" "+tt.want) || slices.Contains(s.applied, tt.name) != tt.applied {
			t.Errorf("%s: want %q and applied=%v; applied %v\n%s", tt.name, tt.want, tt.applied, s.applied, out)
		}
	}
	if out, _, err := s.install(t); err != nil || strings.Count(out, " unchanged\n") != 5 {
		t.Errorf("the second run: %v\n%s", err, out)
	}
}

func TestInstallGatewayAPIChecksTheClass(t *testing.T) {
	for _, tt := range []struct{ name, class, enabled, want string }{
		{"another controller's class", storedClass("example.com/other", "True"), "true", "belongs to the controller example.com/other"},
		{"the ingress is off", "", "false", "Warning: the ingress is off"},
	} {
		s := &definitionServer{objects: map[string]string{
			"gatewayclasses/wherry": tt.class,
			"configmaps/wherry":     "data: {ingress: '" + tt.enabled + "'}",
		}}
		_, errOut, err := s.install(t)
		if (err == nil) != (tt.enabled == "false") || !strings.Contains(fmt.Sprint(errOut, err), tt.want) {
			t.Errorf("%s: %v, %q; want %q", tt.name, err, errOut, tt.want)
		}
	}
}

func TestInstallGatewayAPIWaitsForTheClass(t *testing.T) {
	s := &definitionServer{objects: map[string]string{}}
	states := []string{"", storedClass(routing.GatewayController, "Unknown"), storedClass(routing.GatewayController, "True")}
	t.Setenv("HOME", t.TempDir())
	t.Setenv("KUBECONFIG", "")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		if strings.HasSuffix(r.URL.Path, "/gatewayclasses/wherry") && len(states) > 0 {
			s.objects["gatewayclasses/wherry"] = states[0]
			states = states[1:]
		}
		s.mu.Unlock()
		s.ServeHTTP(w, r)
	}))
	_, _, err := execute("", "ingress", "install-gateway-api", "--timeout=30m", "--server="+server.URL)
	server.Close()
	if err != nil || len(states) > 0 {
		t.Errorf("%v, with %d states of the class left", err, len(states))
	}
}

// TestMissingGatewayKind checks withInstallHint against what kubectl prints.
func TestMissingGatewayKind(t *testing.T) {
	server := fixedAPI(t, http.StatusNotFound, map[string]string{
		"/api":    "versions: [v1]",
		"/apis":   "groups: []",
		"/api/v1": "{groupVersion: v1, resources: [{name: pods, kind: Pod, namespaced: true}]}",
	})
	t.Cleanup(cmdutil.DefaultBehaviorOnFatal)
	cmdutil.BehaviorOnFatal(func(text string, _ int) { panic(withInstallHint(text)) })
	hinted := func(args ...string) (found bool) {
		defer func() {
			text, ok := recover().(string)
			if !ok {
				t.Errorf("%v has not failed", args)
			}
			found = strings.HasSuffix(text, "wherry ingress install-gateway-api")
		}()
		_, _, _ = execute("", append(args, server)...)
		return false
	}
	for _, verb := range []string{"apply", "create"} {
		for group, want := range map[string]bool{"gateway.networking.k8s.io": true, "networking.istio.io": false} {
			file := filepath.Join(t.TempDir(), "gateway.yaml")
			if err := os.WriteFile(file, []byte("apiVersion: "+group+"/v1\nkind: Gateway\nmetadata: {name: a}"), 0o600); err != nil {
				t.Fatal(err)
			}
			if got := hinted(verb, "--validate=false", "-f", file); got != want {
				t.Errorf("%s of a Gateway of %s: hint %v, want %v", verb, group, got, want)
			}
		}
	}
	if !hinted("get", "httproutes.gateway.networking.k8s.io") || hinted("get", "routes") {
		t.Error("get must have the hint for httproutes, and not for routes")
	}
	list, err := definitions.Standard()
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range list {
		names, _, _ := unstructured.NestedStringSlice(d.Object, "spec", "names", "shortNames")
		for _, field := range []string{"kind", "plural"} {
			name, _, _ := unstructured.NestedString(d.Object, "spec", "names", field)
			names = append(names, name)
		}
		for _, name := range names {
			if text := `the server doesn't have a resource type "` + name + `"`; withInstallHint(text) == text {
				t.Errorf("%s has no hint", name)
			}
		}
	}
}

func TestUnservedVersionIsNotCuredByInstalling(t *testing.T) {
	got := withInstallHint(`no matches for kind "TCPRoute" in version "gateway.networking.k8s.io/v1alpha2"`)
	if !strings.HasSuffix(got, "change its apiVersion to gateway.networking.k8s.io/v1") || strings.Contains(got, "install-gateway-api") {
		t.Errorf("got %q, want only the advice to change the version", got)
	}
}
