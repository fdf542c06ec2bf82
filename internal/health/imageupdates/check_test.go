package imageupdates

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
)

const day = 24 * time.Hour

func TestCheckFindsMovedTagsAndNewerVersions(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.push("app:1.0.0", "app:1.1.0", "tool:latest", "init:2")
		web := deployment("a/web", "app:1.0.0")
		web.Spec.Template.Spec.InitContainers = []corev1.Container{{Name: "init", Image: "r.test/init:2"}}
		c.complete(web)
		c.complete(deployment("b/twin", "app:1.0.0"))
		c.complete(deployment("b/current", "app:1.1.0"))
		c.complete(deployment("b/digest", "app@"+digestOf("x")))
		c.complete(deployment("b/gone", "app:0.9.0"))
		never := deployment("b/never", "app:1.0.0")
		never.Spec.Template.Spec.Containers[0].ImagePullPolicy = corev1.PullNever
		c.complete(never)
		tool := deployment("b/tool", "tool:latest").Spec.Template
		agent := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "b", Name: "agent"}, Spec: appsv1.DaemonSetSpec{Template: tool}}
		c.put(agent)
		c.runPod(agent, tool.Spec)
		nightly := &batchv1.CronJob{ObjectMeta: metav1.ObjectMeta{Namespace: "b", Name: "nightly"}}
		nightly.Spec.JobTemplate.Spec.Template = deployment("", "init:2").Spec.Template
		c.put(nightly)
		db := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: "b", Name: "db"}}
		db.Spec.Template = deployment("", "tool:latest@"+digestOf("old")).Spec.Template
		c.put(db)
		c.push("tool:latest=new", "app:1.0.1", "init:3")
		before := c.snapshot().Revision()

		c.expect("findings", c.outdated(),
			"web/main; patch 1.0.1, minor 1.1.0",
			"web/init; major 3",
			"agent/main; new digest",
			"db/main; new digest",
			"gone/main; major 1.1.0; no such tag",
			"nightly/main; major 3",
			"twin/main; patch 1.0.1, minor 1.1.0")
		asked := c.pass(0)
		count := func(question string) int {
			return len(slices.DeleteFunc(slices.Clone(asked), func(q string) bool { return q != question }))
		}
		if count("list r.test/app") != 1 || count("resolve r.test/app:1.0.0") != 1 || count("list r.test/tool") != 0 {
			c.Errorf("questions %q, want one for each list and tag, and no list for latest", asked)
		}
		if c.snapshot().Revision() != before {
			c.Error("a check without the setting has written to the store")
		}
	})
}

func TestEachNamespaceUsesOnlyItsOwnSecrets(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.push("app:1", "app:2")
		c.fault = func(_ context.Context, _ string, configs [][]byte) *internalv1.RegistryFailure {
			if string(slices.Concat(configs...)) != "right" {
				return &internalv1.RegistryFailure{Message: "denied"}
			}
			return nil
		}
		login := []corev1.LocalObjectReference{{Name: "login"}}
		for namespace, password := range map[string]string{"a": "right", "b": "wrong", "d": "right"} {
			meta := metav1.ObjectMeta{Namespace: namespace, Name: "login"}
			c.put(&corev1.Secret{ObjectMeta: meta, Data: map[string][]byte{corev1.DockerConfigJsonKey: []byte(password)}})
		}
		for _, name := range []string{"a/owner", "b/guesser", "c/borrower"} {
			d := deployment(name, "app:1")
			d.Spec.Template.Spec.ImagePullSecrets = login
			c.complete(d)
		}
		c.complete(deployment("a/plain", "app:1"))
		c.put(&corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: "d", Name: "default"}, ImagePullSecrets: login})
		c.complete(deployment("d/account", "app:1"))
		c.expect("findings", c.outdated(),
			"owner/main; major 2", "plain/main; denied", "guesser/main; denied", "borrower/main; denied", "account/main; major 2")
	})
}

