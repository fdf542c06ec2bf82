// Package rules compares Wherry's defaults, validation and warnings with Kubernetes' own: `make suite NAME=rules`.
package rules

import (
	"encoding/json"
	"flag"
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/klog/v2"
)

const testData = "../../../internal/api/kinds/testdata"

var (
	program   = flag.String("kindrules", "", "path of the program internal/testkit/kindrules")
	apiSource = flag.String("api", "", "directory of the module k8s.io/api")
	mutations = flag.Int("mutations", 1000, "mutations of each kind; pods and pod templates get ten times as many")
	seed      = flag.Uint64("seed", 1, "seed of the mutations")
)

// write is a create, or an update of Old.
type write struct {
	Kind        schema.GroupVersionKind
	Subresource string
	Object      object
	Old         object `json:",omitempty"`
}

type problem struct{ Field, Text string }

// verdict is a server's answer to a write: the errors, or the object that it would store as decoded JSON.
type verdict struct {
	Object   any
	Errors   []problem
	Warnings []string
	// Unsupported means that Wherry refuses a field on purpose, which docs/reference/fields.md lists.
	Unsupported bool
}

// wherry is the running program kindrules.
type wherry struct {
	in  *json.Encoder
	out *json.Decoder
}

// start starts the program, and returns the kinds that Wherry stores.
func start(t *testing.T) (wherry, []schema.GroupVersionKind) {
	cmd := exec.CommandContext(t.Context(), *program)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatalf("%v; run `make suite NAME=rules`", err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the context has killed the program
	w := wherry{json.NewEncoder(in), json.NewDecoder(out)}
	var kinds []schema.GroupVersionKind
	if err := w.out.Decode(&kinds); err != nil {
		t.Fatal(err)
	}
	return w, kinds
}

// TestRules gives both sides the objects of the test data and mutations of them, as creates and as updates.
func TestRules(t *testing.T) {
	klog.SetLogger(klog.Logger{})
	all := upstreamStrategies()
	samples, d := readSamples(t), &dictionary{constants: map[string][]string{}, seen: map[string][]string{}}
	if err := d.readConstants(*apiSource); err != nil || len(d.constants) == 0 {
		t.Fatalf("no constants in %q: %v", *apiSource, err)
	}
	w, kinds := start(t)
	for _, gvk := range kinds {
		for _, s := range samples[gvk] {
			d.learn(reflect.ValueOf(s.obj), "")
		}
	}
	reported := map[string]bool{}
	for _, gvk := range kinds {
		if gvk.Kind == "CustomResourceDefinition" { // Wherry calls Kubernetes' validation; `make suite NAME=operators` compares the servers
			continue
		}
		name := strings.TrimSuffix(gvk.Kind+"."+gvk.Version+"."+gvk.Group, ".")
		t.Run(name, func(t *testing.T) {
			if all[gvk.Kind] == nil {
				t.Fatal("add the kind to upstreamStrategies")
			}
			h := fnv.New64()
			h.Write([]byte(name))
			c := &comparison{t: t, kind: gvk, wherry: w, strategies: all[gvk.Kind], reported: reported,
				mutator: mutator{d, rand.New(rand.NewPCG(*seed, h.Sum64()))}}
			c.run(samples[gvk])
		})
	}
}

// comparison compares the rules of one kind.
type comparison struct {
	t    *testing.T
	kind schema.GroupVersionKind
	wherry
	strategies
	mutator
	// reported holds the classes of differences that have been reported, for any kind.
	reported map[string]bool
	// valid holds the objects that both sides have accepted for a create, and stored the results of accepted writes.
	// Mutations start from them, so the objects grow richer.
	valid, stored   []object
	writes, skipped int
}

func (c *comparison) run(samples []sample) {
	for _, s := range samples {
		if s.old == nil {
			c.create(s.obj, "test data")
		} else if old := c.create(s.old, "test data"); old != nil {
			if _, ok := c.strategies[s.subresource]; ok {
				c.update(s.obj, old, s.subresource, "test data")
			}
		}
	}
	if len(c.valid) == 0 {
		c.t.Fatal("the test data have no object that both sides accept")
	}
	n, subresources := *mutations, slices.Sorted(maps.Keys(c.strategies))
	pod := c.kind.Kind == "Pod" || c.kind.Kind == "PodTemplate"
	if pod {
		n *= 10
	}
	for range n {
		sub, from, update := "", c.valid, c.IntN(2) == 0
		if update {
			sub, from = pick(c.mutator, subresources), c.stored
		}
		old := pick(c.mutator, from)
		obj, anywhere := old.DeepCopyObject().(object), c.IntN(10) == 0
		change := c.mutate(obj, func(path string) bool {
			if update && path == ".metadata.name" {
				return false
			}
			return anywhere || strings.HasPrefix(path, ".status") == (sub == "status" || sub == "approval") &&
				(pod || !strings.Contains(path, ".template.spec."))
		})
		if update {
			c.update(obj, old, sub, change)
		} else {
			c.create(obj, change)
		}
	}
	c.t.Logf("%d writes, %d accepted, %d not compared", c.writes, len(c.stored), c.skipped)
}

// create compares a create. It returns the stored object if both sides accept it.
func (c *comparison) create(obj object, change string) object {
	obj = reencoded(obj)
	if obj.GetName() == "" && obj.GetGenerateName() != "" {
		obj.SetName(obj.GetGenerateName() + "x")
	}
	if !c.strategies[""].NamespaceScoped() {
		obj.SetNamespace("")
	} else if obj.GetNamespace() == "" {
		obj.SetNamespace("default")
	}
	obj.SetUID("uid")
	obj.SetGeneration(0)
	obj.SetResourceVersion("")
	obj.SetDeletionTimestamp(nil)
	obj.SetCreationTimestamp(metav1.NewTime(time.Now().Truncate(time.Second)))
	stored := c.compare(write{Kind: c.kind, Object: obj}, change)
	if stored != nil {
		c.valid = append(c.valid, obj)
	}
	return stored
}

func (c *comparison) update(obj, old object, subresource, change string) {
	obj = reencoded(obj)
	obj.SetName(old.GetName())
	obj.SetNamespace(old.GetNamespace())
	obj.SetUID(old.GetUID())
	obj.SetCreationTimestamp(old.GetCreationTimestamp())
	obj.SetDeletionTimestamp(nil)
	obj.SetResourceVersion(old.GetResourceVersion())
	c.compare(write{Kind: c.kind, Subresource: subresource, Object: obj, Old: old}, change)
}

// keptAlpha matches alpha fields that only Kubernetes stores in some places. Wherry never has an old object with such a field.
var keptAlpha = regexp.MustCompile(`"(stopSignal|healthStatus)":`)

// compare reports the differences in a write. It returns the stored object if both sides accept the write alike.
func (c *comparison) compare(w write, change string) object {
	c.writes++
	var ours verdict
	if err := c.in.Encode(w); err != nil {
		c.t.Fatal(err)
	}
	if err := c.out.Decode(&ours); err != nil {
		c.t.Fatal(err)
	}
	theirs, stored, err := c.upstream(c.t.Context(), w)
	if err != nil || ours.Unsupported {
		c.skipped++
		return nil
	}
	operation := "create"
	if w.Old != nil {
		operation = strings.TrimSuffix("update/"+w.Subresource, "/")
	}
	alike := true
	for _, d := range differences(ours, theirs) {
		line := fmt.Sprintf("%s %s: %s", c.kind.Kind, operation, d.text)
		if onPurpose(line + " | after " + change) {
			continue
		}
		alike = false
		if class := d.class(c.kind.Kind); !c.reported[class] {
			c.reported[class] = true
			c.t.Errorf("%.500s\n\tafter %.300s", line, change)
			if testing.Verbose() {
				c.t.Logf("write: %s", encode(w))
			}
		}
	}
	if !alike || stored == nil || len(ours.Errors) > 0 || keptAlpha.Match(encode(w.Object)) {
		return nil
	}
	stored.SetResourceVersion("1")
	c.stored = append(c.stored, stored)
	return stored
}
