package endedlogs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/nodeapi/endedpods"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

const (
	day = 24 * time.Hour
	kib = 1 << 10
	// overhead is the size of a pod's two directories and its record.
	overhead = 3 * blockSize
)

// bed is a store on a node that knows the namespaces a and b, whose UIDs are their names.
type bed struct {
	*Store
	t      *testing.T
	logDir string
	limits Limits
	stop   func()

	clusterMu  sync.Mutex
	namespaces map[string]bool // nil while unknown
}

func inBed(t *testing.T, size int64, test func(b *bed)) {
	t.Helper()
	dir := t.TempDir()
	faketime.Test(t, func(t *testing.T) {
		b := &bed{t: t, logDir: dir, limits: Limits{Age: 7 * day, Size: size}, namespaces: map[string]bool{"a": true, "b": true}}
		b.start()
		defer func() { b.stop() }()
		test(b)
	})
}

func (b *bed) start() {
	b.Store = Open(Config{
		Limits:      b.limits,
		LogDir:      b.logDir,
		NamespaceOf: func(p *corev1.Pod) string { return p.Namespace },
		Namespaces: func() (map[string]bool, bool) {
			b.clusterMu.Lock()
			defer b.clusterMu.Unlock()
			return b.namespaces, b.namespaces != nil
		},
		Log: slog.New(slog.NewTextHandler(b.t.Output(), nil)),
	})
	ctx, cancel := context.WithCancel(b.t.Context())
	var group sync.WaitGroup
	group.Go(func() { b.Run(ctx) })
	b.stop = func() {
		cancel()
		group.Wait()
	}
	synctest.Wait()
}

func (b *bed) setNamespaces(uids map[string]bool) {
	b.clusterMu.Lock()
	defer b.clusterMu.Unlock()
	b.namespaces = uids
	b.NamespacesChanged()
}

func (b *bed) check(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

// podOf returns a pod with the container app. Its StatefulSet is named by the part of its name before a dash.
func podOf(namespace, name string) *corev1.Pod {
	owner, _, _ := strings.Cut(name, "-")
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace:       namespace,
			Name:            name,
			UID:             types.UID("uid-" + name),
			OwnerReferences: []metav1.OwnerReference{{Kind: "StatefulSet", Name: owner, Controller: new(true)}},
		},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "app", Image: "app:1"}}},
	}
}

// started returns the log directory of a pod that has written files of the given size.
func (b *bed) started(pod *corev1.Pod, size int, files ...string) string {
	b.t.Helper()
	dir := filepath.Join(b.logDir, string(pod.UID))
	for _, file := range files {
		b.check(os.MkdirAll(filepath.Dir(filepath.Join(dir, file)), 0o755))
		b.check(os.WriteFile(filepath.Join(dir, file), make([]byte, size), 0o600))
	}
	b.Started(dir, pod)
	return dir
}

// add deletes pods whose logs have the given size, one after the other.
func (b *bed) add(namespace string, size int, names ...string) {
	b.t.Helper()
	for _, name := range names {
		pod := podOf(namespace, name)
		dir := b.started(pod, size, "app/0.log")
		time.Sleep(time.Second)
		b.Ended(dir, pod, &pod.Status, true)
		b.Keep(dir)
	}
}

func (b *bed) list(namespace string, r *wherryv1.ListEndedPodsRequest, undeleted ...string) *internalv1.NodeListEndedPodsResponse {
	b.t.Helper()
	answer, err := b.List(b.t.Context(), &internalv1.NodeListEndedPodsRequest{NamespaceUid: namespace, Request: r}, undeleted)
	b.check(err)
	return answer
}

// has checks the pods of both namespaces, each with the newest first, and that the disk has no others.
func (b *bed) has(want ...string) {
	b.t.Helper()
	synctest.Wait()
	var got []string
	for _, pod := range slices.Concat(b.list("a", nil).GetPods(), b.list("b", nil).GetPods()) {
		got = append(got, pod.GetName())
	}
	dirs, err := filepath.Glob(filepath.Join(b.dir, "*_*"))
	b.check(err)
	if !slices.Equal(got, want) || len(dirs) != len(want) {
		b.t.Errorf("the store lists %q and has %d directories, want %q", got, len(dirs), want)
	}
}

