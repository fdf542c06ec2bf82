package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// claimed is the size of the volumes that only start, busyClaim the size of the volume under load.
	claimed, busyClaim = "64Mi", "1Gi"
	// volumePods is the number of pods of each kind, pairs the number of runs of fio in each place.
	volumePods, pairs = 20, 10
	// claimGoal is the allowed difference between a claim and an emptyDir, without the time that the file system takes.
	claimGoal = 50 * time.Millisecond
)

// volumes measures claims of the class local.
func (b *bench) volumes(ctx context.Context) error {
	d, err := b.bed(ctx, 1, 1)
	if err != nil {
		return err
	}
	if err := b.claimTimes(ctx, d); err != nil {
		return err
	}
	return b.volumeSpeed(ctx, d)
}

// claimTimes measures how long a pod with a new claim takes to start, in turn with a pod that has an emptyDir.
func (b *bench) claimTimes(ctx context.Context, d *bed) error {
	w, err := d.watchPods(ctx)
	if err != nil {
		return err
	}
	defer w.stop()
	var empty, local []podTime
	var bare samples
	for i := range volumePods + 2 { // the first pods include one-time work
		e, err := w.startPod(ctx, volumePod(fmt.Sprint("empty", i), corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}), nil)
		if err != nil {
			return err
		}
		l, err := w.startClaim(ctx, fmt.Sprint("claim", i), claimed)
		if err != nil {
			return err
		}
		f, err := d.bareVolume(ctx)
		if err != nil {
			return err
		}
		if i >= 2 {
			empty, local, bare = append(empty, e), append(local, l), append(bare, f)
		}
	}
	t := &table{
		title: "Claim created → pod running",
		about: fmt.Sprintf("One controld, one noded. %d pods with an emptyDir in turn with as many that have a claim of %s, "+
			"which is created before the pod. Each of them gets a new ext4 file system.", volumePods, claimed),
		head: []string{"", "p50", "p99", "bound to a node, p50", "goal"},
	}
	e, l := running(empty), running(local)
	allowed := e.at(50) + bare.at(50) + claimGoal
	t.add("pod with an emptyDir", e.p50(), e.p99(), boundTimes(empty).p50(), "")
	t.add("bare `mke2fs` and `mount` of such a file", bare.p50(), bare.p99(), "", "")
	t.add("claim and its pod", l.p50(), l.p99(), boundTimes(local).p50(),
		goal(l.at(50) <= allowed, "≤ both + "+millis(claimGoal)+" = "+millis(allowed)))
	b.out.show(t)
	return nil
}

// bareVolume returns how long the programs take to create and mount a file system on the node's disk.
func (d *bed) bareVolume(ctx context.Context) (time.Duration, error) {
	out, err := d.Exec(ctx, "n1", "bash", "-ec", `cd `+volumeDir+`; mkdir bare.dir; fallocate -l `+strings.TrimSuffix(claimed, "i")+` bare
		a=${EPOCHREALTIME/[.,]/}; mke2fs -q -t ext4 bare; mount -o loop bare bare.dir; b=${EPOCHREALTIME/[.,]/}
		umount bare.dir; rm -r bare bare.dir; echo $((b - a))`)
	if err != nil {
		return 0, err
	}
	us, err := strconv.Atoi(strings.TrimSpace(out))
	return time.Duration(us) * time.Microsecond, err
}

// volumeDir is where a node keeps its volumes.
const volumeDir = "/var/lib/wherry/noded/persistent"

// speed is one test with fio.
type speed struct {
	name, args string
	result     func(fioJob) float64
	format     func(float64) string
}

// fioJob is the relevant part of fio's JSON output. Rates are in bytes per second, latencies in ns.
type fioJob struct {
	Read, Write struct {
		Rate float64 `json:"bw_bytes"`
	}
	Sync struct {
		Latency struct {
			Percentile map[string]float64
		} `json:"lat_ns"`
	}
}

