package deploy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// coverage says why a writable path of the node is backed up, or why it is not.
type coverage string

const (
	// The user's choices, which hold until the next flag.
	addedByFlag   coverage = "added"
	droppedByFlag coverage = "dropped"

	// The findings of the last Up on the node. Another machine cannot examine the path, and goes by the record.
	belowProject coverage = "project"
	elsewhere    coverage = "elsewhere"
	singleFile   coverage = "file"
	behindLink   coverage = "link"
	ofSystem     coverage = "system"
)

func (c coverage) included() bool { return c == belowProject || c == addedByFlag }

// obstacle says why a path cannot be backed up in place, or is empty.
func (c coverage) obstacle() string {
	switch c {
	case singleFile:
		return "it is no directory"
	case behindLink:
		return "its path has a symbolic link"
	case ofSystem:
		return "it may have files of the system or of a user account"
	default:
		return ""
	}
}

// backupPlan is the part of a plan that decides which paths of the node are backed up in place.
type backupPlan struct {
	*request
	found    *findings
	site     *sitePlan
	services *servicePlan

	// paths has the coverage of each path. It keeps the recorded paths that no enabled service mounts.
	paths    map[string]coverage
	refusals Refusals
	// wasRemoved has the former nodes of backed-up directories that have left the cluster.
	wasRemoved map[string]bool
}

// decide sets paths. It needs services that have been translated.
func (b *backupPlan) decide() {
	clear(b.paths)
	maps.Copy(b.paths, b.record.Backups)
	for _, m := range filter.Slice(b.services.full.Mounts, writesToNode) {
		if c := b.paths[m.HostPath]; c != addedByFlag && c != droppedByFlag && !b.isRunVolume(m.Service, m.Target) {
			b.paths[m.HostPath] = b.examine(m.HostPath)
		}
	}
	for _, name := range b.options.Backup {
		b.choose("--backup", name, addedByFlag)
	}
	for _, name := range slices.Sorted(slices.Values(b.options.NoBackup)) { // parents come first
		b.choose("--no-backup", name, droppedByFlag)
	}
}

func writesToNode(m translate.Mount) bool {
	return mount{HostPath: m.HostPath, ReadOnly: m.ReadOnly}.writesDataToNode()
}

// examine returns the coverage of a path without a flag. The node creates a missing path as a directory.
func (b *backupPlan) examine(path string) coverage {
	if podspec.CheckDirectory(path) != nil {
		return ofSystem
	}
	if !b.site.local {
		return cmp.Or(b.paths[path], elsewhere)
	}
	home := b.file.WorkingDir
	switch info, err := os.Stat(path); {
	case err == nil && !info.IsDir():
		return singleFile
	case project.HasLink(path, ""):
		return behindLink
	case path != home && project.Within(path, home):
		return belowProject
	default:
		return elsewhere
	}
}

// choose applies a flag, which names a mount by its source on this machine or by its path on the node.
func (b *backupPlan) choose(flag, name string, choice coverage) {
	writers := filter.Slice(b.services.full.Mounts, writesToNode)
	i := slices.IndexFunc(writers, func(m translate.Mount) bool { return m.Source == name || m.HostPath == name })
	if i < 0 {
		b.refusals.add("%s %s: no service writes to this path on the node; name the source of a writable bind mount", flag, name)
		return
	}
	path := writers[i].HostPath
	obstacle := b.examine(path).obstacle()
	isUnselected := func(m translate.Mount) bool {
		return m.HostPath == path && !slices.Contains(b.services.selected(), m.Service)
	}
	b.paths[path] = choice
	switch {
	case slices.ContainsFunc(writers, isUnselected):
		b.refusals.add("%s %s: other services write to it: name no services", flag, name)
	case choice == addedByFlag && slices.Contains(b.options.NoBackup, name):
		b.refusals.add("--backup and --no-backup both name %s: remove one", name)
	case choice == addedByFlag && obstacle != "":
		b.refusals.add("--backup %s: %s; mount a directory of its own by its real path, or use --copy", name, obstacle)
	case choice == droppedByFlag && withinAny(path, b.included()):
		b.refusals.add("--no-backup %s: it is a part of a directory that is backed up: name that too, or move it out", name)
	}
}

func withinAny(path string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return beneath.Within(path, dir) })
}

// included returns the directories that the services are to name for backups.
func (b *backupPlan) included() []string {
	var dirs []string
	for _, m := range filter.Slice(b.services.full.Mounts, writesToNode) {
		if b.paths[m.HostPath].included() {
			dirs = append(dirs, m.HostPath)
		}
	}
	return dirs
}

// findRemovedNodes sets wasRemoved.
func (b *backupPlan) findRemovedNodes(ctx context.Context) error {
	b.wasRemoved = map[string]bool{}
	for _, m := range b.record.Mounts {
		if m.Node == "" || m.Node == b.site.node.Name || !b.record.Backups[m.HostPath].included() {
			continue
		}
		node, err := optional(b.Kube.CoreV1().Nodes().Get(ctx, m.Node, metav1.GetOptions{}))
		if err != nil {
			return err
		}
		b.wasRemoved[m.Node] = node == nil
	}
	return nil
}

