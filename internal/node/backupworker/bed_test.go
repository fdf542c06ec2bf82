package backupworker

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/volumes/inplace"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// bed is a worker with real volumes and restic. It stands in for the rest of the node.
type bed struct {
	*testing.T
	*Worker
	job   job.Job
	disk  string   // the directory of the driver
	files []string // the mount points of the job's volumes
	// readVolume replaces ReadVolume, if it is set.
	readVolume func(ctx context.Context, name string) (context.Context, func(), error)
}

func no(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (b *bed) ReadVolume(ctx context.Context, v *corev1.PersistentVolume) (context.Context, func(), error) {
	if b.readVolume != nil {
		return b.readVolume(ctx, v.Name)
	}
	return ctx, func() {}, nil
}

func (b *bed) MountVolume(ctx context.Context, v *corev1.PersistentVolume) (*local.Tree, error) {
	return b.Local.Mounter.Mount(ctx, v.Name, nil)
}

func (b *bed) FillVolume(
	ctx context.Context, v *corev1.PersistentVolume, origin string, write func(*local.Tree) error,
) error {
	return b.Local.Images.Fill(ctx, v.Name, v.Spec.Capacity.Storage().Value(), origin, v, write)
}

// volumeOf returns a volume of 16 MiB for a claim in the namespace shop.
func volumeOf(name string) job.Volume {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name}}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("16Mi")}
	return job.Volume{
		Object:     claims.LocalVolume(name, claim, &storagev1.StorageClass{}, "n1"),
		Repository: name + "___",
		Password:   name,
	}
}

// emptyRepositories saves the seconds that restic takes to create a repository. No test runs in parallel.
var emptyRepositories = map[string]fstest.MapFS{}

// emptyRepository returns the files of a new repository for a volume.
func emptyRepository(t *testing.T, v job.Volume) fs.FS {
	if files, ok := emptyRepositories[v.Repository]; ok {
		return files
	}
	dir := t.TempDir()
	r := restic.Repository{Location: restic.Location{Address: dir}, Name: v.Repository, Password: v.Password}
	_, err := r.Create(t.Context())
	no(t, err)
	files := fstest.MapFS{}
	for name, text := range contents(t, dir+"/"+v.Repository) {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	emptyRepositories[v.Repository] = files
	return files
}

func leaveEmpty(*local.Tree) error { return nil }

// newBed returns a bed whose job has an empty volume with a repository for each name.
func newBed(t *testing.T, names ...string) *bed {
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	b := &bed{T: t, job: job.Job{Location: restic.Location{Address: t.TempDir()}, MaxPause: 10 * time.Minute}}
	// The volumes are on an ext4 of their own, which cannot clone files.
	outer, err := local.Open(local.Options{Dir: dir})
	no(t, err)
	no(t, outer.Images.Fill(t.Context(), "disk", 128<<20, "", nil, leaveEmpty))
	disk, err := outer.Mounter.Mount(t.Context(), "disk", nil)
	no(t, err)
	t.Cleanup(func() { disk.Close() })
	b.disk = disk.Path() + "/."
	driver, err := local.Open(local.Options{Dir: b.disk, RunDir: t.TempDir(), TrashSize: 1})
	no(t, err)
	b.Worker = &Worker{
		Directories: &inplace.Directories{RecordDir: t.TempDir()},
		Local:       driver,
		Volumes:     b,
		Pods:        func() []*corev1.Pod { return nil },
		CacheDir:    dir + "/cache",
		HooksDir:    dir + "/hooks",
		Log:         slog.New(slog.DiscardHandler),
	}
	for _, name := range names {
		v := volumeOf(name)
		no(t, os.CopyFS(b.job.Location.Address+"/"+v.Repository, emptyRepository(t, v)))
		no(t, b.FillVolume(t.Context(), v.Object, "", leaveEmpty))
		b.job.Volumes = append(b.job.Volumes, v)
	}
	b.mountAll()
	return b
}

func (b *bed) mountAll() {
	b.files = nil
	for _, v := range b.job.Volumes {
		if v.Object == nil {
			continue
		}
		tree, err := b.MountVolume(b.Context(), v.Object)
		no(b.T, err)
		b.Cleanup(func() { tree.Close() })
		b.files = append(b.files, tree.Path())
	}
}

func (b *bed) try(kind job.Kind) []job.Result {
	b.job.Kind = kind
	return b.RunJob(b.Context(), b.job, nil)
}

// run runs a job that must succeed, and returns the result for the first volume. Later jobs use the
// snapshots of a backup.
func (b *bed) run(kind job.Kind) job.Result {
	b.Helper()
	results := b.try(kind)
	for i, r := range results {
		if r.Error != "" {
			b.Fatalf("%s: %s", kind, r.Error)
		}
		if r.Snapshot.ID != "" {
			b.job.Volumes[i].Snapshot = r.Snapshot.ID
		}
	}
	b.mountAll()
	return results[0]
}

// count appends a byte to a file in each volume in turn, until stop is called. Each first pass waits for a
// whole round.
func (b *bed) count() (stop func()) {
	ctx, cancel := context.WithCancel(b.Context())
	dirs := b.files
	rounds := make(chan struct{})
	var writing sync.WaitGroup
	writing.Go(func() {
		for wake.Sleep(ctx, time.Millisecond) {
			for _, dir := range dirs {
				if err := appendByte(dir + "/count"); err != nil {
					b.Error(err)
				}
			}
			wake.Signal(rounds).Send()
		}
	})
	b.Background = func(int) error {
		<-rounds
		<-rounds
		return nil
	}
	return func() {
		cancel()
		writing.Wait() // hangs if a volume is still frozen
		b.Background = nil
	}
}

func appendByte(file string) error {
	f, err := os.OpenFile(file, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString("x")
	return errors.Join(err, f.Close())
}

func (b *bed) write(volume int, file, text string) {
	b.Helper()
	no(b.T, os.WriteFile(b.files[volume]+"/"+file, []byte(text), 0o600))
}

func (b *bed) read(volume int, file string) string {
	b.Helper()
	text, err := os.ReadFile(b.files[volume] + "/" + file)
	no(b.T, err)
	return string(text)
}