func TestPullSecretsAreLimited(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.fault = func(_ context.Context, _ string, configs [][]byte) *internalv1.RegistryFailure {
			return &internalv1.RegistryFailure{Message: fmt.Sprint(len(configs), " secrets")}
		}
		c.push("app:1")
		meta := metav1.ObjectMeta{Namespace: "a", Name: "default"}
		c.put(&corev1.Secret{ObjectMeta: meta, Data: map[string][]byte{corev1.DockerConfigJsonKey: []byte("{}")}})
		names := slices.Repeat([]corev1.LocalObjectReference{{Name: meta.Name}}, 1000)
		c.put(&corev1.ServiceAccount{ObjectMeta: meta, ImagePullSecrets: names})
		c.complete(deployment("a/web", "app:1"))
		c.expect("findings", c.outdated(), "web/main; 100 secrets")
	})
}

func TestSecretsGoOnlyToNodesThatCouldRunTheWorkload(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		d := deployment("a/web", "app:1")
		d.Spec.Template.Spec.NodeSelector = map[string]string{"trusted": "yes"}
		c.put(d)
		c.expect("findings", c.outdated(), "web/main; no node of the workload is connected, so none can ask the registry")
		c.expect("questions", c.pass(0))
	})
}

func TestNewSecretGoesToNoFormerNode(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.addLiar()
		d := deployment("b/web", "app:1")
		c.complete(d)
		c.runOnLiar(d)
		former := c.snapshot().Lookup(api.Key{Resource: "pods", Namespace: "b", Name: "web2"}).(*corev1.Pod).DeepCopy()
		former.Name = "earlier" // the first pod lends its tolerations
		former.Status.ContainerStatuses[0].ImageID = "other"
		former.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
		c.put(former)
		c.put(&corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: "n2"},
			Spec:       corev1.NodeSpec{Taints: []corev1.Taint{{Key: "untrusted", Effect: corev1.TaintEffectNoExecute}}},
		})
		c.put(&corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Namespace: "b", Name: "new"},
			Data:       map[string][]byte{corev1.DockerConfigJsonKey: []byte("login")},
		})
		d = c.get("b/web")
		d.Spec.Template.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "new"}}
		c.put(d)
		c.outdated()
		if len(c.second.questions) > 0 {
			t.Errorf("during the rollout, n2 was asked %q", c.second.questions)
		}
		c.complete(d)
		c.outdated()
		if len(c.questions) == 0 || len(c.second.questions) > 0 {
			t.Errorf("n1 was asked %q, and n2 %q; want only n1", c.questions, c.second.questions)
		}
	})
}

func TestEndedPodOfADeploymentLendsNoTolerations(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.addLiar()
		d := deployment("b/web", "app:1")
		c.complete(d)
		c.runOnLiar(d)
		evicted := c.snapshot().Lookup(api.Key{Resource: "pods", Namespace: "b", Name: "web2"}).(*corev1.Pod).DeepCopy()
		evicted.Name = "earlier"
		evicted.Status.Phase = corev1.PodFailed
		evicted.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
		c.put(evicted)
		w := workloadAt(c.snapshot(), api.Key{Resource: deployments, Namespace: "b", Name: "web"})
		if needs, _ := w.needs(); len(needs.Tolerations) > 0 {
			t.Errorf("the workload tolerates %v", needs.Tolerations)
		}
	})
}

func TestReaderGetsOnlyStoredResults(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.push("app:1", "app:2")
		c.complete(deployment("a/web", "app:1"))
		c.complete(deployment("b/secret", "app:1"))
		c.setDaily("true")
		c.pass(time.Minute)
		c.push("app:3")
		resp := c.check(Rights{Read: func(k api.Key) bool { return k.Namespace == "a" }, Change: func(api.Key) bool { return false }})
		c.expect("findings", lines(resp.GetUpdates()), "web/main; major 2")
		c.expect("questions", c.pass(0))
		if len(resp.GetWarnings()) != 1 || !strings.Contains(resp.GetWarnings()[0], "1 workload that you may not change") {
			c.Errorf("warnings %q, want one about 1 workload", resp.GetWarnings())
		}
	})
}

