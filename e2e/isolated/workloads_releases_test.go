package isolated

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// releaseExamples runs the commands of examples/releases/README.md, all sections at once. It is a part of TestIngress.
func releaseExamples(b *fixture.IngressBed) {
	dir, err := filepath.Abs("../../examples/releases")
	if err != nil {
		b.Fatal(err)
	}
	readme, err := os.ReadFile(filepath.Join(dir, "README.md"))
	if err != nil {
		b.Fatal(err)
	}
	examples := map[string]release{
		"Canary by Service": {"shop", []string{"v1", "v1 v2", "v2"}},
		"Canary by pause":   {"blog", []string{"v1", "v1 v2", "v2"}},
		"Canary by Ingress": {"", []string{"v1", "v1 v2", "v2"}},
		"Blue-green":        {"news", []string{"v1", "v2", "v1"}},
	}
	sections := strings.Split(string(readme), "\n## ")[1:]
	if len(sections) != len(examples) {
		b.Fatalf("the README has %d sections, want %d", len(sections), len(examples))
	}
	var all sync.WaitGroup
	for _, section := range sections {
		title, _, _ := strings.Cut(section, "\n")
		all.Go(func() { b.Run(title, func(t *testing.T) { examples[title].run(b.In(t), dir, section) }) })
	}
	all.Wait()
}

// release is a section of the README.
type release struct {
	service string   // empty if the page is behind an Ingress
	served  []string // the versions after each block of commands
}

func (r release) run(b *fixture.IngressBed, dir, section string) {
	blocks := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1)
	if len(blocks) != len(r.served) {
		b.Fatalf("%d blocks of commands, want %d", len(blocks), len(r.served))
	}
	for i, block := range blocks {
		begun := time.Now()
		ctx, cancel := context.WithTimeout(b.Context(), harness.Patience)
		_, err := b.Within(ctx, testbed.Client, "", "sh", "-ec", `cd "$0"; `+block[1], dir)
		cancel()
		if err != nil {
			b.Fatal(err)
		}
		if strings.Contains(block[1], "rollout pause") && !b.Quiet && pauseMissed(b, r.service, time.Since(begun)) {
			b.Log("the machine is too busy to pause a rollout after its first step")
			continue
		}
		v := fixture.Visit{From: testbed.Client, To: "n1", URL: "http://wiki.home.arpa/"}
		if r.service != "" {
			ip := b.Wherry("", "get", "service", r.service, "-o", "jsonpath={.spec.clusterIP}")
			v = fixture.Visit{From: "n1", To: ip, URL: "http://" + ip + "/"}
		}
		awaitVersions(b, v, r.served[i])
		if r.service == "" && i == 0 {
			v.Canary = "always"
			awaitVersions(b, v, "v2")
		}
	}
}

// pauseMissed reports whether a pause may have come after the rollout's hold, or has come before its first step.
func pauseMissed(b *fixture.IngressBed, app string, took time.Duration) bool {
	sets, err := b.Kube.AppsV1().ReplicaSets("default").List(b.Context(), metav1.ListOptions{LabelSelector: "app=" + app})
	if err != nil {
		b.Fatal(err)
	}
	return took >= 3*time.Second || len(sets.Items) < 2
}

// awaitVersions waits until a series of requests gets exactly the given versions.
func awaitVersions(b *fixture.IngressBed, v fixture.Visit, want string) {
	b.Helper()
	harness.Eventually(b, func() error {
		got := map[string]bool{}
		for range 30 {
			page, err := b.Get(v)
			if err != nil {
				return err
			}
			_, version, _ := strings.Cut(strings.TrimSpace(page), "\n")
			got[version] = true
		}
		if versions := strings.Join(slices.Sorted(maps.Keys(got)), " "); versions != want {
			return fmt.Errorf("%s serves %q, want %q", v.URL, versions, want)
		}
		return nil
	})
}
