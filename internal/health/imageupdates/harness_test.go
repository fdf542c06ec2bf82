package imageupdates

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/image/imagereport"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

var kindTable = sync.OnceValue(kinds.Table)

// testCluster is a cluster with a leader, the node n1 and the registry r.test, in fake time. The tests play the controllers.
type testCluster struct {
	*testing.T
	internalv1.NodeClient
	store   *store.Local
	checker *Checker
	stop    func()
	// second is the node n2, if a test adds that node.
	second *testCluster

	mu sync.Mutex
	// tags has the content of each repository:tag, from which its digest is made.
	tags map[string]string
	// fault, if set, decides whether a question about a repository fails.
	fault     func(ctx context.Context, repository string, configs [][]byte) *internalv1.RegistryFailure
	pullError error
	// makePoint stands for the making of a restore point.
	makePoint func(context.Context) error
	// spared has, for each restore point, the point that it must not displace.
	spared []string
	// expectedLog, if set, is a part of the lines that the updater may log.
	expectedLog string
	// write, if set, replaces the updater's write.
	write     func(context.Context, api.Object) error
	questions []string
	events    []string
}

func inCluster(t *testing.T, test func(*testCluster)) {
	codec := api.NewCodec(catalog.New(kindTable()), 1<<20)
	faketime.Test(t, func(t *testing.T) {
		c := &testCluster{T: t, store: store.NewLocal(codec), stop: func() {}, tags: map[string]string{}}
		c.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}})
		c.elect()
		defer func() { c.stop() }()
		test(c)
	})
}

// elect replaces the leader by a member that remembers nothing.
func (c *testCluster) elect() {
	c.stop()
	ctx, cancel := context.WithCancel(c.Context())
	c.checker = &Checker{Store: c.store, Nodes: c}
	u := Updater{Checker: c.checker, Writer: c, Points: c, Events: c, Log: slog.New(slog.NewTextHandler(c, nil))}
	var running sync.WaitGroup
	running.Go(func() { _ = u.Run(ctx) })
	c.stop = func() {
		cancel()
		running.Wait()
	}
}

// Write fails the test for each unexpected line of the log.
func (c *testCluster) Write(line []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.expectedLog == "" || !strings.Contains(string(line), c.expectedLog) {
		c.Errorf("logged: %s", line)
	}
	return len(line), nil
}

func (c *testCluster) locked(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *testCluster) ClientFor(node, _ string) internalv1.NodeClient {
	if node == "n2" {
		return c.second
	}
	return c
}

func (c *testCluster) Nodes() []string { return []string{"a", "n1", "n2"} }

func digestOf(content string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content))) }

// push sets tags, each given as REPOSITORY:TAG or REPOSITORY:TAG=CONTENT.
func (c *testCluster) push(names ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range names {
		tag, content, _ := strings.Cut(name, "=")
		c.tags["r.test/"+tag] = tag + content
	}
}

// pinned returns the name of an image that was pushed as text.
func pinned(text string) string {
	tag, content, _ := strings.Cut(text, "=")
	return "r.test/" + tag + "@" + digestOf(tag+content)
}

// ask records a question, and returns its failure and the registry's tags.
func (c *testCluster) ask(ctx context.Context, verb, name string, configs [][]byte) (*internalv1.RegistryFailure, map[string]string) {
	c.mu.Lock()
	c.questions = append(c.questions, strings.TrimSpace(fmt.Sprintf("%s %s %s", verb, name, slices.Concat(configs...))))
	fault := c.fault
	tags := maps.Clone(c.tags)
	c.mu.Unlock()
	if fault == nil {
		return nil, tags
	}
	repository, _, _ := strings.Cut(name, ":")
	return fault(ctx, repository, configs), tags
}

func (c *testCluster) ResolveTag(
	ctx context.Context, r *internalv1.ResolveTagRequest, _ ...grpc.CallOption,
) (*internalv1.ResolveTagResponse, error) {
	failure, tags := c.ask(ctx, "resolve", r.GetReference(), r.GetDockerConfigs())
	content, exists := tags[r.GetReference()]
	for _, known := range tags {
		if strings.HasSuffix(r.GetReference(), "@"+digestOf(known)) {
			content, exists = known, true
		}
	}
	if failure == nil && !exists {
		failure = &internalv1.RegistryFailure{Message: "no such tag"}
	}
	if failure != nil {
		return &internalv1.ResolveTagResponse{Failure: failure}, ctx.Err()
	}
	resp := &internalv1.ResolveTagResponse{Digest: digestOf(content)}
	if _, running, _ := strings.Cut(r.GetRunning(), "@"); running != "" && running != resp.GetDigest() {
		resp.Moved = true
		resp.RunningDigest = running
	}
	return resp, nil
}