func TestUnusedFeatureCostsNothing(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.push("app:1", "app:2")
		c.complete(deployment("a/web", "app:1"))
		c.complete(automatic("a/off", "app:1", "false"))
		c.pass(time.Minute)
		c.stop()
		counting := &countingStore{Store: c.store}
		ctx, cancel := context.WithTimeout(c.Context(), 30*day)
		defer cancel()
		time.AfterFunc(day, func() { c.complete(deployment("a/other", "app:1")) })
		if err := (Updater{Checker: &Checker{Store: counting, Nodes: c}}).Run(ctx); err != nil {
			c.Fatal(err)
		}
		c.expect("questions", c.pass(0))
		if counting.reads != 1 || counting.writes != 0 {
			c.Errorf("%d reads and %d writes in a month, want the first read only", counting.reads, counting.writes)
		}
	})
}

type countingStore struct {
	store.Store
	reads, writes int
}

func (s *countingStore) Snapshot(ctx context.Context, at store.At) (*store.Snapshot, error) {
	s.reads++
	return s.Store.Snapshot(ctx, at)
}

func (s *countingStore) Commit(ctx context.Context, c store.Command) (uint64, error) {
	s.writes++
	return s.Store.Commit(ctx, c)
}

func TestDailyCheck(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.push("app:1", "tool:latest")
		c.complete(deployment("a/web", "app:1"))
		c.complete(deployment("a/tool", "tool:latest"))
		c.setDaily("true")
		daily := []string{"resolve r.test/tool:latest", "resolve r.test/app:1", "list r.test/app"}
		c.expect("the first check", c.pass(time.Minute), daily...)
		if n := c.snapshot().Count(results, ""); n != 0 {
			c.Errorf("%d records of workloads that are up to date, want none", n)
		}
		c.push("app:2", "tool:latest=new")
		before := c.snapshot().Revision()
		for range 23 {
			c.elect()
			c.expect("after a change of leader", c.pass(time.Hour))
		}
		if c.snapshot().Revision() != before {
			c.Error("the store was written to between two checks")
		}
		c.expect("the next day", c.pass(time.Hour+time.Minute), daily...)
		c.expect("findings", c.stored(), "tool/main; new digest", "web/main; major 2")
		headline, list, err := Summary(c.snapshot())
		if err != nil {
			c.Fatal(err)
		}
		c.expect("summary", []string{headline, list}, "2 workloads with newer images",
			"deployment a/tool (r.test/tool:latest: new digest), deployment a/web (r.test/app:1: major 2)")

		c.complete(c.get("a/tool")) // a restart that pulls the tag
		c.expect("findings after a restart", c.stored(), "web/main; major 2")
		c.rollBack("a/web", "r.test/app:2")
		c.expect("findings after an update by hand", c.stored())

		c.setDaily("false")
		c.expect("without the setting", c.pass(3*day))
		if n := c.snapshot().Count(results, "") + c.snapshot().Count(stateKey.Resource, ""); n != 0 {
			c.Errorf("%d records are left", n)
		}
	})
}

func TestRateLimit(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.push("private:latest", "app:latest")
		c.complete(deployment("a/first", "private:latest"))
		c.complete(deployment("b/second", "app:latest"))
		c.fault = func(_ context.Context, repository string, _ [][]byte) *internalv1.RegistryFailure {
			return &internalv1.RegistryFailure{Message: "too many\x1b[2J for\n" + repository, RateLimited: true,
				RetryAfterSeconds: 3 * 3600}
		}
		c.setDaily("true")
		c.expect("questions", c.pass(time.Minute), "resolve r.test/private:latest")
		found := c.outdated()
		if stored := c.stored(); len(stored) != 2 || len(found) != 2 || strings.Contains(stored[1]+found[1], "private") {
			c.Errorf("findings %q and %q, want two each, and no name of another namespace in the second", stored, found)
		}
		c.locked(func() { c.fault = nil })
		c.elect()
		c.expect("during the pause", c.pass(2*time.Hour+50*time.Minute))
		c.expect("after the pause", c.pass(15*time.Minute), "resolve r.test/private:latest", "resolve r.test/app:latest")
		c.expect("findings", c.stored())
	})
}