func TestLogsExpire(t *testing.T) {
	inBed(t, 1<<20, func(b *bed) {
		b.add("a", 1, "old")
		time.Sleep(3 * day)
		b.add("a", 1, "new")
		time.Sleep(3 * day)
		b.stop()
		time.Sleep(1000 * day) // the machine is off, or boots with a wrong date
		b.start()
		time.Sleep(day - time.Hour)
		b.has("new", "old")
		time.Sleep(2 * time.Hour)
		b.has("new")
		time.Sleep(3 * day)
		b.has()
	})
}

func TestAgeSurvivesPowerFailure(t *testing.T) {
	inBed(t, 1<<20, func(b *bed) {
		b.add("a", 1, "p")
		time.Sleep(5 * day)
		synctest.Wait()
		if age := Open(b.cfg).clock(); age < 5*day-2*saveClockEvery {
			b.t.Errorf("after five days and a power failure the clock reads %v", age)
		}
	})
}

func TestDeletedNamespaceTakesItsLogs(t *testing.T) {
	inBed(t, 1<<20, func(b *bed) {
		b.add("a", 1, "pa")
		b.add("b", 1, "pb")
		b.stop()
		b.setNamespaces(nil)
		b.start()
		b.has("pa", "pb")
		b.setNamespaces(map[string]bool{"b": true, "successor": true})
		b.has("pb")
		b.add("a", 1, "late")
		b.has("pb")
	})
}

func TestBusyWorkloadDisplacesItsOwnLogs(t *testing.T) {
	inBed(t, 5*(overhead+20*kib), func(b *bed) {
		b.add("b", 20*kib, "db-1", "db-2")
		b.add("a", 20*kib, "web-1")
		b.add("a", 20*kib, "cron-1", "cron-2", "cron-3", "cron-4", "cron-5")
		b.has("cron-5", "cron-4", "web-1", "db-2", "db-1")
		b.stop()
		b.limits.Size = 0
		b.start()
		b.has()
	})
}

func TestLargeLogs(t *testing.T) {
	inBed(t, 400*kib, func(b *bed) {
		b.add("b", 1, "small")
		b.add("a", 300*kib, "huge")
		b.has("small")
		dir := b.started(podOf("a", "long"), 40*kib, "app/0.log", "app/0.log.t.0-10", "app/0.log.t.10-20", "app/0.log.t.20-30")
		b.Keep(dir)
		b.has("long", "small")
		left, err := filepath.Glob(filepath.Join(b.dir, "*long/app/*"))
		b.check(err)
		if len(left) != 2 || filepath.Base(left[1]) != "0.log.t.20-30" {
			b.t.Errorf("the files %q are left, want the newest two", left)
		}
	})
}

func TestNumberOfPodsIsLimited(t *testing.T) {
	inBed(t, 1<<30, func(b *bed) {
		b.add("b", 0, "db")
		for i := range maxPods + 5 {
			b.add("a", 0, fmt.Sprint("job-", i))
		}
		answer := b.list("a", nil)
		if n := len(Open(b.cfg).entries); n != maxPods || len(b.list("b", nil).GetPods()) != 1 {
			b.t.Errorf("%d pods are kept, want %d with db", n, maxPods)
		}
		if pods := answer.GetPods(); len(pods) != endedpods.MaxPerNode || !answer.GetMore() || pods[0].GetName() != "job-1004" {
			b.t.Errorf("the answer has %d pods from %s, more: %v", len(pods), pods[0].GetName(), answer.GetMore())
		}
	})
}

