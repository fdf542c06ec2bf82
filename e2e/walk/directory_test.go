package walk

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/e2e/walk/rows"
	"github.com/wherry-project/wherry/internal/testbed"
)

// The application with a backed-up directory, as in testdata/apps/album.yaml.
const (
	album         = "album"
	hostDirectory = "/var/srv/album"
	directoryNode = bystanderNode
	// workspaces matches the directories in which restores keep the incoming and the former files.
	workspaces = "/var/srv/.wherry-*"
	// formerFiles is the name of each replaced directory, because a plan does not tell them apart.
	formerFiles = "former files"
)

func hasDirectory(_ *cluster, a *app) bool { return a.writers[0].hasDirectory }

func restoreDirectory(u *call) {
	point := u.choose("to", lastBackup, beforeRestore, "named")
	backups := u.cluster.catalog.backups(album, hostDirectory)
	isNamed := point == "named" && len(backups) > 0
	if isNamed {
		point = backupID(u.chooseAmong("backup", backups))
	}
	r := u.restore(u.choose("as", hostDirectory, directoryNode+":"+hostDirectory), "--to", point)
	for _, planned := range readPlan(r).copies {
		isOtherBackup := isNamed && planned.name != point
		if planned.claim != hostDirectory || isOtherBackup {
			u.fail(checkData, "the plan has other data than the command has named: %v", r)
		}
	}
}

// restoreDirectoryAside restores a backup to a new path, and compares an archive of that path with the backup.
func restoreDirectoryAside(u *call) {
	aside := u.app.newName(hostDirectory + "-aside")
	r := u.restore(hostDirectory, "--to", lastBackup, "--as", aside)
	planned := readPlan(r).copies
	if slices.ContainsFunc(planned, func(c plannedCopy) bool { return c.claim != aside }) || strings.Contains(r.stdout, "Stops the pods") {
		u.fail(checkData, "a restore with --as touches the application: %v", r)
	}
	file := path.Base(aside) + ".tar"
	if !r.ok() {
		return
	}
	if packed := u.on(directoryNode, "tar -C %s -cf %s %s && rm -r %[1]s", aside, file, rows.File); packed.ok() {
		u.change(func(i *intent) {
			i.asides = append(i.asides, exportedCopy{claim: hostDirectory, name: planned[0].name, file: file})
		})
	} else if u.faultless {
		u.fail(checkData, "a restore with --as has written no rows: %v", packed)
	}
}

// loseDirectory removes or empties the directory of the stopped application, and restores what is missing.
func loseDirectory(u *call) {
	u.stop()
	if !u.exclusive || !u.lastSucceeded { // a pod could be using the directory
		return
	}
	u.change(func(i *intent) { i.lostDirectory = true })
	line := "rm -rf /var/lost && mv " + hostDirectory + " /var/lost" // a killed rm would leave some files
	if u.choose("leaves", "nothing", "empty") == "empty" {
		line += " && mkdir " + hostDirectory
	}
	u.on(directoryNode, "%s", line)
	subject := ""
	if u.choose("of", "directory", "namespace") == "directory" {
		subject = hostDirectory
	}
	r := u.restore(subject)
	switch {
	case slices.ContainsFunc(readPlan(r).copies, func(c plannedCopy) bool { return c.claim == hostDirectory && c.reported }):
	case u.isIdeal():
		u.fail(checkRemedies, "a missing directory does not return: %v", r)
	default:
		u.permit(permit{name: noData}, hostDirectory)
		u.on(directoryNode, "mkdir -p %s", hostDirectory) // otherwise the pod waits
	}
}

// removeFormer frees the space of the replaced directories.
func removeFormer(u *call) {
	if u.exclusive { // otherwise a restore could be using them
		u.change(func(i *intent) { i.removedFormer = true })
		u.on(directoryNode, "for d in %s; do rm -rf /var/lost; test ! -e $d || mv $d /var/lost; done", workspaces)
	}
}

// glob returns the paths of a node that match a valid pattern. The node's file system is at root.
func glob(root, pattern string) []string {
	names, _ := filepath.Glob(root + pattern)
	for i := range names {
		names[i] = strings.TrimPrefix(names[i], root)
	}
	return names
}

// readFormer reads the replaced directories of a node. The place of each copy is its path.
func (c *catalog) readFormer(node, root string) (all []dataCopy, err error) {
	for _, dir := range glob(root, workspaces+"/former") {
		text, err := os.ReadFile(path.Join(root, dir, rows.File))
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // a pod may have been stopped before its first row
			return nil, err
		}
		found, err := c.remember(fmt.Sprint(node, dir, len(text)), func() (dataCopy, error) {
			held, err := rows.ParseFile(string(text))
			return dataCopy{name: formerFiles, place: dir, node: node, namespace: album, claim: hostDirectory, rows: held}, err
		})
		if err != nil {
			return nil, err
		}
		all = append(all, found)
	}
	return all, nil
}

// offeredDirectories returns the replaced directories, and an error unless `wherry history` lists each of them.
func (c *catalog) offeredDirectories(ctx context.Context) ([]dataCopy, error) {
	root, err := c.cluster.root(ctx, directoryNode)
	if err != nil {
		return nil, err
	}
	former, err := c.readFormer(directoryNode, root)
	if err != nil || len(former) == 0 {
		return nil, err
	}
	r := c.cluster.execute(ctx, commandLimit, testbed.Client, "wherry history -o json -n "+album)
	history := &wherryv1.ListRestorePointsResponse{}
	if err := protojson.Unmarshal([]byte(r.stdout), history); err != nil {
		return nil, fmt.Errorf("%v: %w", r, err)
	}
	listed := map[string]bool{}
	for _, point := range history.GetPoints() {
		for _, data := range point.GetCopies() {
			listed[data.GetSource()] = true
		}
	}
	for _, found := range former {
		if !listed[found.place] {
			return nil, fmt.Errorf("the history lacks %s", found.place)
		}
	}
	return former, nil
}

// unfinishedDirectoryWork returns the marks of paused pods, incoming files, and workspaces without a former directory.
func unfinishedDirectoryWork(root string) []string {
	unused := slices.DeleteFunc(glob(root, workspaces), func(dir string) bool { return len(glob(root, dir+"/former")) > 0 })
	return slices.Concat(glob(root, "/run/wherry/*/*/paused"), glob(root, workspaces+"/incoming"), unused)
}
