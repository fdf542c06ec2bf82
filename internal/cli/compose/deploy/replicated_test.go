package deploy

import (
	"context"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	holdsReplicas = claims.ReplicaSupport + ": " + claims.ReplicasSupported
	// site has data and a port.
	site = "services: {web: {image: app, restart: always, volumes: ['data:/data'], ports: ['8080:80']}}\nvolumes: {data: {}}"
)

func replicate() UpOptions { return UpOptions{Replicated: new(true)} }

func replicatingFixture(t *testing.T) *fixture {
	w := newFixture(t)
	w.put(nodeManifest("n1", holdsReplicas))
	w.put(nodeManifest("n2", holdsReplicas))
	return w
}

// change changes a stored object.
func (w *fixture) change(path string, f func(*object)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f(w.objects[path])
}

func TestReplicatedNeedsTwoNodes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, n2, want string }{
		{"no drbd-utils", nodeManifest("n2", claims.ReplicaSupport+": install drbd-utils"), "node n2: install drbd-utils"},
		{"no room", nodeManifest("n2", holdsReplicas+", "+claims.LocalCapacity+": '1048576'"), "node n2: only 1Mi are left"},
		{"another architecture", strings.Replace(nodeManifest("n2", holdsReplicas), "amd64", "arm64", 1), "there is only n1"},
		{"not ready", strings.Replace(nodeManifest("n2", holdsReplicas), "True", "False", 1), "there is only n1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := replicatingFixture(t)
			w.put(c.n2)
			w.refused(w.tryUp(site, replicate()), c.want)
		})
	}
	w := replicatingFixture(t)
	w.put(nodeManifest("n3", holdsReplicas))
	w.put(nodeManifest("n1", ""))
	w.refused(w.tryUp(site, replicate()), "node n1: ", "--node")
}

func TestReplicatedProjectOutlivesItsNode(t *testing.T) {
	t.Parallel()
	w := replicatingFixture(t)
	w.up(site, replicate())
	w.printed("set load-balancer-addresses")
	w.has("services", "web", "web-published")

	w.put(strings.Replace(nodeManifest("n1", holdsReplicas), "True", "False", 1))
	changesPods := func(entry string) bool { return !strings.Contains(entry, "configmaps") }
	if log := w.up(site, UpOptions{}); slices.ContainsFunc(log, changesPods) {
		t.Errorf("an up without the project's node has written %q", log)
	}
	w.mu.Lock()
	delete(w.objects, "configmaps/shop/"+projects.RecordName)
	w.mu.Unlock()
	if log := w.up(site, UpOptions{}); slices.ContainsFunc(log, changesPods) {
		t.Errorf("an up without the record has written %q", log)
	}

	w.change("services/shop/web-published", func(o *object) {
		o.Object["status"] = map[string]any{"loadBalancer": map[string]any{"ingress": []any{map[string]any{"ip": "192.0.2.9"}}}}
	})
	rows, err := w.project().Containers(t.Context(), nil)
	if want := "192.0.2.9:8080->80/tcp"; err != nil || len(rows) != 1 || rows[0].Ports != want {
		t.Errorf("ps shows %+v, want the ports %s: %v", rows, want, err)
	}
}

func TestReplicatedRefusesSingleCopies(t *testing.T) {
	t.Parallel()
	w := replicatingFixture(t)
	w.up(site, UpOptions{})
	w.refused(w.tryUp(site, replicate()), "claim data has no volume yet")
	w.bind("n1")
	w.refused(w.tryUp(site, replicate()), "claim data has a single copy", "wherry -n shop volume replicate data")

	w.change("persistentvolumes//v", func(o *object) {
		o.SetAnnotations(map[string]string{claims.ReplicationAnnotation: `{"id": "x", "epoch": 1, "primary": "n1"}`})
	})
	w.refused(w.tryUp(site, UpOptions{Replicated: new(true), Services: []string{"web"}}), "applies to the whole project")
	w.up(site, replicate())
	w.has("services", "web", "web-published")
	w.up(site, UpOptions{Replicated: new(false)})
	w.has("services", "web")
}

