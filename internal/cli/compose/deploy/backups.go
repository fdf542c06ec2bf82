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
		return "it may have files of the system or of a login"
	default:
		return ""
	}
}

// backupPlan is the part of a plan that decides which paths of the node are backed up in place.
type backupPlan struct {
	plan *plan
	// paths has the coverage of each path. It keeps the recorded paths that no enabled service mounts.
	paths    map[string]coverage
	refusals Refusals
	// wasRemoved has the former nodes of backed-up directories that have left the cluster.
	wasRemoved map[string]bool
}

// planBackups needs a plan that has been translated.
func planBackups(p *plan) *backupPlan {
	b := &backupPlan{plan: p, paths: map[string]coverage{}}
	maps.Copy(b.paths, p.record.Backups)
	for _, m := range filter.Slice(p.full.Mounts, writesToNode) {
		if c := b.paths[m.HostPath]; c != addedByFlag && c != droppedByFlag {
			b.paths[m.HostPath] = b.examine(m.HostPath)
		}
	}
	for _, name := range p.options.Backup {
		b.choose("--backup", name, addedByFlag)
	}
	for _, name := range slices.Sorted(slices.Values(p.options.NoBackup)) { // parents come first
		b.choose("--no-backup", name, droppedByFlag)
	}
	return b
}

func writesToNode(m translate.Mount) bool {
	return mount{HostPath: m.HostPath, ReadOnly: m.ReadOnly}.writesDataToNode()
}

// examine returns the coverage of a path without a flag. The node creates a missing path as a directory.
func (b *backupPlan) examine(path string) coverage {
	if podspec.CheckDirectory(path) != nil {
		return ofSystem
	}
	if !b.plan.local {
		return cmp.Or(b.paths[path], elsewhere)
	}
	home := b.plan.file.WorkingDir
	switch info, err := os.Stat(path); {
	case err == nil && !info.IsDir():
		return singleFile
	case hasLink(path, ""):
		return behindLink
	case path != home && project.Within(path, home):
		return belowProject
	default:
		return elsewhere
	}
}