func (c *testCluster) FindNewerTags(
	ctx context.Context, r *internalv1.FindNewerTagsRequest, _ ...grpc.CallOption,
) (*internalv1.FindNewerTagsResponse, error) {
	failure, tags := c.ask(ctx, "list", r.GetRepository(), r.GetDockerConfigs())
	resp := &internalv1.FindNewerTagsResponse{Failure: failure}
	all := &internalv1.NewerTags{}
	resp.Newer = slices.Repeat([]*internalv1.NewerTags{all}, len(r.GetTags()))
	for name := range tags {
		if tag, ok := strings.CutPrefix(name, r.GetRepository()+":"); ok && failure == nil {
			all.Tags = append(all.Tags, tag)
		}
	}
	return resp, nil
}

type pullStream struct {
	grpc.ClientStream
	err error
}

func (p pullStream) Recv() (*internalv1.NodeInspectImageResponse, error) { return nil, p.err }

func (c *testCluster) InspectImage(
	ctx context.Context, r *internalv1.NodeInspectImageRequest, _ ...grpc.CallOption,
) (internalv1.Node_InspectImageClient, error) {
	if strings.Contains(r.GetReference(), "/slow:") {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pullError != nil {
		return pullStream{err: c.pullError}, nil
	}
	return pullStream{err: io.EOF}, nil
}

func (c *testCluster) Update(ctx context.Context, obj api.Object) (api.Object, error) {
	var write func(context.Context, api.Object) error
	c.locked(func() { write = c.write })
	if write != nil {
		return obj, write(ctx, obj)
	}
	c.edit(obj)
	return obj, nil
}

// edit stores an object as a change of its spec.
func (c *testCluster) edit(obj api.Object) {
	obj.SetGeneration(obj.GetGeneration() + 1)
	c.put(obj)
}

func (c *testCluster) Event(about api.Object, _, reason, _ string) {
	c.locked(func() { c.events = append(c.events, reason+" "+about.GetName()) })
}

// recorded returns the Events so far. The lock is needed: for the race detector, a later sleep does not order this read
// before the updater's next write.
func (c *testCluster) recorded() (events []string) {
	c.locked(func() { events = slices.Clone(c.events) })
	return events
}

func (c *testCluster) put(obj api.Object) {
	kind, _ := kindTable().Of(obj)
	if obj.GetUID() == "" {
		obj.SetUID(types.UID(kind.Kind + "." + obj.GetNamespace() + "." + obj.GetName()))
	}
	r, err := kind.Record(obj)
	if err == nil {
		_, err = c.store.Commit(context.Background(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
	}
	if err != nil {
		c.Error(err)
	}
}

func (c *testCluster) snapshot() *store.Snapshot { return c.store.Mem().Snapshot() }

func (c *testCluster) setDaily(value string) {
	c.put(&corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: settings.Key.Namespace, Name: settings.Key.Name},
		Data:       map[string]string{"daily-image-check": value},
	})
}

// deployment returns a Deployment with a readiness probe. name is NAMESPACE/NAME.
func deployment(name, image string) *appsv1.Deployment {
	d := &appsv1.Deployment{}
	d.Namespace, d.Name, _ = strings.Cut(name, "/")
	d.Generation = 1
	d.Annotations = map[string]string{}
	d.Labels = map[string]string{}
	d.Spec.Replicas = ptr.To[int32](1)
	d.Spec.ProgressDeadlineSeconds = ptr.To[int32](600)
	d.Spec.Strategy.Type = appsv1.RecreateDeploymentStrategyType
	d.Spec.Template.Spec.Containers = []corev1.Container{{Name: "main", Image: "r.test/" + image, ReadinessProbe: &corev1.Probe{}}}
	return d
}

// automatic returns a Deployment that has opted in.
func automatic(name, image, value string) *appsv1.Deployment {
	d := deployment(name, image)
	d.Annotations[autoupdate.Follow] = value
	d.Annotations[podspec.AutoRollback] = "true"
	d.Annotations[rollback.RecordAnnotation] = rollback.Record{Current: "first"}.String()
	return d
}

func (c *testCluster) get(name string) *appsv1.Deployment {
	namespace, name, _ := strings.Cut(name, "/")
	return c.snapshot().Lookup(api.Key{Resource: deployments, Namespace: namespace, Name: name}).(*appsv1.Deployment).DeepCopy()
}

// complete stores a Deployment whose rollout is complete, and a pod that has just pulled its images.
func (c *testCluster) complete(d *appsv1.Deployment) {
	d.Status = appsv1.DeploymentStatus{
		ObservedGeneration: d.Generation, Replicas: 1, UpdatedReplicas: 1, ReadyReplicas: 1, AvailableReplicas: 1,
		Conditions: []appsv1.DeploymentCondition{
			{Type: appsv1.DeploymentProgressing, Status: corev1.ConditionTrue, Reason: "NewReplicaSetAvailable"},
		},
	}
	c.put(d)
	c.runPod(d, d.Spec.Template.Spec)
}

func (c *testCluster) runPod(owner api.Object, spec corev1.PodSpec) {
	pod := &corev1.Pod{Spec: spec}
	pod.Namespace = owner.GetNamespace()
	pod.Name = owner.GetName()
	pod.OwnerReferences = []metav1.OwnerReference{{UID: owner.GetUID()}}
	pod.Spec.NodeName = "n1"
	statuses := func(containers []corev1.Container) (all []corev1.ContainerStatus) {
		for _, container := range containers {
			i, _ := parseImage(container.Image)
			if i.digest == "" {
				c.locked(func() { i.digest = digestOf(c.tags[container.Image]) })
			}
			all = append(all, corev1.ContainerStatus{Name: container.Name, ImageID: i.repository + "@" + i.digest})
		}
		return all
	}
	pod.Status.ContainerStatuses = statuses(spec.Containers)
	pod.Status.InitContainerStatuses = statuses(spec.InitContainers)
	c.put(pod)
}

// rollBack returns a Deployment to an image, and leaves no revision behind.
func (c *testCluster) rollBack(name, image string) {
	d := c.get(name)
	d.Spec.Template.Spec.Containers[0].Image = image
	d.Generation++
	c.complete(d)
}

// pass lets time pass, and returns the questions since its last call.
func (c *testCluster) pass(d time.Duration) (questions []string) {
	time.Sleep(d)
	synctest.Wait()
	c.locked(func() { questions, c.questions = c.questions, nil })
	return questions
}

func (c *testCluster) expect(what string, got []string, want ...string) {
	c.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		c.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func (c *testCluster) expectImage(name, want string) {
	c.Helper()
	if got := c.get(name).Spec.Template.Spec.Containers[0].Image; got != want {
		c.Fatalf("%s has the image %s, want %s; findings: %q", name, got, want, c.stored())
	}
}

func everything(api.Key) bool { return true }

func lines(updates []*wherryv1.ImageUpdate) (out []string) {
	for _, u := range updates {
		parts := []string{u.GetWorkload().GetName() + "/" + u.GetContainer(), imagereport.Newer(u), u.GetFailure(), u.GetHeld()}
		out = append(out, strings.Join(slices.DeleteFunc(parts, func(p string) bool { return p == "" }), "; "))
	}
	return out
}

// stored returns the findings that `wherry status` would get.
func (c *testCluster) stored() []string {
	updates, err := Stored(c.snapshot(), everything)
	if err != nil {
		c.Fatal(err)
	}
	return lines(updates)
}

// check returns the last response to a check of all namespaces.
func (c *testCluster) check(may Rights) (last *wherryv1.CheckImagesResponse) {
	err := c.checker.Check(c.Context(), "", may, func(r *wherryv1.CheckImagesResponse) error {
		last = r
		return nil
	})
	if err != nil {
		c.Fatal(err)
	}
	return last
}

func (c *testCluster) outdated() []string {
	return lines(c.check(Rights{everything, everything}).GetUpdates())
}
