package deploy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cli/compose/docker"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
)

// fixture is the project shop in a directory of node n1, and a cluster.
type fixture struct {
	*cluster
	Config
	dir    string
	output strings.Builder
	// ids has the IDs of the node's images. A pull gives an image the ID "pulled", but takes no name from the ID "imported".
	ids map[string]string
	// pointErr fails the making of a restore point, and points counts the points.
	pointErr error
	points   int
	// remembered means that the server knows the service db from before `down`.
	remembered bool
}

func nodeManifest(name, annotations string) string {
	return fmt.Sprintf(`{apiVersion: v1, kind: Node, metadata: {name: %s, annotations: {%s}},
		status: {conditions: [{type: Ready, status: "True"}], nodeInfo: {machineID: %[1]s, bootID: %[1]s, architecture: amd64}}}`,
		name, annotations)
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	c := &cluster{t: t, objects: map[string]*object{}, left: -1, exits: map[string]int32{"migrate": 0}}
	c.put(nodeManifest("n1", ""))
	c.put(nodeManifest("n2", ""))
	c.put("{apiVersion: v1, kind: Namespace, metadata: {name: kube-public}}")
	config := &rest.Config{Host: "http://cluster.test", Transport: c, QPS: -1}
	config.ContentType = "application/json"
	w := &fixture{cluster: c, dir: t.TempDir(), ids: map[string]string{"app": "1"}}
	w.Config = Config{
		ConsentKey: func() ([]byte, error) { return []byte("key"), nil },
		Name:       "shop", Namespace: "shop",
		Kube: kubernetes.NewForConfigOrDie(config), Dynamic: dynamic.NewForConfigOrDie(config), Images: nodeImages{w: w},
		ClusterDomain: "cluster.test",
		History:       fakeHistory{w: w},
		ImportFiles:   w.importFiles,
		SavedData:     func(context.Context, string) ([]string, error) { return nil, nil },
		HasBackups:    func(context.Context) (bool, error) { return true, nil },
		Host:          HostID{"n1", "n1"},
		Engine:        docker.Engine{VolumeDirs: []string{t.TempDir()}},
		Out:           &w.output, ErrOut: &w.output,
		Progress: func(string) Progress { return noProgress{} },
	}
	return w
}

// project returns the Project for one command, with the present Config.
func (w *fixture) project() *Project { return New(w.Config) }

type noProgress struct{}

func (noProgress) Set(string) {}
func (noProgress) Done()      {}

func (w *fixture) importFiles(_ context.Context, claim *corev1.PersistentVolumeClaim, _, path string, _ *os.File) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, name := range w.pathsLocked("pods/") {
		for _, v := range w.pod(name).Spec.Volumes {
			if v.HostPath != nil && v.HostPath.Path == path {
				w.t.Errorf("%s is copied while %s writes to it", path, name)
			}
		}
	}
	if !w.admit("import " + claim.Name + " from " + strings.TrimPrefix(strings.TrimPrefix(path, w.dir), w.Engine.VolumeDirs[0])) {
		return errors.New("killed")
	}
	w.storeTyped(claim, "PersistentVolumeClaim")
	return nil
}

type nodeImages struct {
	wherryv1.ImagesClient
	w *fixture
}

type imageStream struct {
	grpc.ClientStream
	id string
}

func (s imageStream) Recv() (*wherryv1.InspectImageResponse, error) {
	if s.id == "" {
		return nil, apierr.NotFound("images", "it")
	}
	image := &wherryv1.NodeImage{Id: s.id, Imported: s.id == "imported"}
	return &wherryv1.InspectImageResponse{Image: &wherryv1.ImageDetails{Image: image}}, nil
}

