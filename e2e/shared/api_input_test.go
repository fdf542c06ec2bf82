package shared

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestBadInput sends invalid requests. The response must be a Status that names the
// field and the reason, and nothing may change.
func TestBadInput(t *testing.T) {
	ns := harness.Namespace(t)
	harness.Apply(t, ns, fixture.WebYAML)
	k := harness.Kube(t, "")
	before := revision(t, ns)
	deployments := "/apis/apps/v1/namespaces/" + ns + "/deployments"
	pods := "/api/v1/namespaces/" + ns + "/pods"
	const container = `"spec":{"containers":[{"name":"c","image":"i"}]}`
	for _, c := range []struct {
		name, verb, path, body string
		code                   int32
		reason                 metav1.StatusReason
		causes                 []string // "field: reason"; all must be present
		says                   []string
	}{
		{"unknown field", "POST", pods,
			`{"kind":"Pod","apiVersion":"v1","metadata":{"name":"x"},"spec":{"colour":"red","containers":[{"name":"c","imagee":"y"}]}}`,
			400, metav1.StatusReasonBadRequest, nil,
			[]string{`strict decoding error: unknown field "spec.colour"`, `unknown field "spec.containers[0].imagee"`}},
		{"field twice", "POST", pods, `{"kind":"Pod","apiVersion":"v1","metadata":{"name":"x","name":"y"},` + container + `}`,
			400, metav1.StatusReasonBadRequest, nil, []string{`duplicate field "metadata.name"`}},
		{"wrong type", "POST", pods,
			`{"kind":"Pod","apiVersion":"v1","metadata":{"name":"x"},"spec":{"containers":[{"name":"c","image":5}]}}`,
			400, metav1.StatusReasonBadRequest, nil,
			[]string{"cannot unmarshal number into Go struct field", "spec.containers.image of type string"}},
		{"no JSON", "POST", pods, `{"kind":`, 400, metav1.StatusReasonBadRequest, nil, []string{"unexpected end of JSON input"}},
		{"another kind", "POST", pods, `{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"x"}}`,
			400, metav1.StatusReasonBadRequest, nil, []string{"ConfigMap"}},
		{"another namespace", "POST", pods, `{"kind":"Pod","apiVersion":"v1","metadata":{"name":"x","namespace":"default"},` +
			container + `}`,
			400, metav1.StatusReasonBadRequest, nil,
			[]string{"the namespace of the provided object does not match the namespace sent on the request"}},
		{"invalid values", "POST", pods,
			`{"kind":"Pod","apiVersion":"v1","metadata":{"name":"X_y"},"spec":{"restartPolicy":"Sometimes","containers":[{"name":"c","ports":[{"containerPort":99999}]}]}}`,
			422, metav1.StatusReasonInvalid, []string{"metadata.name: FieldValueInvalid", "spec.restartPolicy: FieldValueNotSupported",
				"spec.containers[0].image: FieldValueRequired", "spec.containers[0].ports[0].containerPort: FieldValueInvalid"},
			[]string{`Pod "X_y" is invalid`}},
		{"selector that misses its template", "POST", deployments,
			`{"kind":"Deployment","apiVersion":"apps/v1","metadata":{"name":"x"},"spec":{"selector":{"matchLabels":{"a":"b"}},"template":{"metadata":{"labels":{"a":"c"}},` + container + `}}}`,
			422, metav1.StatusReasonInvalid, []string{"spec.template.metadata.labels: FieldValueInvalid"},
			[]string{"`selector` does not match template `labels`"}},
		{"what is there", "POST", deployments,
			`{"kind":"Deployment","apiVersion":"apps/v1","metadata":{"name":"web"},"spec":{"selector":{"matchLabels":{"a":"b"}},"template":{"metadata":{"labels":{"a":"b"}},` + container + `}}}`,
			409, metav1.StatusReasonAlreadyExists, nil, []string{`deployments.apps "web" already exists`}},
		{"stale update", "PUT", "/api/v1/namespaces/" + ns + "/configmaps/web",
			`{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"web","resourceVersion":"1"},"data":{"colour":"stale"}}`,
			409, metav1.StatusReasonConflict, nil,
			[]string{"the object has been modified; please apply your changes to the latest version and try again"}},
		{"fixed field", "PATCH", deployments + "/web", `{"spec":{"selector":{"matchLabels":{"app":"other"}}}}`,
			422, metav1.StatusReasonInvalid, []string{"spec.selector: FieldValueInvalid"}, []string{"field is immutable"}},
		{"service address of another range", "POST", "/api/v1/namespaces/" + ns + "/services",
			`{"kind":"Service","apiVersion":"v1","metadata":{"name":"x"},"spec":{"clusterIP":"192.0.2.1","ports":[{"port":80}]}}`,
			422, metav1.StatusReasonInvalid, []string{"spec.clusterIPs: FieldValueInvalid"}, []string{"192.0.2.1"}},
		{"nothing there", "DELETE", pods + "/none", ``, 404, metav1.StatusReasonNotFound, nil, []string{`pods "none" not found`}},
		{"no such namespace", "POST", "/api/v1/namespaces/none/pods",
			`{"kind":"Pod","apiVersion":"v1","metadata":{"name":"x"},` + container + `}`,
			404, metav1.StatusReasonNotFound, nil, []string{`namespaces "none" not found`}},
		{"no such path", "GET", "/apis/none/v1/things", ``, 404, metav1.StatusReasonNotFound, nil, nil},
		{"bad selector", "GET", pods + "?labelSelector=a%20b%20c", ``, 400, metav1.StatusReasonBadRequest, nil, nil},
		{"bad revision", "GET", pods + "?resourceVersion=new", ``, 400, metav1.StatusReasonBadRequest, nil, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			path, query, _ := strings.Cut(c.path, "?")
			r := k.RESTClient().Verb(c.verb).AbsPath(path).Param("fieldValidation", "Strict")
			for pair := range strings.SplitSeq(query, "&") {
				if name, value, ok := strings.Cut(pair, "="); ok {
					r = r.Param(name, strings.ReplaceAll(value, "%20", " "))
				}
			}
			kind := "application/json"
			if c.verb == "PATCH" {
				kind = "application/merge-patch+json"
			}
			if c.body != "" {
				r = r.SetHeader("Content-Type", kind).Body([]byte(c.body))
			}
			err := r.Do(t.Context()).Error()
			if c.verb == "DELETE" || c.verb == "GET" {
				r.Param("fieldValidation", "")
			}
			checkStatus(t, err, c.code, c.reason, c.causes, c.says)
		})
	}
	if after := revision(t, ns); after != before {
		t.Errorf("a refused request changed something: before\n%s\nafter\n%s", before, after)
	}
	harness.Refused(t, harness.PodYAML("x", "", "i", "colour: red"), []string{"-n", ns, "apply", "-f", "-"},
		"Error from server (BadRequest)",
		`unknown field "spec.containers[0].colour"`)
	harness.Refused(t, "", []string{"-n", ns, "get", "things"}, `the server doesn't have a resource type "things"`)
	if after := revision(t, ns); after != before {
		t.Errorf("a refused request changed something: before\n%s\nafter\n%s", before, after)
	}
}

