package controllers_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// settle is the time that passes after each change of a script. It covers retries on conflict.
const settle = 200 * time.Millisecond

// TestContract checks the documented behavior of each kind, rule by rule, against all control loops in fake time.
// testdata/contract/README.md describes the scripts.
func TestContract(t *testing.T) {
	var bases map[string]json.RawMessage
	if err := yaml.Unmarshal(must(os.ReadFile("testdata/contract/objects.yaml")), &bases); err != nil {
		t.Fatal(err)
	}
	for _, file := range must(filepath.Glob("testdata/contract/*.txt")) {
		for _, text := range strings.Split("\n"+string(must(os.ReadFile(file))), "\n== ")[1:] {
			lines := strings.Split(strings.ReplaceAll(text, "\n  ", " "), "\n")
			t.Run(strings.TrimSuffix(filepath.Base(file), ".txt")+"/"+lines[0], func(t *testing.T) {
				faketime.Test(t, func(t *testing.T) {
					s := &script{bases: bases, vars: map[string]string{}, began: time.Now()}
					s.cluster = newCluster(t, func(cfg *controllers.Config) { cfg.Metrics = s })
					s.sick["sick"], s.codes["ok"], s.codes["bad"] = true, 0, 1
					pass(settle)
					s.play(lines[1:])
				})
			})
		}
	}
}

// script is a running scenario.
type script struct {
	*cluster
	bases map[string]json.RawMessage // by kind
	vars  map[string]string
	began time.Time
}

// play runs commands and compares their output with the text after "=>".
func (s *script) play(lines []string) {
	var rule string
	for _, line := range lines {
		if name, ok := strings.CutPrefix(line, "-- "); ok {
			rule = name
		} else if line != "" && line[0] != '#' {
			command, want, _ := strings.Cut(os.Expand(line, func(name string) string { return s.vars[name] }), " => ")
			if got := s.do(command); !matches(want, got) {
				s.t.Errorf("%s, at %v: %s\n got %s\nwant %s", rule, time.Since(s.began), command, got, want)
			}
		}
	}
}

func (s *script) do(command string) string {
	verb, rest, _ := strings.Cut(command, " ")
	args := strings.Fields(rest)
	switch verb {
	case "get":
		return s.show(args[0], args[1], args[2:])
	case "let":
		s.vars[args[0]] = s.show(args[1], args[2], args[3:])
		if v := s.vars[args[0]]; v == "none" || v == "-" {
			return v
		}
	case "pass":
		pass(must(time.ParseDuration(rest)))
	case "at":
		pass(time.Until(s.began.Add(must(time.ParseDuration(rest)))))
	case "resign":
		s.resign()
	case "lead":
		s.lead()
		pass(settle)
	case "nodes", "freeze", "silence", "resume":
		for _, name := range args {
			s.operate(verb, name)
		}
		pass(settle)
	default:
		defer pass(settle)
		words := strings.SplitN(rest+" ", " ", 3)
		if err := s.write(verb, words[0], words[1], strings.TrimSpace(words[2])); err != nil {
			st := apierr.StatusOf(err)
			return fmt.Sprintf("%d %v %s", st.Code, err, field(plain(st), []string{"details", "causes", "message"}))
		}
	}
	return ""
}

// operate adds, stops or resumes a simulated node.
func (s *script) operate(verb, node string) {
	switch verb {
	case "nodes":
		s.node(node)
	case "freeze":
		s.stop(node, -24*time.Hour)
	case "silence":
		s.stop(node, 0)
	case "resume":
		s.start(node)
		s.report(node)
		for _, p := range s.find(s.kind("pod"), "*,spec.nodeName="+node) {
			synctest.Wait()
			if now, err := get[*corev1.Pod](s.cluster, "pods", "default", p.GetName()); err == nil {
				if err := s.work(s.t.Context(), s.admin, now); err != nil {
					s.t.Error(err)
				}
			}
		}
	}
}

