package deploy

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/base/filter"
)

// cluster is a small API with its controllers and one node. Time passes only while a client watches the pods: then
// deleted pods go, and running pods become healthy or end. So a client that does not wait meets them unchanged.
type cluster struct {
	t *testing.T

	mu      sync.Mutex
	objects map[string]*object // by "RESOURCE/NAMESPACE/NAME"
	serial  int
	// log has the writes, such as "create jobs/shop/web", and the pods that ended, such as "ended web".
	log []string
	// left is the number of writes before the client counts as killed. It is negative without a limit.
	left int
	// exits has the exit codes of the containers that end. invalid has the names that the API refuses.
	exits   map[string]int32
	invalid []string
}

var kindOf = map[string]string{
	"pods": "Pod", "persistentvolumeclaims": "PersistentVolumeClaim", "persistentvolumes": "PersistentVolume", "nodes": "Node",
	"configmaps": "ConfigMap", "namespaces": "Namespace", "events": "Event", "serviceaccounts": "ServiceAccount",
	"deployments": deploymentKind, "jobs": jobKind, "services": serviceKind, "ingresses": ingressKind,
	"networkpolicies": policyKind, "secrets": secretKind,
}

func pathOf(o *object) string {
	for resource, kind := range kindOf {
		if kind == o.GetKind() {
			return resource + "/" + o.GetNamespace() + "/" + o.GetName()
		}
	}
	panic("unknown kind " + o.GetKind())
}

// put stores an object from its manifest.
func (c *cluster) put(manifest string) {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &object{}
	if err := yaml.Unmarshal([]byte(manifest), o); err != nil {
		c.t.Fatal(err)
	}
	c.store(o)
}

func (c *cluster) store(o *object) {
	c.serial++
	o.SetUID(types.UID(fmt.Sprint("uid-", c.serial)))
	if old := c.objects[pathOf(o)]; old != nil {
		o.SetUID(old.GetUID())
	}
	c.objects[pathOf(o)] = o
}

func (c *cluster) storeTyped(typed any, kind string) {
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(typed)
	if err != nil {
		c.t.Error(err)
	}
	o := &object{Object: fields}
	o.SetGroupVersionKind(corev1.SchemeGroupVersion.WithKind(kind))
	c.store(o)
}

// paths returns the paths of the objects that begin with a prefix.
func (c *cluster) paths(prefix string) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pathsLocked(prefix)
}

func (c *cluster) pathsLocked(prefix string) []string {
	return filter.Slice(slices.Sorted(maps.Keys(c.objects)), func(path string) bool { return strings.HasPrefix(path, prefix) })
}

// takeLog returns the log, and empties it.
func (c *cluster) takeLog() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	log := c.log
	c.log = nil
	return log
}

// admit logs a write, and reports whether the client is alive.
func (c *cluster) admit(entry string) bool {
	if c.left == 0 {
		return false
	}
	c.left--
	c.log = append(c.log, entry)
	return true
}

// RoundTrip answers in the client's goroutine. A server could carry out a cancelled request after the command has returned.
func (c *cluster) RoundTrip(r *http.Request) (*http.Response, error) {
	request := *r
	if request.Body == nil {
		request.Body = http.NoBody
	}
	defer request.Body.Close()
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	recorder := httptest.NewRecorder()
	c.ServeHTTP(recorder, &request)
	response := recorder.Result()
	response.Request = r
	return response, nil
}

func (c *cluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	c.mu.Lock()
	defer c.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	group, rest, _ := strings.Cut(r.URL.Path, "/v1/")
	parts := strings.Split(rest, "/")
	namespace := ""
	if len(parts) > 2 {
		namespace, parts = parts[1], parts[2:]
	}
	parts = append(parts, "", "")
	var answer any
	switch {
	case parts[2] == "log":
		fmt.Fprintf(w, "output of %s\n", r.URL.Query().Get("container"))
		return
	case r.URL.Query().Has("watch"):
		c.passTime(json.NewEncoder(w))
		return
	case r.Method == http.MethodGet && parts[1] == "":
		answer = c.list(strings.TrimPrefix(strings.TrimPrefix(group+"/v1", "/apis/"), "/api/"), parts[0], namespace, r)
	default:
		answer = c.serve(r, parts[0]+"/"+namespace+"/"+parts[1], body)
	}
	if err, ok := answer.(*apierrors.StatusError); ok {
		status := err.Status()
		status.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Status"}
		w.WriteHeader(int(status.Code))
		answer = status
	}
	_ = json.NewEncoder(w).Encode(answer)
}