func checkStatus(t *testing.T, err error, code int32, reason metav1.StatusReason, causes, says []string) {
	t.Helper()
	var status apierrors.APIStatus
	if !errors.As(err, &status) {
		t.Fatalf("not a Status: %v", err)
	}
	s := status.Status()
	if s.Code != code || s.Reason != reason {
		t.Errorf("%d %s: %s; want %d %s", s.Code, s.Reason, s.Message, code, reason)
	}
	has := map[string]bool{}
	if s.Details != nil {
		for _, c := range s.Details.Causes {
			has[c.Field+": "+string(c.Type)] = true
		}
	}
	for _, want := range causes {
		if !has[want] {
			t.Errorf("no cause %s in %v", want, has)
		}
	}
	for _, want := range says {
		if !strings.Contains(s.Message, want) {
			t.Errorf("the message is %q, without %q", s.Message, want)
		}
	}
}

// revision returns the generation and data of every object that a user has written in a
// namespace.
func revision(t *testing.T, ns string) string {
	t.Helper()
	return harness.Wherry(t, "-n", ns, "get", "configmaps,services,deployments", "-o",
		`jsonpath={range .items[*]}{.kind}/{.metadata.name} {.metadata.generation} {.data}{"\n"}{end}`)
}

// TestImageThatIsNotThere checks that the pod's status contains the registry's error.
func TestImageThatIsNotThere(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	harness.Apply(t, ns, harness.PodYAML("none", "n1", harness.RegistryHost+"/nothing:here"))
	seen := map[string]string{}
	ctx, cancel := context.WithTimeout(t.Context(), 3*harness.Patience)
	defer cancel()
	// ErrImagePull shows for only a second after each pull, so polling could miss it.
	pods := cache.NewListWatchFromClient(harness.Kube(t, "").CoreV1().RESTClient(), "pods", ns, fields.Everything())
	last, err := watchtools.UntilWithSync(ctx, pods, &corev1.Pod{}, nil, func(e watch.Event) (bool, error) {
		if w := harness.Status(e.Object.(*corev1.Pod)).State.Waiting; w != nil {
			seen[w.Reason] = w.Message
		}
		return seen["ErrImagePull"] != "" && seen["ImagePullBackOff"] != "", nil
	})
	if err != nil {
		t.Fatalf("the container has waited with %v, want ErrImagePull and ImagePullBackOff: %v", seen, err)
	}
	for reason, message := range seen {
		if reason != "ContainerCreating" && !strings.Contains(message, harness.RegistryHost+"/nothing:here") {
			t.Errorf("%s says %q", reason, message)
		}
	}
	if !strings.Contains(seen["ErrImagePull"], "NAME_UNKNOWN") && !strings.Contains(seen["ErrImagePull"], "MANIFEST_UNKNOWN") {
		t.Errorf("the message of ErrImagePull is %q, without the registry's error", seen["ErrImagePull"])
	}
	if p := last.Object.(*corev1.Pod); p.Status.Phase != corev1.PodPending {
		t.Errorf("the pod is %s", p.Status.Phase)
	}
	harness.Eventually(t, func() error {
		events, err := harness.TryWherry(t, "", "-n", ns, "get", "events")
		if err != nil {
			return err
		}
		for _, want := range []string{"Pulling", "Failed to pull image", "Back-off pulling image"} {
			if !strings.Contains(events, want) {
				return fmt.Errorf("no event contains %q:\n%s", want, events)
			}
		}
		return nil
	})
}

