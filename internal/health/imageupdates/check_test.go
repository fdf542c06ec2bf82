package imageupdates

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
)

const day = 24 * time.Hour

func TestCheckFindsMovedTagsAndNewerVersions(t *testing.T) {
	inWorld(t, func(w *world) {
		w.push("app:1.0.0", "app:1.1.0", "tool:latest", "init:2")
		web := deployment("a/web", "app:1.0.0")
		web.Spec.Template.Spec.InitContainers = []corev1.Container{{Name: "init", Image: "r.test/init:2"}}
		w.complete(web)
		w.complete(deployment("b/twin", "app:1.0.0"))
		w.complete(deployment("b/current", "app:1.1.0"))
		w.complete(deployment("b/digest", "app@"+digestOf("x")))
		w.complete(deployment("b/gone", "app:0.9.0"))
		never := deployment("b/never", "app:1.0.0")
		never.Spec.Template.Spec.Containers[0].ImagePullPolicy = corev1.PullNever
		w.complete(never)
		tool := deployment("b/tool", "tool:latest").Spec.Template
		agent := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "b", Name: "agent"}, Spec: appsv1.DaemonSetSpec{Template: tool}}
		w.put(agent)
		w.runPod(agent, tool.Spec)
		nightly := &batchv1.CronJob{ObjectMeta: metav1.ObjectMeta{Namespace: "b", Name: "nightly"}}
		nightly.Spec.JobTemplate.Spec.Template = deployment("", "init:2").Spec.Template
		w.put(nightly)
		db := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: "b", Name: "db"}}
		db.Spec.Template = deployment("", "tool:latest@"+digestOf("old")).Spec.Template
		w.put(db)
		w.push("tool:latest=new", "app:1.0.1", "init:3")
		before := w.snapshot().Revision()

		w.expect("findings", w.outdated(),
			"web/main; patch 1.0.1, minor 1.1.0",
			"web/init; major 3",
			"agent/main; new digest",
			"db/main; new digest",
			"gone/main; major 1.1.0; no such tag",
			"nightly/main; major 3",
			"twin/main; patch 1.0.1, minor 1.1.0")
		asked := w.pass(0)
		count := func(question string) int {
			return len(slices.DeleteFunc(slices.Clone(asked), func(q string) bool { return q != question }))
		}
		if count("list r.test/app") != 1 || count("resolve r.test/app:1.0.0") != 1 || count("list r.test/tool") != 0 {
			w.Errorf("questions %q, want one for each list and tag, and no list for latest", asked)
		}
		if w.snapshot().Revision() != before {
			w.Error("a check without the setting has written to the store")
		}
	})
}

func TestEachNamespaceUsesOnlyItsOwnSecrets(t *testing.T) {
	inWorld(t, func(w *world) {
		w.push("app:1", "app:2")
		w.fault = func(_ context.Context, _ string, configs [][]byte) *wherryv1.RegistryFailure {
			if string(slices.Concat(configs...)) != "right" {
				return &wherryv1.RegistryFailure{Message: "denied"}
			}
			return nil
		}
		login := []corev1.LocalObjectReference{{Name: "login"}}
		for namespace, password := range map[string]string{"a": "right", "b": "wrong", "d": "right"} {
			meta := metav1.ObjectMeta{Namespace: namespace, Name: "login"}
			w.put(&corev1.Secret{ObjectMeta: meta, Data: map[string][]byte{corev1.DockerConfigJsonKey: []byte(password)}})
		}
		for _, name := range []string{"a/owner", "b/guesser", "c/borrower"} {
			d := deployment(name, "app:1")
			d.Spec.Template.Spec.ImagePullSecrets = login
			w.complete(d)
		}
		w.complete(deployment("a/plain", "app:1"))
		w.put(&corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: "d", Name: "default"}, ImagePullSecrets: login})
		w.complete(deployment("d/account", "app:1"))
		w.expect("findings", w.outdated(),
			"owner/main; major 2", "plain/main; denied", "guesser/main; denied", "borrower/main; denied", "account/main; major 2")
	})
}

func TestSecretsGoOnlyToNodesThatCouldRunTheWorkload(t *testing.T) {
	inWorld(t, func(w *world) {
		d := deployment("a/web", "app:1")
		d.Spec.Template.Spec.NodeSelector = map[string]string{"trusted": "yes"}
		w.put(d)
		w.expect("findings", w.outdated(), "web/main; no node of the workload is connected, so none can ask the registry")
		w.expect("questions", w.pass(0))
	})
}

func TestReaderGetsOnlyStoredResults(t *testing.T) {
	inWorld(t, func(w *world) {
		w.push("app:1", "app:2")
		w.complete(deployment("a/web", "app:1"))
		w.complete(deployment("b/secret", "app:1"))
		w.setDaily("true")
		w.pass(time.Minute)
		w.push("app:3")
		resp := w.check(Rights{Read: func(k api.Key) bool { return k.Namespace == "a" }, Change: func(api.Key) bool { return false }})
		w.expect("findings", lines(resp.GetUpdates()), "web/main; major 2")
		w.expect("questions", w.pass(0))
		if len(resp.GetWarnings()) != 1 || !strings.Contains(resp.GetWarnings()[0], "1 workload that you may not change") {
			w.Errorf("warnings %q, want one about 1 workload", resp.GetWarnings())
		}
	})
}

func TestUnusedFeatureCostsNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		w.push("app:1", "app:2")
		w.complete(deployment("a/web", "app:1"))
		w.complete(automatic("a/off", "app:1", "false"))
		w.pass(time.Minute)
		w.stop()
		counting := &countingStore{Store: w.store}
		ctx, cancel := context.WithTimeout(w.Context(), 30*day)
		defer cancel()
		time.AfterFunc(day, func() { w.complete(deployment("a/other", "app:1")) })
		if err := (Updater{Checker: &Checker{Store: counting, Nodes: w}}).Run(ctx); err != nil {
			w.Fatal(err)
		}
		w.expect("questions", w.pass(0))
		if counting.reads != 1 || counting.writes != 0 {
			w.Errorf("%d reads and %d writes in a month, want the first read only", counting.reads, counting.writes)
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
	inWorld(t, func(w *world) {
		w.push("app:1", "tool:latest")
		w.complete(deployment("a/web", "app:1"))
		w.complete(deployment("a/tool", "tool:latest"))
		w.setDaily("true")
		daily := []string{"resolve r.test/tool:latest", "resolve r.test/app:1", "list r.test/app"}
		w.expect("the first check", w.pass(time.Minute), daily...)
		if n := w.snapshot().Count(results, ""); n != 0 {
			w.Errorf("%d records of workloads that are up to date, want none", n)
		}
		w.push("app:2", "tool:latest=new")
		before := w.snapshot().Revision()
		for range 23 {
			w.elect()
			w.expect("after a change of leader", w.pass(time.Hour))
		}
		if w.snapshot().Revision() != before {
			w.Error("the store was written to between two checks")
		}
		w.expect("the next day", w.pass(time.Hour+time.Minute), daily...)
		w.expect("findings", w.stored(), "tool/main; new digest", "web/main; major 2")
		headline, list, err := Summary(w.snapshot())
		if err != nil {
			w.Fatal(err)
		}
		w.expect("summary", []string{headline, list}, "2 workloads with newer images",
			"deployment a/tool (r.test/tool:latest: new digest), deployment a/web (r.test/app:1: major 2)")

		w.complete(w.get("a/tool")) // a restart that pulls the tag
		w.expect("findings after a restart", w.stored(), "web/main; major 2")
		w.rollBack("a/web", "r.test/app:2")
		w.expect("findings after an update by hand", w.stored())

		w.setDaily("false")
		w.expect("without the setting", w.pass(3*day))
		if n := w.snapshot().Count(results, "") + w.snapshot().Count(stateKey.Resource, ""); n != 0 {
			w.Errorf("%d records are left", n)
		}
	})
}

func TestRateLimit(t *testing.T) {
	inWorld(t, func(w *world) {
		w.push("private:latest", "app:latest")
		w.complete(deployment("a/first", "private:latest"))
		w.complete(deployment("b/second", "app:latest"))
		w.fault = func(_ context.Context, repository string, _ [][]byte) *wherryv1.RegistryFailure {
			return &wherryv1.RegistryFailure{Message: "too many\x1b[2J for\n" + repository, RateLimited: true, RetryAfterSeconds: 3 * 3600}
		}
		w.setDaily("true")
		w.expect("questions", w.pass(time.Minute), "resolve r.test/private:latest")
		found := w.outdated()
		if stored := w.stored(); len(stored) != 2 || len(found) != 2 || strings.Contains(stored[1]+found[1], "private") {
			w.Errorf("findings %q and %q, want two each, and no name of another namespace in the second", stored, found)
		}
		w.locked(func() { w.fault = nil })
		w.elect()
		w.expect("during the pause", w.pass(2*time.Hour+50*time.Minute))
		w.expect("after the pause", w.pass(15*time.Minute), "resolve r.test/private:latest", "resolve r.test/app:latest")
		w.expect("findings", w.stored())
	})
}

func TestBadRegistries(t *testing.T) {
	inWorld(t, func(w *world) {
		w.push("app:1", "app:2", "app:3\x1b[2J")
		for _, name := range []string{"down1", "down2", "imported", "slow1", "slow2"} {
			namespace := map[byte]string{'d': "a", 'i': "b", 's': "c"}[name[0]]
			w.complete(deployment(namespace+"/"+name, name+":1"))
		}
		w.complete(deployment("d/web", "app:1"))
		w.fault = func(ctx context.Context, repository string, _ [][]byte) *wherryv1.RegistryFailure {
			switch repository {
			case "r.test/app":
				return nil
			case "r.test/imported":
				return &wherryv1.RegistryFailure{Local: true}
			case "r.test/slow1":
				<-ctx.Done()
			}
			return &wherryv1.RegistryFailure{Message: "no\x1b[2J\nanswer", Unavailable: true}
		}
		w.expect("findings", w.outdated(),
			"down1/main; no [2J answer",
			"down2/main; no [2J answer",
			"slow1/main; r.test has not answered within the time limit",
			"slow2/main; the check of this namespace has reached its time limit of 10m0s",
			"web/main; major 2")
		w.expect("questions", w.pass(0),
			"resolve r.test/down1:1", "resolve r.test/imported:1", "resolve r.test/slow1:1", "resolve r.test/app:1", "list r.test/app")
	})
}

func TestQuestionsArePaced(t *testing.T) {
	inWorld(t, func(w *world) {
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			w.complete(deployment(name+"/web", name+":latest"))
		}
		began := time.Now()
		w.outdated()
		if took := time.Since(began); took != 4*requestGap {
			w.Errorf("five questions took %v, want %v", took, 4*requestGap)
		}
	})
}