func TestReplicatedPortsNeedFreePortsOrAddresses(t *testing.T) {
	t.Parallel()
	w := replicatingFixture(t)
	w.put(`{apiVersion: v1, kind: Service, metadata: {name: other, namespace: apps}, spec: {ports: [{port: 1, nodePort: 8080}]}}`)
	w.refused(w.tryUp(site, replicate()), "port 8080", "Service apps/other")
	w.put(`{apiVersion: v1, kind: ConfigMap, metadata: {name: wherry, namespace: kube-system},
		data: {load-balancer-addresses: 192.0.2.9-192.0.2.20}}`)
	w.up(site, replicate())
	w.change("services/shop/web-published", func(o *object) {
		if policy := o.Object["spec"].(map[string]any)["externalTrafficPolicy"]; policy != "Local" {
			t.Errorf("with an address of its own, the Service has the traffic policy %v", policy)
		}
	})
}

func TestPodsOnALostNodeHoldNothingUp(t *testing.T) {
	t.Parallel()
	const file = `
services:
	db: {image: app, restart: always, volumes: ['data:/data']}
	web: {image: app, restart: always}
volumes: {data: {}}`
	w := replicatingFixture(t)
	w.up(file, replicate())
	// Each pod gets a predecessor on n3.
	for _, path := range w.paths("pods/") {
		w.change(path, func(*object) {
			pod := w.pod(path)
			pod.Name = "0-" + pod.Labels[projects.ServiceLabel]
			pod.Spec.NodeName = "n3"
			pod.DeletionTimestamp = new(metav1.Now())
			w.storeTyped(pod, "Pod")
		})
	}
	if all, err := w.project().Running(t.Context(), "web", 1); err != nil || all[0].pod == "0-web" {
		t.Errorf("exec would use %+v: %v", all, err)
	}
	for _, c := range []struct {
		name, taints string
		want         []string
	}{
		{"a node that answers", "", nil},
		{"a lost node", "{key: node.kubernetes.io/unreachable, effect: NoExecute}", []string{"delete pods/shop/0-web"}},
	} {
		w.put("{apiVersion: v1, kind: Node, metadata: {name: n3}, spec: {taints: [" + c.taints + "]}}")
		s, err := w.project().store.read(t.Context())
		w.must(err)
		for _, pod := range s.pods {
			w.must(w.project().watcher.giveUpLost(t.Context(), pod))
		}
		if log := w.takeLog(); !slices.Equal(log, c.want) {
			t.Errorf("%s: wrote %q, want %q", c.name, log, c.want)
		}
	}
}

// forgedImages lets one node answer with an image of its own.
type forgedImages struct {
	nodeImages
	liar string
}

func (f forgedImages) InspectImage(
	ctx context.Context, r *wherryv1.InspectImageRequest, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[wherryv1.InspectImageResponse], error) {
	if r.GetNode() == f.liar {
		return imageStream{id: "forged"}, nil
	}
	return f.nodeImages.InspectImage(ctx, r)
}

func TestTaintedNodeChoosesNoImage(t *testing.T) {
	t.Parallel()
	w := replicatingFixture(t)
	w.up(site, UpOptions{Replicated: new(true), Node: "n1"})
	const taint = "spec: {taints: [{key: untrusted, effect: NoExecute}]}, "
	w.put(strings.Replace(nodeManifest("n1", holdsReplicas), "status:", taint+"status:", 1))
	w.Images = forgedImages{nodeImages: nodeImages{w: w}, liar: "n1"}
	changesPods := func(entry string) bool { return !strings.Contains(entry, "configmaps") }
	if log := w.up(site, UpOptions{}); slices.ContainsFunc(log, changesPods) {
		t.Errorf("after a lie of the tainted node, up has written %q", log)
	}
}

func TestTaintedNodeGetsNoLoginAndNoData(t *testing.T) {
	t.Parallel()
	taint := func(w *fixture, key string) {
		spec := "spec: {taints: [{key: " + key + ", effect: NoExecute}]}, "
		w.put(strings.Replace(nodeManifest("n1", holdsReplicas), "status:", spec+"status:", 1))
	}
	const before = "services: {web: {image: app, restart: always}}"
	const after = "services: {web: {image: private, restart: always, volumes: ['data:/data']}}\nvolumes: {data: {}}"
	for _, o := range []UpOptions{{Import: []string{All}}, {Import: []string{All}, Replicated: new(true)}} {
		w := replicatingFixture(t)
		w.up(before, UpOptions{Node: "n1"})
		w.Host = HostID{}
		w.dockerHas("shop_data")
		taint(w, corev1.TaintNodeNotReady) // it outlasts a reboot by a moment
		w.up(before, UpOptions{})
		taint(w, "untrusted")
		w.refused(w.tryUp(after, o), "node n1 has the taint untrusted", "--node")
		w.up(before, UpOptions{Node: "n1"})
	}
}