// TestImageThatComesLater checks that a missing image is pulled once the registry has
// it.
func TestImageThatComesLater(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	name := "late-" + fmt.Sprint(time.Now().UnixNano())
	harness.Apply(t, ns, harness.PodYAML("late", "n2", harness.RegistryHost+"/"+name+":1"))
	harness.AwaitPod(t, ns, "late", harness.Patience, func(p *corev1.Pod) error {
		if w := harness.Status(p).State.Waiting; w == nil || !strings.Contains(w.Reason, "Image") {
			return fmt.Errorf("%+v", harness.Status(p))
		}
		return nil
	})
	if err := harness.Shared.Registry.Push(name+":1", harness.Hello); err != nil {
		t.Fatal(err)
	}
	harness.AwaitPod(t, ns, "late", 6*harness.Patience, func(p *corev1.Pod) error { // the back-off may have grown to minutes
		if c := harness.Condition(p, corev1.PodReady); c.Status != corev1.ConditionTrue {
			return fmt.Errorf("%+v", harness.Status(p))
		}
		return nil
	})
}

// TestCommandThatIsNotThere checks that the pod's status contains the runtime's error.
func TestCommandThatIsNotThere(t *testing.T) {
	ns := harness.Namespace(t)
	harness.Apply(t, ns, harness.PodYAML("none", "n1", harness.HelloImage, "command: [/no/such/command]", "spec.restartPolicy: Never")+
		harness.PodYAML("again", "n1", harness.HelloImage, "command: [none]"))
	p := harness.AwaitPod(t, ns, "none", harness.Patience, func(p *corev1.Pod) error {
		if p.Status.Phase != corev1.PodFailed {
			return fmt.Errorf("the pod is %s: %+v", p.Status.Phase, harness.Status(p))
		}
		return nil
	})
	if s := harness.Status(p).State.Terminated; s == nil || s.Reason != "StartError" || s.ExitCode != 128 ||
		!strings.Contains(s.Message, `"/no/such/command": stat /no/such/command: no such file or directory`) {
		t.Errorf("%+v", s)
	}
	harness.AwaitPod(t, ns, "again", 2*harness.Patience, func(p *corev1.Pod) error {
		w, last := harness.Status(p).State.Waiting, harness.Status(p).LastTerminationState.Terminated
		if w == nil || w.Reason != "CrashLoopBackOff" || last == nil || last.Reason != "StartError" ||
			!strings.Contains(last.Message, `executable file not found in $PATH`) {
			return fmt.Errorf("%+v", harness.Status(p))
		}
		return nil
	})
}