// write sends one request for each selected object.
func (s *script) write(verb, kind, selection, arg string) error {
	kind, sub, _ := strings.Cut(kind, "/")
	k := s.kind(kind)
	if verb == "create" {
		return s.create(k, strings.Split(selection, ","), arg)
	}
	found := s.find(k, selection)
	if len(found) == 0 {
		return fmt.Errorf("no %s matches", kind)
	}
	for _, obj := range found {
		if err := s.request(verb, k, obj, sub, arg); err != nil {
			return err
		}
	}
	return nil
}

func (s *script) create(k *api.Kind, names []string, patch string) error {
	for _, name := range names {
		obj, base := k.New(), strings.ReplaceAll(string(s.bases[k.Kind]), "NAME", name)
		s.parse(string(must(strategicpatch.StrategicMergePatch([]byte(base), s.json(patch), obj))), obj)
		obj.SetName(name)
		if k.Namespaced {
			obj.SetNamespace("default")
		}
		if _, err := s.admin.Create(s.t.Context(), obj); err != nil {
			return err
		}
	}
	return nil
}

func (s *script) request(verb string, k *api.Kind, obj api.Object, sub, arg string) (err error) {
	ctx := s.t.Context()
	at := api.Target{Group: k.Group, Version: k.Version, Resource: k.Resource,
		Namespace: obj.GetNamespace(), Name: obj.GetName(), Subresource: sub}
	switch verb {
	case "image":
		return s.request("spec", k, obj, sub, "template: {spec: {containers: [{name: c, image: "+arg+"}]}}")
	case "spec":
		return s.request("patch", k, obj, sub, "spec: {"+arg+"}")
	case "ready":
		return s.request("status", k, obj, sub,
			fmt.Sprintf("conditions: [{type: Ready, status: %q, lastTransitionTime: %q}]", arg, time.Now().Format(time.RFC3339)))
	case "status":
		return s.request("patch", k, obj, "status", "status: {"+arg+"}")
	case "patch":
		_, err = s.api.Patch(ctx, testcluster.Admin, at, types.StrategicMergePatchType, s.json(arg),
			api.WriteOptions{FieldValidation: "Strict"})
	case "exit":
		err = s.admin.ReportPod(ctx, at.Namespace, at.Name, string(obj.GetUID()), ended(obj.(*corev1.Pod), int32(must(strconv.Atoi(arg)))))
	case "delete":
		var o metav1.DeleteOptions
		s.parse("{"+arg+"}", &o)
		_, err = s.api.Delete(ctx, testcluster.Admin, at, o)
	case "evict":
		e := &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Name: at.Name}}
		s.parse("{"+arg+"}", e)
		at.Subresource = "eviction"
		_, err = s.api.Create(ctx, testcluster.Admin, at, e, api.WriteOptions{})
	default:
		s.t.Fatalf("unknown command %s", verb)
	}
	return err
}

func (s *script) parse(text string, into any) {
	if err := yaml.UnmarshalStrict([]byte(text), into); err != nil {
		s.t.Fatalf("%s: %v", text, err)
	}
}

// json converts a YAML mapping without its outer braces.
func (s *script) json(text string) []byte {
	var out json.RawMessage
	s.parse("{"+text+"}", &out)
	return out
}

// kind looks a kind up by its singular or short name.
func (s *script) kind(name string) *api.Kind {
	for _, k := range s.kinds.Kinds().Stored() {
		if strings.EqualFold(k.Kind, name) || slices.Contains(k.ShortNames, name) {
			return k
		}
	}
	s.t.Fatalf("unknown kind %s", name)
	return nil
}

// Get implements hpa.Metrics. A pod's annotations "cpu" and "memory" are its usage.
func (s *script) Get(_ context.Context, _ api.User, _ schema.GroupVersion, _ string, _ url.Values, into any) (bool, error) {
	out := into.(*metricsv1beta1.PodMetricsList)
	for _, p := range list[*corev1.Pod](s.cluster, "pods", "default") {
		if a := p.Annotations; a["cpu"] != "" {
			usage := corev1.ResourceList{"cpu": qty(a["cpu"]), "memory": qty(a["memory"])}
			out.Items = append(out.Items, metricsv1beta1.PodMetrics{ObjectMeta: p.ObjectMeta, Timestamp: metav1.Now(),
				Containers: []metricsv1beta1.ContainerMetrics{{Name: "c", Usage: usage}}})
		}
	}
	return true, nil
}