func TestRelieveStopsWhenEnoughIsFree(t *testing.T) {
	inBed(t, 1<<20, func(b *bed) {
		b.add("a", 1, "p-1", "p-2", "p-3")
		asked := 0
		b.check(b.Relieve(func() bool {
			asked++
			return asked > 2
		}))
		b.has("p-3")
		b.check(b.Relieve(func() bool { return false }))
		b.has()
	})
}

func TestSizeZeroWritesNothing(t *testing.T) {
	inBed(t, 0, func(b *bed) {
		b.add("a", 1, "p")
		time.Sleep(day)
		synctest.Wait()
		for _, name := range []string{storeDir, "uid-p/" + recordFile} {
			if _, err := os.Stat(filepath.Join(b.logDir, name)); !errors.Is(err, fs.ErrNotExist) {
				b.t.Errorf("%s: %v, want no such file", name, err)
			}
		}
	})
}

func TestErase(t *testing.T) {
	inBed(t, 1<<20, func(b *bed) {
		b.add("a", 1, "p")
		running := b.started(podOf("a", "running"), 1, "app/0.log")
		b.check(Erase(b.logDir))
		b.has()
		_, err := os.Stat(running)
		b.check(err)
	})
}

func TestDescription(t *testing.T) {
	inBed(t, 1<<20, func(b *bed) {
		pod := podOf("a", "web-5f-x")
		pod.Labels = map[string]string{"pod-template-hash": "5f", "app": "web"}
		pod.OwnerReferences[0] = metav1.OwnerReference{Kind: "ReplicaSet", Name: "web-5f", Controller: new(true)}
		pod.Spec.InitContainers = []corev1.Container{{Name: "migrate", Image: "app:2"}}
		dir := b.started(pod, 1, "migrate/9.log", "migrate/10.log")
		b.Ended(dir, pod, &corev1.PodStatus{Reason: "Evicted", InitContainerStatuses: []corev1.ContainerStatus{{
			Name:                 "migrate",
			LastTerminationState: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 3, Reason: "Error"}},
		}}}, false)
		want := []*wherryv1.EndedPod{{
			Name:             "web-5f-x",
			Uid:              "uid-web-5f-x",
			Workloads:        []string{"replicaset/web-5f", "deployment/web"},
			EndTime:          prototime.Stamp(time.Now()),
			Reason:           "Evicted",
			Containers:       []*wherryv1.EndedContainer{{Name: "migrate", Image: "app:2", ExitCode: 3, Reason: "Error", Restarts: 10}},
			DefaultContainer: "migrate",
		}}
		time.Sleep(time.Hour)
		b.Ended(dir, pod, &corev1.PodStatus{}, true) // by the next noded
		tests := []struct {
			namespace string
			request   *wherryv1.ListEndedPodsRequest
			want      []*wherryv1.EndedPod
		}{
			{"a", &wherryv1.ListEndedPodsRequest{Workload: "deployment/web"}, want},
			{"a", &wherryv1.ListEndedPodsRequest{Pod: "web-5f-x", LabelSelector: "app in (web)"}, want},
			{"a", &wherryv1.ListEndedPodsRequest{Workload: "statefulset/web"}, nil},
			{"a", &wherryv1.ListEndedPodsRequest{Pod: "web"}, nil},
			{"a", &wherryv1.ListEndedPodsRequest{LabelSelector: "app=db"}, nil},
			{"b", nil, nil},
		}
		for _, place := range []string{"before its deletion", "in the store"} {
			for _, tt := range tests {
				if diff := cmp.Diff(tt.want, b.list(tt.namespace, tt.request, dir).GetPods(), protocmp.Transform()); diff != "" {
					b.t.Errorf("%s, namespace %s, %v (-want +got):\n%s", place, tt.namespace, tt.request, diff)
				}
			}
			b.Keep(dir)
		}
	})
}