var speeds = []speed{
	{"write 256 MiB and sync", "--rw=write --bs=1M --size=256M --end_fsync=1", func(j fioJob) float64 {
		return j.Write.Rate
	}, perSecondBytes},
	{"read them", "--rw=read --bs=1M --size=256M", func(j fioJob) float64 { return j.Read.Rate }, perSecondBytes},
	{"fdatasync after 4 KiB, p50", "--rw=write --bs=4k --size=1M --fdatasync=1", func(j fioJob) float64 {
		return j.Sync.Latency.Percentile["50.000000"]
	},
		func(ns float64) string { return millis(time.Duration(ns)) }},
}

func perSecondBytes(r float64) string { return fmt.Sprintf("%.0f MB/s", r/1e6) }

// volumeSpeed measures a mounted volume in turn with the directory that has its image.
func (b *bench) volumeSpeed(ctx context.Context, d *bed) error {
	w, err := d.watchPods(ctx)
	if err != nil {
		return err
	}
	defer w.stop()
	if _, err := w.startClaim(ctx, "busy", busyClaim); err != nil {
		return err
	}
	claim, err := d.kube.CoreV1().PersistentVolumeClaims(podNamespace).Get(ctx, "busy", metav1.GetOptions{})
	if err != nil {
		return err
	}
	mounted, err := d.Exec(ctx, "n1", "sh", "-c",
		`grep '^/dev/loop' /proc/self/mounts | cut -d' ' -f2 | grep -F -m1 `+claim.Spec.VolumeName)
	if err != nil {
		return fmt.Errorf("find the mounted volume: %w", err)
	}
	places := [2]string{volumeDir, strings.TrimSpace(mounted)}
	t := &table{
		title: "Inside a volume of the class local",
		about: fmt.Sprintf("The volume is an ext4 file system in a file, mounted through a loop device; "+
			"the directory is the one with that file. Medians of %d pairs of runs of fio, in turn.", pairs),
		head: []string{"", "directory", "volume", "volume ÷ directory"},
	}
	results := map[string]*[3][]float64{} // by test: directory, volume, and their ratio
	for range pairs {
		for _, s := range speeds {
			r := results[s.name]
			if r == nil {
				r = &[3][]float64{}
				results[s.name] = r
			}
			var pair [2]float64
			for i, dir := range places {
				if pair[i], err = d.fio(ctx, dir, s); err != nil {
					return err
				}
				r[i] = append(r[i], pair[i])
			}
			r[2] = append(r[2], pair[1]/pair[0])
		}
	}
	for _, s := range speeds {
		r := results[s.name]
		t.add(s.name, s.format(median(r[0])), s.format(median(r[1])), fmt.Sprintf("%.2f", median(r[2])))
	}
	b.out.show(t)
	return nil
}

func median(s []float64) float64 {
	s = slices.Sorted(slices.Values(s))
	return (s[(len(s)-1)/2] + s[len(s)/2]) / 2
}

// fio runs one test in a directory of the node.
func (d *bed) fio(ctx context.Context, dir string, s speed) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	out, err := d.Exec(ctx, "n1",
		append([]string{"fio", "--name=bench", "--directory=" + dir, "--filename=fio", "--ioengine=psync", "--output-format=json"},
			strings.Fields(s.args)...)...)
	if err != nil {
		return 0, err
	}
	var r struct{ Jobs []fioJob }
	if err := json.Unmarshal([]byte(out), &r); err != nil {
		return 0, fmt.Errorf("read fio's output: %w", err)
	}
	if len(r.Jobs) != 1 || s.result(r.Jobs[0]) <= 0 {
		return 0, fmt.Errorf("fio says nothing about %q: %s", s.name, out)
	}
	return s.result(r.Jobs[0]), nil
}

// startClaim creates a claim of the default class and a pod with it, and waits until the pod is running.
func (w *podWatch) startClaim(ctx context.Context, name, size string) (podTime, error) {
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
	return w.startPod(ctx, volumePod(name, source), &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			Resources:   corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(size)}},
		},
	})
}

func volumePod(name string, source corev1.VolumeSource) *corev1.Pod {
	p := sleepingPod(name, "")
	p.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: source}}
	p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	return p
}

func boundTimes(all []podTime) (s samples) {
	for _, p := range all {
		s = append(s, p.bound)
	}
	return s
}