// choose applies a flag, which names a mount by its source on this machine or by its path on the node.
func (b *backupPlan) choose(flag, name string, choice coverage) {
	writers := filter.Slice(b.plan.full.Mounts, writesToNode)
	i := slices.IndexFunc(writers, func(m translate.Mount) bool { return m.Source == name || m.HostPath == name })
	if i < 0 {
		b.refusals.add("%s %s: no service writes to this path on the node; name the source of a writable bind mount", flag, name)
		return
	}
	path := writers[i].HostPath
	obstacle := b.examine(path).obstacle()
	isUnselected := func(m translate.Mount) bool {
		return m.HostPath == path && !slices.Contains(b.plan.selected(), m.Service)
	}
	b.paths[path] = choice
	switch {
	case slices.ContainsFunc(writers, isUnselected):
		b.refusals.add("%s %s: other services write to it: name no services", flag, name)
	case choice == addedByFlag && slices.Contains(b.plan.options.NoBackup, name):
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
	for _, m := range filter.Slice(b.plan.full.Mounts, writesToNode) {
		if b.paths[m.HostPath].included() {
			dirs = append(dirs, m.HostPath)
		}
	}
	return dirs
}

// findRemovedNodes sets wasRemoved.
func (b *backupPlan) findRemovedNodes(ctx context.Context) error {
	p := b.plan
	b.wasRemoved = map[string]bool{}
	for _, m := range p.record.Mounts {
		if m.Node == "" || m.Node == p.node.Name || !p.record.Backups[m.HostPath].included() {
			continue
		}
		node, err := optional(p.Kube.CoreV1().Nodes().Get(ctx, m.Node, metav1.GetOptions{}))
		if err != nil {
			return err
		}
		b.wasRemoved[m.Node] = node == nil
	}
	return nil
}

// checkLost refuses to start a service on an empty directory while a backup has its files.
func (b *backupPlan) checkLost(ctx context.Context) error {
	p := b.plan
	missing := filter.Slice(p.result.Mounts, func(m translate.Mount) bool {
		choice, _ := p.options.decide(m.Service)
		return p.local && b.paths[m.HostPath].included() && choice != startEmpty && isMissing(m.HostPath)
	})
	if len(missing) == 0 {
		return nil
	}
	saved, err := p.SavedData(ctx, p.Namespace)
	if err != nil {
		return fmt.Errorf("look for backups of %s: %w; --empty starts without them", missing[0].HostPath, err)
	}
	for _, name := range saved {
		dir, _ := hostdirs.Parse(name)
		for _, m := range filter.Slice(missing, func(m translate.Mount) bool { return m.HostPath == dir.Path }) {
			p.refusals.add("%s is missing, but a backup has its files: mount its disk, bring them back with `%s`, or pass --empty=%s",
				m.HostPath, translate.ShellLine("wherry", "-n", p.Namespace, "restore", m.HostPath), m.Service)
		}
	}
	return nil
}

// createEmpty creates the missing directories of the services that are to start empty. The node would wait for their restore.
func (b *backupPlan) createEmpty() {
	p := b.plan
	for _, m := range p.result.Mounts {
		if choice, _ := p.options.decide(m.Service); !p.local || choice != startEmpty || !b.paths[m.HostPath].included() {
			continue
		}
		if err := os.MkdirAll(m.HostPath, 0o755); err != nil {
			p.out.warn("if service %s waits for its directory, create that as root: %v", m.Service, err)
		}
	}
}

// report prints what the backups have and lack. It goes by the templates, because Up may have left some services as they were.
func (b *backupPlan) report(ctx context.Context) {
	p := b.plan
	var named, written []string
	for _, w := range slices.Concat(p.wanted, p.retained) {
		named = append(named, podspec.DirectoriesOf(w.template.Annotations, &w.template.Spec)...)
		written = append(written, hostdirs.Written(&w.template.Spec)...)
	}
	state := sync.OnceValue(func() string { return b.state(ctx) })
	for _, path := range slices.Compact(slices.Sorted(slices.Values(written))) {
		switch c := b.paths[path]; {
		case slices.Contains(named, path):
			p.out.printf(" Directory %s%s  %s", path, b.size(path), state())
		case c != behindLink && withinAny(path, named):
		case c == droppedByFlag:
			p.out.printf(" Mount %s  Not backed up, by --no-backup", oneLine(path))
		default:
			p.out.warn("%s", oneLine(b.omission(path)))
		}
	}
	var read []string
	for _, m := range p.result.Mounts {
		if m.HostPath != "" && project.Within(m.Source, p.file.WorkingDir) && !withinAny(m.HostPath, written) {
			read = append(read, m.HostPath)
		}
	}
	for _, path := range unique(read) {
		p.out.printf(" Mount %s  Read-only, so in no backup: keep a copy, or pass it to --copy", oneLine(path))
	}
}

// state says whether the cluster backs up the directories that the project names.
func (b *backupPlan) state(ctx context.Context) string {
	p := b.plan
	switch configured, err := p.HasBackups(ctx); {
	case err != nil:
		return "Backups unknown: " + oneLine(err.Error())
	case !configured:
		return "Not backed up until you run `wherry backup configure`"
	case p.namespace != nil && p.namespace.Annotations[claims.BackupSchedule] == claims.Never:
		return "Not backed up, by the namespace's annotation " + claims.BackupSchedule
	case p.options.DryRun:
		return "Would be included in backups"
	default:
		return "Included in backups"
	}
}

// size returns the size of a directory in parentheses, if this user can tell.
func (b *backupPlan) size(path string) string {
	if !b.plan.local {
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
	case c == behindLink && b.plan.local:
		return fmt.Sprintf("%s, because %s: mount it as %s, and pass that to --backup", text, c.obstacle(), resolve(path))
	case c.obstacle() != "":
		return fmt.Sprintf("%s, because %s: on the node, `--copy %s` turns a bind mount into a claim", text, c.obstacle(), word)
	default:
		return fmt.Sprintf("%s: repeat `up` with `--backup %s`, or with `--no-backup %[2]s` if that is intended", text, word)
	}
}