// checkLost refuses to start a service on an empty directory while a backup has its files.
func (b *backupPlan) checkLost(ctx context.Context) error {
	missing := filter.Slice(b.services.result.Mounts, func(m translate.Mount) bool {
		choice, _ := b.options.decide(m.Service)
		return b.site.local && b.paths[m.HostPath].included() && choice != startEmpty && isMissing(m.HostPath)
	})
	if len(missing) == 0 {
		return nil
	}
	saved, err := b.SavedData(ctx, b.Namespace)
	if err != nil {
		return fmt.Errorf("look for backups of %s: %w; --empty starts without them", missing[0].HostPath, err)
	}
	for _, name := range saved {
		dir, _ := hostdirs.Parse(name)
		for _, m := range filter.Slice(missing, func(m translate.Mount) bool { return m.HostPath == dir.Path }) {
			b.found.refuse("%s is missing, but a backup has its files: mount its disk, bring them back with `%s`, or pass --empty=%s",
				m.HostPath, translate.ShellLine("wherry", "-n", b.Namespace, "restore", m.HostPath), m.Service)
		}
	}
	return nil
}

// createEmpty creates the missing directories of the services that are to start empty. The node would wait for their restore.
func (b *backupPlan) createEmpty() {
	for _, m := range b.services.result.Mounts {
		if choice, _ := b.options.decide(m.Service); !b.site.local || choice != startEmpty || !b.paths[m.HostPath].included() {
			continue
		}
		if err := os.MkdirAll(m.HostPath, 0o755); err != nil {
			b.out.warn("if service %s waits for its directory, create that as root: %v", m.Service, err)
		}
	}
}

// report prints what the backups have and lack. It goes by the templates, because Up may have left some services as they were.
func (b *backupPlan) report(ctx context.Context, workloads []*workload) {
	var named, written []string
	for _, w := range workloads {
		named = append(named, podspec.DirectoriesOf(w.template.Annotations, &w.template.Spec)...)
		written = append(written, hostdirs.Written(&w.template.Spec)...)
	}
	state := sync.OnceValue(func() string { return b.status(ctx) })
	for _, path := range slices.Compact(slices.Sorted(slices.Values(written))) {
		switch c := b.paths[path]; {
		case slices.Contains(named, path):
			b.out.printf(" Directory %s%s  %s", path, b.size(path), state())
		case c != behindLink && withinAny(path, named):
		case c == droppedByFlag:
			b.out.printf(" Mount %s  Not backed up, by --no-backup", oneLine(path))
		default:
			b.out.warn("%s", oneLine(b.omission(path)))
		}
	}
	var read []string
	for _, m := range b.services.result.Mounts {
		if m.HostPath != "" && project.Within(m.Source, b.file.WorkingDir) && !withinAny(m.HostPath, written) {
			read = append(read, m.HostPath)
		}
	}
	for _, path := range unique(read) {
		b.out.printf(" Mount %s  Read-only, so in no backup: keep a copy, or pass it to --copy", oneLine(path))
	}
}

// status says whether the cluster backs up the directories that the project names.
func (b *backupPlan) status(ctx context.Context) string {
	switch configured, err := b.HasBackups(ctx); {
	case err != nil:
		return "Backups unknown: " + oneLine(err.Error())
	case !configured:
		return "Not backed up until you run `wherry backup configure`"
	case b.namespace != nil && b.namespace.Annotations[claims.BackupSchedule] == claims.Never:
		return "Not backed up, by the namespace's annotation " + claims.BackupSchedule
	case b.options.DryRun:
		return "Would be included in backups"
	default:
		return "Included in backups"
	}
}

// size returns the size of a directory in parentheses, if this user can tell.
func (b *backupPlan) size(path string) string {
	if !b.site.local {
		return ""
	}
	switch bytes, complete := estimate(path, maxWalk); {
	case complete && bytes == 0:
		return " (empty)"
	case complete:
		return fmt.Sprintf(" (%s)", claims.FormatSize(bytes))
	case bytes > 0:
		return fmt.Sprintf(" (%s or more)", claims.FormatSize(bytes))
	default:
		return ""
	}
}

// omission describes a path that is left out, with the remedy.
func (b *backupPlan) omission(path string) string {
	text := path + " is not backed up"
	word := translate.ShellLine(path)
	switch c := b.paths[path]; {
	case c == behindLink && b.site.local:
		return fmt.Sprintf("%s, because %s: mount it as %s, and pass that to --backup", text, c.obstacle(), project.FollowLinks(path))
	case c.obstacle() != "":
		return fmt.Sprintf("%s, because %s: on the node, `--copy %s` turns a bind mount into a claim", text, c.obstacle(), word)
	default:
		return fmt.Sprintf("%s: repeat `up` with `--backup %s`, or with `--no-backup %[2]s` if that is intended", text, word)
	}
}