func (c *cluster) list(version, resource, namespace string, r *http.Request) any {
	selector, err := labels.Parse(r.URL.Query().Get("labelSelector"))
	if err != nil {
		return apierrors.NewBadRequest(err.Error())
	}
	items := []*object{}
	for _, path := range c.pathsLocked(resource + "/") {
		if o := c.objects[path]; cmp.Or(namespace, o.GetNamespace()) == o.GetNamespace() && selector.Matches(labels.Set(o.GetLabels())) {
			items = append(items, o)
		}
	}
	return map[string]any{"apiVersion": version, "kind": kindOf[resource] + "List", "items": items}
}

func (c *cluster) serve(r *http.Request, path string, body []byte) any {
	o := &object{}
	merges := r.Header.Get("Content-Type") == string(types.MergePatchType)
	old := c.objects[path]
	if old == nil && (merges || r.Method != http.MethodPost && r.Method != http.MethodPatch) {
		return apierrors.NewNotFound(schema.GroupResource{}, path)
	}
	if r.Method == http.MethodGet {
		return old
	}
	if merges {
		text, _ := old.MarshalJSON()
		body, _ = jsonpatch.MergePatch(text, body)
	}
	if r.Method == http.MethodDelete {
		o = old
	} else if err := o.UnmarshalJSON(body); err != nil {
		return apierrors.NewBadRequest(err.Error())
	}
	o.SetNamespace(strings.Split(path, "/")[1])
	o.SetName(cmp.Or(o.GetName(), fmt.Sprint(o.GetGenerateName(), c.serial)))
	path = pathOf(o)
	verb := map[string]string{"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}[r.Method]
	switch {
	case o.GetNamespace() != "" && c.objects["namespaces//"+o.GetNamespace()] == nil:
		return apierrors.NewNotFound(schema.GroupResource{}, o.GetNamespace())
	case slices.Contains(c.invalid, o.GetName()):
		return apierrors.NewBadRequest("the API refuses " + o.GetName())
	case verb == "create" && c.objects[path] != nil:
		return apierrors.NewAlreadyExists(schema.GroupResource{}, path)
	case r.URL.Query().Has("dryRun"):
		return o
	case !c.admit(verb + " " + path):
		return apierrors.NewBadRequest("killed")
	case verb == "delete" && o.GetKind() == "Pod":
		var options metav1.DeleteOptions
		if err := json.Unmarshal(body, &options); err != nil {
			return apierrors.NewBadRequest(err.Error())
		}
		o.SetDeletionTimestamp(new(metav1.Now()))
		o.SetDeletionGracePeriodSeconds(options.GracePeriodSeconds)
	case verb == "delete":
		delete(c.objects, path)
	default:
		c.store(o)
	}
	c.control(o, verb == "delete")
	return o
}

// control does what the controllers do after a write.
func (c *cluster) control(o *object, deleted bool) {
	switch {
	case o.GetKind() == "Namespace":
		c.storeTyped(&corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: o.GetName(), Name: "default"}}, "ServiceAccount")
	case o.GetKind() == "Pod" && !deleted:
		c.startPod(c.pod(pathOf(o)))
	case isWorkload(o):
		c.controlWorkload(o, deleted)
	}
}

func (c *cluster) pod(path string) *corev1.Pod {
	pod := &corev1.Pod{}
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(c.objects[path].Object, pod); err != nil {
		c.t.Error(err)
	}
	return pod
}

