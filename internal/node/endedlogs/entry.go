package endedlogs

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// blockSize is the unit in which files and directories are counted, so that the size also limits the inodes.
const blockSize = 4096

// entry is the directory of one pod in the store. Its name has all fields.
type entry struct {
	stored    time.Duration // by Store.clock
	size      int64
	namespace string // the UID
	workload  string // a hash
	uid       string
}

func (e entry) name() string {
	return fmt.Sprintf("%d_%d_%s_%s_%s", int64(e.stored), e.size, e.namespace, e.workload, e.uid)
}

func parseEntry(name string) (entry, bool) {
	fields := strings.Split(name, "_")
	if len(fields) != 5 {
		return entry{}, false
	}
	stored, storedErr := strconv.ParseUint(fields[0], 10, 62)
	size, sizeErr := strconv.ParseUint(fields[1], 10, 50)
	e := entry{stored: time.Duration(stored), size: int64(size), namespace: fields[2], workload: fields[3], uid: fields[4]}
	return e, storedErr == nil && sizeErr == nil && e.name() == name
}

func (e entry) compare(other entry) int { return cmp.Compare(e.stored, other.stored) }

func (e entry) bytes() int64 { return e.size }

func totalSize(entries []entry) (size int64) {
	for _, e := range entries {
		size += e.size
	}
	return size
}

// victim returns the entry to give up next: the oldest of the workload with the most pods, in the heaviest
// namespace. So a busy namespace or CronJob displaces its own logs first. A namespace's newest entry has no
// weight, or a large log would displace itself. entries has the oldest first, and must not be empty.
func victim(entries []entry, weight func(entry) int64) entry {
	weights := map[string]int64{}
	pods := map[[2]string]int{}
	for _, e := range slices.Backward(entries) {
		if _, hasNewer := weights[e.namespace]; hasNewer {
			weights[e.namespace] += weight(e)
		} else {
			weights[e.namespace] = 0
		}
		pods[[2]string{e.namespace, e.workload}]++
	}
	return slices.MaxFunc(entries, func(a, b entry) int { // returns the first of equal entries
		return cmp.Or(
			cmp.Compare(weights[a.namespace], weights[b.namespace]),
			cmp.Compare(pods[[2]string{a.namespace, a.workload}], pods[[2]string{b.namespace, b.workload}]))
	})
}

// trim removes rotated files from a pod's log directory, the oldest of each log first, until the directory takes
// at most limit bytes. It returns the size that is left.
func trim(dir string, limit int64) (size int64, err error) {
	sizes := map[string]int64{}
	var logs []string
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		sizes[path] = max((info.Size()+blockSize-1)/blockSize, 1) * blockSize
		size += sizes[path]
		if d.Type().IsRegular() && filepath.Ext(path) == ".log" {
			logs = append(logs, path)
		}
		return nil
	})
	if err != nil || size <= limit {
		return size, err
	}
	for _, log := range logs {
		rotated, err := shim.RotatedLogs(log)
		if err != nil {
			return 0, err
		}
		// The newest rotated file stays, since the current file may have only a few lines.
		for ; len(rotated) > 1 && size > limit; rotated = rotated[1:] {
			if err := os.Remove(rotated[0]); err != nil {
				return 0, err
			}
			size -= sizes[rotated[0]]
		}
	}
	return size, nil
}
