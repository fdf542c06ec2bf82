package harness

import (
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// NewNodeRunsFromPeer imports app:1 and adds a node. That node must run app:1, and the image pinned, which
// says "pulled", although no registry answers.
func (d *Cluster) NewNodeRunsFromPeer(pinned string) (node string) {
	d.Helper()
	d.Image(d.ArchiveSaying("app:1", "first"), "import", "-")
	m, err := d.Bed.Add(d.Context(), testbed.RoleNode)
	d.Check(err)
	d.RunsSaying("imported", m.Name, "app:1", "first")
	d.RunsSaying("pinned", m.Name, pinned, "pulled")
	return m.Name
}

// Image runs wherry image.
func (d *Cluster) Image(stdin string, args ...string) string {
	d.Helper()
	return d.On(testbed.Client, stdin, append([]string{"wherry", "image"}, args...)...)
}

// Saying describes busybox with a small further layer. Its command prints word.
func (d *Cluster) Saying(word string) testimage.Spec {
	d.Helper()
	spec, err := testimage.BusyboxSpec()
	d.Check(err)
	spec.Layers = append(slices.Clone(spec.Layers), testimage.Layer{{Name: "word", Body: []byte(word + "\n")}})
	spec.Entrypoint, spec.Cmd = nil, []string{"sh", "-c", "cat /word; exec sleep 3600"}
	return spec
}

// ArchiveSaying returns the contents of an archive with an image that prints a word.
func (d *Cluster) ArchiveSaying(name, word string) string {
	d.Helper()
	img, err := testimage.Build(d.Saying(word))
	d.Check(err)
	var archive strings.Builder
	d.Check(testimage.WriteDocker(&archive, map[string]*testimage.Image{name: img}))
	return archive.String()
}

// RunsSaying starts a pod on a node and waits until it has printed word.
func (d *Cluster) RunsSaying(pod, node, image, word string) {
	d.Helper()
	d.Wherry(PodYAML(pod, node, image), "apply", "-f", "-")
	d.Says(testbed.Client, word, "wherry", "logs", pod)
}