func (n nodeImages) InspectImage(
	_ context.Context, r *wherryv1.InspectImageRequest, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[wherryv1.InspectImageResponse], error) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	if r.GetPull() != wherryv1.ImagePull_IMAGE_PULL_UNSPECIFIED && n.w.admit("pull "+r.GetReference()) {
		if n.w.ids[r.GetReference()] != "imported" {
			n.w.ids[r.GetReference()] = "pulled"
		}
	}
	return imageStream{id: n.w.ids[r.GetReference()]}, nil
}

// write creates a file, and returns its directory.
func (w *fixture) write(path, text string) string {
	w.t.Helper()
	if !filepath.IsAbs(path) {
		path = filepath.Join(w.dir, path)
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
		w.t.Fatal(err)
	}
	return filepath.Dir(path)
}

func (w *fixture) load(text string) *project.Project {
	w.t.Helper()
	w.write("compose.yaml", strings.ReplaceAll(text, "\t", "  "))
	file, err := project.Load(w.t.Context(), project.Options{Name: w.Name, Files: []string{filepath.Join(w.dir, "compose.yaml")}})
	if err != nil {
		w.t.Fatal(err)
	}
	return file
}

// tryUp forgets the output and the log so far, and calls Up.
func (w *fixture) tryUp(text string, o UpOptions) error {
	w.t.Helper()
	file := w.load(text)
	o.Origin = Origin{Directory: file.WorkingDir, Files: file.ComposeFiles}
	w.output.Reset()
	w.takeLog()
	_, err := w.project().Up(w.t.Context(), file, o)
	return err
}

// up returns the log of an Up that must succeed.
func (w *fixture) up(text string, o UpOptions) []string {
	w.t.Helper()
	w.must(w.tryUp(text, o))
	return w.takeLog()
}

func (w *fixture) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatalf("%v\n%s", err, &w.output)
	}
}

// refused checks that a command has failed with all the texts, and has changed nothing.
func (w *fixture) refused(err error, texts ...string) {
	w.t.Helper()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			w.t.Errorf("got the error %v, want one with %q", err, text)
		}
	}
	if log := w.takeLog(); len(log) > 0 {
		w.t.Errorf("the refused command has written: %q", log)
	}
}

func (w *fixture) printed(texts ...string) {
	w.t.Helper()
	for _, text := range texts {
		if !strings.Contains(w.output.String(), text) {
			w.t.Errorf("the output lacks %q:\n%s", text, &w.output)
		}
	}
}

// has checks the names of a resource's objects in the project's namespace.
func (w *fixture) has(resource string, want ...string) {
	w.t.Helper()
	var got []string
	prefix := resource + "/" + w.Namespace + "/"
	for _, path := range w.paths(prefix) {
		got = append(got, strings.TrimPrefix(path, prefix))
	}
	if diff := cmp.Diff(want, got); diff != "" {
		w.t.Errorf("%s (-want +got):\n%s", resource, diff)
	}
}

// inSequence checks that a log has entries with the prefixes, in this order.
func (w *fixture) inSequence(log []string, prefixes ...string) {
	w.t.Helper()
	last := -1
	for _, prefix := range prefixes {
		i := slices.IndexFunc(log, func(entry string) bool { return strings.HasPrefix(entry, prefix) })
		if i <= last {
			w.t.Errorf("want %q in this order in %q", prefixes, log)
			return
		}
		last = i
	}
}

const claimsResource = "persistentvolumeclaims"

// shop has a database, a migration that waits for it, and a server that waits for the migration.
const shop = `
services:
	db: {image: app, restart: always, volumes: [data:/data], healthcheck: {test: [CMD, check]}, environment: {V: one}}
	migrate: {image: app, depends_on: {db: {condition: service_healthy}}}
	web: {image: app, depends_on: {migrate: {condition: service_completed_successfully}}, environment: {W: one}}
volumes: {data: {}}
`

// database returns a file with one service and one mount.
func database(mount string) string {
	return fmt.Sprintf("services: {db: {image: app, restart: always, volumes: ['%s']}}\nvolumes: {data: {}, other: {}}", mount)
}