func (c *cluster) controlWorkload(o *object, deleted bool) {
	w, err := parseWorkload(o)
	if err != nil {
		c.t.Error(err)
		return
	}
	has := false
	for _, path := range c.pathsLocked("pods/" + o.GetNamespace() + "/") {
		switch pod := c.pod(path); {
		case !metav1.IsControlledBy(pod, o):
		case deleted || w.stopped:
			c.objects[path].SetDeletionTimestamp(new(metav1.Now()))
		case pod.Annotations[hashKey] != w.hash(): // the strategy Recreate waits
			delete(c.objects, path)
		case pod.DeletionTimestamp == nil:
			has = true
		}
	}
	if has || deleted || w.stopped {
		return
	}
	pod := &corev1.Pod{ObjectMeta: w.template.ObjectMeta, Spec: w.template.Spec}
	pod.Namespace, pod.Name = o.GetNamespace(), fmt.Sprint(o.GetName(), "-", c.serial)
	pod.OwnerReferences = []metav1.OwnerReference{{Kind: o.GetKind(), Name: o.GetName(), UID: o.GetUID(), Controller: new(true)}}
	c.startPod(pod)
}

// startPod fails the test if the pod lacks an object, or shares a claim with a pod that is still stopping.
func (c *cluster) startPod(pod *corev1.Pod) {
	for _, v := range pod.Spec.Volumes {
		claim := v.PersistentVolumeClaim
		if claim == nil {
			continue
		}
		if c.objects["persistentvolumeclaims/"+pod.Namespace+"/"+claim.ClaimName] == nil {
			c.t.Errorf("pod %s starts without claim %s", pod.Name, claim.ClaimName)
		}
		for _, path := range c.pathsLocked("pods/" + pod.Namespace + "/") {
			if other := c.pod(path); other.DeletionTimestamp != nil && mountsClaim(&other.Spec, claim.ClaimName) {
				c.t.Errorf("pod %s starts while %s still writes to claim %s", pod.Name, other.Name, claim.ClaimName)
			}
		}
	}
	if len(c.pathsLocked("networkpolicies/"+pod.Namespace+"/")) == 0 && !pod.Spec.HostNetwork {
		c.t.Errorf("pod %s starts without a policy", pod.Name)
	}
	pod.Spec.NodeName = "n1"
	pod.Spec.RestartPolicy = cmp.Or(pod.Spec.RestartPolicy, corev1.RestartPolicyAlways)
	pod.Status.Phase = corev1.PodRunning
	for _, container := range containers(&pod.Spec) {
		pod.Status.ContainerStatuses = append(pod.Status.ContainerStatuses, corev1.ContainerStatus{
			Name: container.Name, Ready: container.ReadinessProbe == nil,
			State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.Now()}},
		})
	}
	c.storeTyped(pod, "Pod")
}

// passTime sends the events of a watch, which then ends.
func (c *cluster) passTime(events *json.Encoder) {
	for _, path := range c.pathsLocked("pods/") {
		pod := c.pod(path)
		if pod.DeletionTimestamp != nil {
			_ = events.Encode(map[string]any{"type": "DELETED", "object": c.objects[path]})
			delete(c.objects, path)
			continue
		}
		for i := range pod.Status.ContainerStatuses {
			s := &pod.Status.ContainerStatuses[i]
			code, ends := c.exits[s.Name]
			switch {
			case ends && s.State.Running != nil:
				c.end(pod, s, code)
			case !ends && !s.Ready:
				s.Ready = true
				c.log = append(c.log, "healthy "+s.Name)
			}
		}
		c.storeTyped(pod, "Pod")
		_ = events.Encode(map[string]any{"type": "MODIFIED", "object": c.objects[path]})
	}
}

func (c *cluster) end(pod *corev1.Pod, s *corev1.ContainerStatus, code int32) {
	c.log = append(c.log, "ended "+s.Name)
	s.Ready, s.State = false, corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code}}
	if pod.Spec.RestartPolicy == corev1.RestartPolicyAlways {
		s.RestartCount = maxRestarts
		return
	}
	result := batchv1.JobComplete
	pod.Status.Phase = corev1.PodSucceeded
	if code != 0 {
		result, pod.Status.Phase = batchv1.JobFailed, corev1.PodFailed
	}
	if owner := metav1.GetControllerOf(pod); owner != nil {
		conditions := []any{map[string]any{"type": string(result), "status": "True"}}
		c.objects["jobs/"+pod.Namespace+"/"+owner.Name].Object["status"] = map[string]any{"conditions": conditions}
	}
}