// TestJoinRefused tries to join with invalid tokens.
func TestJoinRefused(t *testing.T) {
	for _, role := range []string{"node", "control"} {
		good := strings.TrimSpace(harness.Wherry(t, "cluster", "token", "create", "--role", role, "--ttl", "1h"))
		other := strings.TrimSpace(harness.Wherry(t, "cluster", "token", "create", "--role",
			map[string]string{"node": "control", "control": "node"}[role]))
		deleted := strings.TrimSpace(harness.Wherry(t, "cluster", "token", "create", "--role", role))
		harness.Wherry(t, "cluster", "token", "delete", strings.Split(deleted, ".")[1])
		part := strings.Split(good, ".")
		for _, c := range []struct{ name, token, says string }{
			{"no token", "", "malformed join token"},
			{"half a token", strings.Join(part[:3], "."), "malformed join token"},
			{"wrong secret", strings.Join([]string{part[0], part[1], strings.Repeat("a", len(part[2])), part[3]}, "."),
				"unknown join token: wrong secret"},
			{"unknown token", strings.Join([]string{part[0], strings.Repeat("a", len(part[1])), part[2], part[3]}, "."),
				"unknown join token: token"},
			{"wrong CA", strings.Join([]string{part[0], part[1], part[2], strings.Repeat("ab", 32)}, "."),
				"join token is for another cluster"},
			{"deleted token", deleted, "unknown join token: token"},
			{"token for another role", other, "not as " + role},
		} {
			t.Run(role+" with "+c.name, func(t *testing.T) {
				if err := harness.Shared.WriteFile(testbed.Client, "/run/token", []byte(c.token), 0o600); err != nil {
					t.Fatal(err)
				}
				daemon := map[string]string{"node": "noded", "control": "controld"}[role]
				ctx, cancel := context.WithTimeout(t.Context(), 2*harness.Patience)
				defer cancel()
				out, err := harness.On(ctx, testbed.Client, "", daemon, "join", "c1:7443", "--token-file", "/run/token",
					"--name", "stranger", "--advertise-address", "10.98.0.2", "--data-dir", "/run/stranger", "--config",
					"/run/stranger.yaml")
				harness.CheckRefused(t, out, err, c.says)
				for _, file := range []string{"/run/stranger.yaml", "/run/stranger/pki", "/run/stranger/member"} {
					if _, err := harness.Shared.ReadFile(testbed.Client, file); !errors.Is(err, fs.ErrNotExist) {
						t.Errorf("%s on the rejected machine: %v, want no such file", file, err)
					}
				}
			})
		}
	}
	harness.Refused(t, "", []string{"get", "node", "stranger"}, `nodes "stranger" not found`)
}
