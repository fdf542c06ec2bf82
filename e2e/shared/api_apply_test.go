package shared

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit"
)

const boats = `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: boats.grpcurl.example.com}
spec:
  group: grpcurl.example.com
  scope: Namespaced
  names: {plural: boats, kind: Boat}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
apiVersion: grpcurl.example.com/v1
kind: Boat
metadata: {name: albion, namespace: demo}
spec: {sail: black}
`

// unconfigured is a pod that needs the ConfigMap greeting.
const unconfigured = `
apiVersion: v1
kind: Pod
metadata: {name: unconfigured, namespace: demo}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - {name: main, image: example.test/hello:1, args: [sleep], envFrom: [{configMapRef: {name: greeting}}]}
`

// reflectingClient calls a member with grpcurl, which has no .proto files.
type reflectingClient struct {
	*testing.T
	argv []string
}

func newReflectingClient(t *testing.T, member string) reflectingClient {
	program := filepath.Join(os.Getenv("WHERRY_TOOLS"), "grpcurl")
	_, err := os.Stat(program)
	testkit.Needs(t, err == nil, "grpcurl is not in $WHERRY_TOOLS; `make test-e2e` builds it")
	config := harness.Must(harness.Shared.RESTConfig(testbed.Client, ""))(t)
	argv := []string{program}
	for flag, content := range map[string][]byte{"cacert": config.CAData, "cert": config.CertData, "key": config.KeyData} {
		file := "/run/apply-" + flag + ".pem"
		if err := harness.Shared.WriteFile(testbed.Client, file, content, 0o600); err != nil {
			t.Fatal(err)
		}
		argv = append(argv, "-"+flag, file)
	}
	return reflectingClient{t, append(argv, "-d", "@", member+":7443")}
}

// jsonMessage is a message as grpcurl reads it.
type jsonMessage = map[string]any

// responses returns the messages that grpcurl prints for a call.
func responses[M any](c reflectingClient, method string, request jsonMessage) (messages []M, err error) {
	ctx, cancel := context.WithTimeout(c.Context(), harness.Patience)
	defer cancel()
	input := harness.Must(json.Marshal(request))(c)
	out, err := harness.On(ctx, testbed.Client, string(input), append(slices.Clip(c.argv), "wherry.v1."+method)...)
	for decoder := json.NewDecoder(strings.NewReader(out)); err == nil; {
		var m M
		if err = decoder.Decode(&m); err == nil {
			messages = append(messages, m)
		}
	}
	if errors.Is(err, io.EOF) {
		return messages, nil
	}
	return nil, fmt.Errorf("%s: %w\n%s", method, err, out)
}

func (c reflectingClient) apply(manifest string, want ...string) {
	c.Helper()
	var got []string
	for _, r := range harness.Must(responses[struct{ Kind, Outcome string }](c, "Resources/Apply", jsonMessage{"manifest": manifest}))(c) {
		got = append(got, r.Kind+" "+strings.TrimPrefix(r.Outcome, "APPLY_OUTCOME_"))
	}
	if diff := cmp.Diff(want, got); diff != "" {
		c.Fatalf("the results of Apply (-want +got):\n%s", diff)
	}
}

// reads checks the JSON of an object in the namespace demo, as Get, List and Watch return it.
func (c reflectingClient) reads(group, resource, name, want string) {
	c.Helper()
	type object struct{ JSON string }
	type response struct {
		Object  object
		Objects []object
	}
	all := jsonMessage{"group": group, "resource": resource, "namespace": "demo"}
	single := jsonMessage{"group": group, "resource": resource, "namespace": "demo", "name": name}
	for method, request := range map[string]jsonMessage{
		"Get":   {"format": "FORMAT_JSON", "target": single},
		"List":  {"format": "FORMAT_JSON", "target": all},
		"Watch": {"format": "FORMAT_JSON", "target": all, "timeout": "3s"},
	} {
		got := fmt.Sprint(harness.Must(responses[response](c, "Resources/"+method, request))(c))
		if !strings.Contains(got, want) {
			c.Errorf("%s of %s returned %s, want %s in it", method, resource, got, want)
		}
	}
}

// problem is a Problem as grpcurl prints it.
type problem struct {
	Object                  struct{ Name string }
	Severity, Reason, Cause string
	StartTime               time.Time
}

// awaitProblem waits until the pod unconfigured has a problem with a reason, or has no problem if the reason is "".
func (c reflectingClient) awaitProblem(reason string) (found problem) {
	c.Helper()
	harness.Eventually(c, func() error {
		status, err := responses[struct{ Problems []problem }](c, "Status/GetStatus", jsonMessage{"namespace": "demo"})
		if err != nil {
			return err
		}
		found = problem{}
		for _, p := range status[0].Problems {
			if p.Object.Name == "unconfigured" {
				found = p
			}
		}
		if found.Reason != reason {
			time.Sleep(time.Second)
			return fmt.Errorf("the problems are %+v, want %q", status[0].Problems, reason)
		}
		return nil
	})
	return found
}

// TestGrpcurlAlone does a user's work through a follower, with nothing but grpcurl and reflection.
func TestGrpcurlAlone(t *testing.T) {
	t.Parallel()
	c := newReflectingClient(t, harness.Follower(t))
	hello := string(harness.Must(os.ReadFile("../../examples/hello.yaml"))(t))
	t.Cleanup(func() { harness.CleanUp(t, "", "delete", "namespace/demo", "crd/boats.grpcurl.example.com") })

	c.apply(hello, "Namespace CREATED", "Deployment CREATED", "Service CREATED", "Pod CREATED")
	c.apply(hello, "Namespace UNCHANGED", "Deployment UNCHANGED", "Service UNCHANGED", "Pod UNCHANGED")
	c.apply(boats, "CustomResourceDefinition CREATED", "Boat CREATED")
	c.apply(unconfigured, "Pod CREATED")
	c.reads("apps", "deployments", "hello", `"memory":"64Mi"`)
	c.reads("", "services", "hello", `"targetPort":"http"`)
	c.reads("grpcurl.example.com", "boats", "albion", `"spec":{"sail":"black"}`)

	p := c.awaitProblem("MissingConfig")
	if !strings.HasPrefix(p.Severity, "SEVERITY_") || p.StartTime.IsZero() || !strings.Contains(p.Cause, "greeting") {
		t.Errorf("the problem is %+v, want a severity, a start and the ConfigMap's name", p)
	}
	type chain struct{ Steps []problem }
	request := jsonMessage{"resource": "pods", "namespace": "demo", "name": "unconfigured"}
	why := harness.Must(responses[struct{ Chains []chain }](c, "Status/ExplainObject", request))(t)
	if got := fmt.Sprint(why); !strings.Contains(got, p.Cause) {
		t.Errorf("ExplainObject returned %s, want the cause %q", got, p.Cause)
	}
	c.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: greeting, namespace: demo}}", "ConfigMap CREATED")
	c.awaitProblem("")
}