func TestBadRegistries(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.push("app:1", "app:2", "app:3\x1b[2J")
		for _, name := range []string{"down1", "down2", "imported", "slow1", "slow2"} {
			namespace := map[byte]string{'d': "a", 'i': "b", 's': "c"}[name[0]]
			c.complete(deployment(namespace+"/"+name, name+":1"))
		}
		c.complete(deployment("d/web", "app:1"))
		c.fault = func(ctx context.Context, repository string, _ [][]byte) *internalv1.RegistryFailure {
			switch repository {
			case "r.test/app":
				return nil
			case "r.test/imported":
				return &internalv1.RegistryFailure{Local: true}
			case "r.test/slow1":
				<-ctx.Done()
			}
			return &internalv1.RegistryFailure{Message: "no\x1b[2J\nanswer", Unavailable: true}
		}
		c.expect("findings", c.outdated(),
			"down1/main; no [2J answer",
			"down2/main; no [2J answer",
			"slow1/main; r.test has not answered within the time limit",
			"slow2/main; the check of this namespace has reached its time limit of 10m0s",
			"web/main; major 2")
		c.expect("questions", c.pass(0),
			"resolve r.test/down1:1", "resolve r.test/imported:1", "resolve r.test/slow1:1", "resolve r.test/app:1", "list r.test/app")
	})
}

func TestQuestionsArePaced(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			c.complete(deployment(name+"/web", name+":latest"))
		}
		began := time.Now()
		c.outdated()
		if took := time.Since(began); took != 4*requestGap {
			c.Errorf("five questions took %v, want %v", took, 4*requestGap)
		}
	})
}

func TestCancelledChecksDelayNoOtherNamespace(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.push("app:1", "app:2")
		for _, namespace := range []string{"a", "b"} {
			c.put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespace}})
			c.complete(deployment(namespace+"/web", "app:1"))
		}
		check := func(namespace string, timeout time.Duration) error {
			ctx, cancel := context.WithTimeout(c.Context(), timeout)
			defer cancel()
			return c.checker.Check(ctx, namespace, Rights{everything, everything}, func(*wherryv1.CheckImagesResponse) error { return nil })
		}
		for range 100 {
			if err := check("a", time.Millisecond); !errors.Is(err, context.DeadlineExceeded) {
				c.Fatalf("a check with a short deadline: got %v, want a timeout", err)
			}
		}
		began := time.Now()
		if err := check("b", time.Hour); err != nil {
			c.Fatal(err)
		}
		if took := time.Since(began); took > 2*requestGap {
			c.Errorf("two questions of another namespace took %v, want at most %v", took, 2*requestGap)
		}
	})
}

func TestObjectsWithManyOwnersAreNotProcessedForEach(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		d := deployment("b/web", "app:1")
		c.complete(d)
		meta := metav1.ObjectMeta{Namespace: "b", Name: "shared"}
		meta.OwnerReferences = []metav1.OwnerReference{{UID: d.UID}, {UID: "x"}, {UID: "y"}}
		before := workloadAt(c.snapshot(), api.Key{Resource: "deployments.apps", Namespace: "b", Name: "web"})
		c.put(&appsv1.ReplicaSet{ObjectMeta: meta, Spec: appsv1.ReplicaSetSpec{Template: d.Spec.Template}})
		c.put(&corev1.Pod{ObjectMeta: meta, Spec: corev1.PodSpec{NodeName: "n1"}})
		after := workloadAt(c.snapshot(), before.key)
		if len(after.pods()) != len(before.pods()) || len(after.history()) != len(before.history()) {
			t.Errorf("the workload has %d pods and the history %q", len(after.pods()), after.history())
		}
	})
}
