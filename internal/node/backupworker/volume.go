package backupworker

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/backup/sandbox"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/volumes/inplace"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// volume is a volume or a directory during a job.
type volume struct {
	job.Volume
	repository restic.Repository
	result     *job.Result
	// Either tree or dir is set while a backup has the data open.
	tree *local.Tree
	dir  *inplace.Tree
	// began is a time before the first pass, after which each write changes a ctime. incomplete means that this pass has missed files.
	began      time.Time
	incomplete bool
	// captured is a time after which the backup has no data.
	captured time.Time
}

func (v *volume) namespace() string {
	if v.Directory != nil {
		return v.Directory.Namespace
	}
	return v.Object.Spec.ClaimRef.Namespace
}

// isUsedBy reports whether a pod has the volume's claim, or can write to the directory.
func (v *volume) isUsedBy(p *corev1.Pod) bool {
	if v.Directory != nil {
		return p.Namespace == v.Directory.Namespace && hostdirs.Writes(&p.Spec, v.Directory.Path)
	}
	return claims.Uses(p, v.Object)
}

// path returns the open data for this process, and files returns them for restic.
func (v *volume) path() string {
	if v.dir != nil {
		return v.dir.Path()
	}
	return v.tree.Path()
}

func (v *volume) files() sandbox.Volume {
	if v.dir != nil {
		return sandbox.Volume{Directory: v.dir.Dir}
	}
	return sandbox.Volume{Device: v.tree.Device()}
}

func (v *volume) close() {
	if v.tree != nil {
		v.tree.Close()
	}
	if v.dir != nil {
		v.dir.Close()
	}
}

// healthy returns the volumes that are open and have not failed.
func healthy(list []*volume) []*volume {
	return filter.Slice(list, func(v *volume) bool { return v.result.Error == "" && (v.tree != nil || v.dir != nil) })
}

func directories(list []*volume) []*volume {
	return filter.Slice(list, func(v *volume) bool { return v.Directory != nil })
}

// claimed returns the volumes of claims.
func claimed(list []*volume) []*volume {
	return filter.Slice(list, func(v *volume) bool { return v.Directory == nil })
}

func trees(list []*volume) []*local.Tree {
	var mounted []*local.Tree
	for _, v := range claimed(list) {
		mounted = append(mounted, v.tree)
	}
	return mounted
}

// failAll records an error in the results of volumes, unless err is nil.
func failAll(list []*volume, err error) {
	for _, v := range list {
		v.result.Fail(err)
	}
}
