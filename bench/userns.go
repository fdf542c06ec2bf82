package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

const (
	largeImage = "bench.test/large:1"
	// largeImage has this many further layers, with this many files each.
	largeLayers, largeFiles = 20, 1000
)

// userNamespaces measures the start of pods with and without a user namespace.
func (b *bench) userNamespaces(ctx context.Context) (err error) {
	d, err := b.bed(ctx, 1, 1)
	if err != nil {
		return err
	}
	if err := d.loadLargeImage(ctx); err != nil {
		return err
	}
	w, err := d.watchPods(ctx)
	if err != nil {
		return err
	}
	defer w.stop()
	defer func() { err = errors.Join(err, w.clear(ctx)) }()
	const pairs = 25
	t := &table{
		title: "Pod created → Running, with a user namespace",
		about: fmt.Sprintf("%d pods of each kind, in turns. The large image has %d more layers with %d files each.",
			pairs, largeLayers, largeFiles),
		head: []string{"", "the node's users, p50", "`hostUsers: false`, p50", "ratio", "goal"},
	}
	for n, image := range []struct{ name, ref string }{{"small image", podImage}, {"large image", largeImage}} {
		times := map[bool]samples{}
		for i := range 2 * (pairs + 1) {
			pod, hostUsers := sleepingPod(fmt.Sprintf("users%d-%d", n, i), ""), i%2 == 0
			pod.Spec.HostUsers, pod.Spec.Containers[0].Image = &hostUsers, image.ref
			p, err := w.startPod(ctx, pod, nil)
			if err != nil {
				return err
			}
			if i >= 2 { // the first pods include one-time work
				times[hostUsers] = append(times[hostUsers], p.running)
			}
		}
		ratio := float64(times[false].at(50)) / float64(times[true].at(50))
		t.add(image.name, times[true].p50(), times[false].p50(), fmt.Sprintf("%.2f", ratio), goal(ratio <= 1.2, "≤ 1.2"))
	}
	b.out.show(t)
	return nil
}

func (d *bed) loadLargeImage(ctx context.Context) error {
	hello, err := testimage.Hello(ctx)
	if err != nil {
		return err
	}
	layers := make([]testimage.Layer, largeLayers)
	for i := range largeLayers * largeFiles {
		layers[i/largeFiles] = append(layers[i/largeFiles], testimage.File{Name: fmt.Sprint("file", i), Body: make([]byte, 4096)})
	}
	image, err := testimage.Build(testimage.Spec{Base: hello, Layers: layers, Entrypoint: []string{"/hello"}})
	if err != nil {
		return err
	}
	return d.importImage(ctx, largeImage, image)
}