func TestLogPath(t *testing.T) {
	inBed(t, 1<<20, func(b *bed) {
		b.Keep(b.started(podOf("a", "p"), 1, "app/9.log", "app/10.log", "once/0.log"))
		undeleted := []string{b.started(podOf("a", "q"), 1, "app/0.log")}
		tests := []struct {
			name, namespace, pod, uid, container string
			previous                             bool
			want                                 string
			wantErr                              error
		}{
			{"the last run", "a", "p", "uid-p", "app", false, "/app/10.log", nil},
			{"the previous run", "a", "p", "uid-p", "app", true, "/app/9.log", nil},
			{"an undeleted pod", "a", "q", "uid-q", "app", false, "uid-q/app/0.log", nil},
			{"no previous run", "a", "p", "uid-p", "once", true, "", apierr.ErrBadRequest},
			{"another namespace", "b", "p", "uid-p", "app", false, "", apierr.ErrNotFound},
			{"an undeleted pod of another namespace", "b", "q", "uid-q", "app", false, "", apierr.ErrNotFound},
			{"the UID of another pod", "a", "q", "uid-p", "app", false, "", apierr.ErrNotFound},
			{"a path as the container", "a", "p", "uid-p", "../../uid-q/app", false, "", apierr.ErrNotFound},
		}
		for _, tt := range tests {
			got, err := b.LogPath(&internalv1.NodeEndedLogsRequest{
				NamespaceUid: tt.namespace,
				PodUid:       tt.uid,
				Request:      &wherryv1.LogsRequest{Pod: tt.pod, Container: tt.container, Previous: tt.previous},
			}, undeleted)
			if !strings.HasSuffix(got, tt.want) || !errors.Is(err, tt.wantErr) {
				b.t.Errorf("%s: %q, %v; want %q, %v", tt.name, got, err, tt.want, tt.wantErr)
			}
		}
	})
}

func TestPodIsListedBeforeItsLogsHaveMoved(t *testing.T) {
	inBed(t, 1024*kib, func(b *bed) {
		pod := podOf("a", "p")
		dir := b.started(pod, 1, "app/0.log")
		b.Ended(dir, pod, &pod.Status, true)
		if own, other := b.list("a", nil).GetPods(), b.list("b", nil).GetPods(); len(own) != 1 || len(other) > 0 {
			t.Errorf("its namespace lists %v, and another %v; want the pod only in its own", own, other)
		}
		b.Keep(dir)
		if len(b.leaving) > 0 {
			t.Errorf("after Keep, the store remembers %v", b.leaving)
		}
	})
}

func TestLargePodsHaveSmallDescriptions(t *testing.T) {
	inBed(t, 1<<30, func(b *bed) {
		const pods = 30
		long := strings.Repeat("x", 16*kib)
		for i := range pods {
			pod := podOf("a", fmt.Sprint("p", i))
			pod.OwnerReferences[0].Name = strings.Repeat(long, 8)
			pod.Annotations = map[string]string{"kubectl.kubernetes.io/default-container": strings.Repeat(long, 8)}
			pod.Labels = map[string]string{}
			for j := range 5000 {
				pod.Labels[fmt.Sprint("label-", j)] = "value"
			}
			var logs []string
			for j := range endedpods.MaxContainers + 1 {
				pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{Name: fmt.Sprint("c", j), Image: long})
				logs = append(logs, fmt.Sprintf("c%d/0.log", j))
			}
			dir := b.started(pod, 0, logs...)
			time.Sleep(time.Second)
			b.Ended(dir, pod, &pod.Status, true)
			info, err := os.Stat(filepath.Join(dir, recordFile))
			b.check(err)
			if info.Size() > 64*kib {
				b.t.Fatalf("the record has %d bytes", info.Size())
			}
			b.Keep(dir)
		}
		got := b.list("a", nil)
		if size := proto.Size(got); size > maxListBytes+kib || !got.GetMore() || got.GetPods()[0].GetName() != fmt.Sprint("p", pods-1) {
			b.t.Errorf("the list has %d bytes and %d pods, and more is %t", size, len(got.GetPods()), got.GetMore())
		}
	})
}
