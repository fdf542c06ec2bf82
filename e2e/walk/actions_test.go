package walk

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/e2e/walk/rows"
	"github.com/wherry-project/wherry/internal/testbed"
)

// action is something that a user does by the manual. Its commands may fail: the checks decide whether the result is right.
type action struct {
	name string
	run  func(*call)
	// onCluster means that the action concerns no single application, and alone that nothing else happens in its round.
	onCluster, alone bool
	// applies selects the applications or surroundings. If it is nil, the action applies to all.
	applies func(*cluster, *app) bool
	// needs is the action that runs instead while ready reports false.
	needs string
	ready func(*cluster, *app) bool
	// harmless means that status must have no problem after the action, unless something else has gone wrong.
	harmless bool
	// sweptOnly means that no walk draws the action, because its result is certain only without other actions.
	sweptOnly bool
}

// actions is the table to which a feature adds its commands.
var actions = []action{
	{name: "snapshot", run: snapshot, harmless: true},
	{name: "delete-snapshot", run: deleteSnapshot, needs: "snapshot", ready: hasSnapshot},
	{name: "revert", run: revert, needs: "snapshot", ready: hasSnapshot, harmless: true},
	{name: "backup", run: backUp, harmless: true},
	{name: "restore-claim", run: restoreClaim, needs: "backup", ready: hasBackups, harmless: true},
	{name: "restore-workload", run: restoreWorkload, needs: "backup", ready: hasBackups},
	{name: "restore-namespace", run: restoreNamespace, needs: "backup", ready: hasBackups},
	{name: "restore-version", run: restoreVersion, applies: hasPodWithTwoClaims, needs: "update-with-backup", ready: hasOldVersion},
	{name: "restore-as", run: restoreAside, needs: "backup", ready: hasBackups},
	{name: "populate", run: populate, needs: "snapshot", ready: hasSnapshot},
	{name: "undo-restore", run: undoRestore, needs: "backup", ready: hasBackups},
	{name: "cancel-restore", run: cancelRestore, needs: "backup", ready: hasBackups},
	{name: "restore-directory", run: restoreDirectory, applies: hasDirectory, needs: "backup", ready: hasBackups, harmless: true},
	{name: "restore-directory-as", run: restoreDirectoryAside, applies: hasDirectory, needs: "backup", ready: hasBackups, harmless: true},
	{name: "lose-directory", run: loseDirectory, applies: hasDirectory, needs: "backup", ready: hasBackups},
	{name: "remove-former", run: removeFormer, applies: hasDirectory, harmless: true},
	{name: "change-all", run: changeAll, applies: hasDirectory, sweptOnly: true},
	{name: "restore-all", run: restoreAll, applies: hasDirectory, needs: "change-all", ready: hasChanged, sweptOnly: true},
	{name: "export", run: export, harmless: true},
	{name: "import", run: importArchive, needs: "export", ready: hasExport, harmless: true},
	{name: "undelete", run: undelete, needs: "import", ready: hasTrash, harmless: true},
	{name: "adopt", run: adopt, needs: "import", ready: hasTrash, harmless: true},
	{name: "purge", run: purge, needs: "import", ready: hasTrash, harmless: true},
	{name: "move", run: move},
	{name: "grow", run: grow},
	{name: "delete-claim", run: deleteClaim},
	{name: "delete-workload", run: deleteWorkload},
	{name: "delete-namespace", run: deleteNamespace},
	{name: "update", run: func(u *call) { u.update(false) }},
	{name: "update-with-backup", run: updateWithBackup},
	{name: "bad-update", run: func(u *call) { u.update(true) }},
	{name: "undo-with-data", run: undoWithData, applies: rollsBack, needs: "update", ready: hasUpdateSnapshots},
	{name: "undo", run: undo, applies: rollsBack, needs: "update", ready: hasUpdateSnapshots},
	{name: "compose-undo", run: func(u *call) { u.undoComposeUpdate(false) }, applies: isProject},
	{name: "compose-undo-failed", run: func(u *call) { u.undoComposeUpdate(true) }, applies: isProject},
	{name: "compose-follow", run: followTag, applies: isProject},
	{name: "compose-run", run: composeRun, applies: isProject, harmless: true},
	{name: "compose-exec", run: composeExec, applies: isProject, harmless: true},
	{name: "compose-cp", run: composeCopy, applies: isProject, harmless: true},
	{name: "compose-https", run: composeHTTPS, applies: isProject},
	{name: "restart", run: restart},
	{name: "compose-down", run: composeDown, applies: isProject, harmless: true},

	{name: "backup-all", run: backUpAll, onCluster: true},
	{name: "drain", run: drain, onCluster: true},
	{name: "vpn", run: connectVPN, onCluster: true},
	{name: "guard-route", run: guardRoute, onCluster: true},
	{name: "switch-off", run: switchOff, onCluster: true, alone: true},
	{name: "remove-node", run: removeNode, onCluster: true, alone: true, needs: "backup-all", ready: allHaveBackups},
	{name: "restore-state", run: restoreState, onCluster: true, alone: true, needs: "backup-all", ready: allHaveBackups},
	{name: "takeover", run: takeOver, onCluster: true, alone: true, applies: func(c *cluster, _ *app) bool { return c.hasStandby }},
}

// actionNamed returns the action with a name, or nil.
func actionNamed(name string) *action {
	if i := slices.IndexFunc(actions, func(a action) bool { return a.name == name }); i >= 0 {
		return &actions[i]
	}
	return nil
}

// appliesTo reports whether the action suits an application, or the cluster if a is nil.
func (x *action) appliesTo(c *cluster, a *app) bool {
	return x.onCluster == (a == nil) && (x.applies == nil || x.applies(c, a))
}

// next returns the action itself, or the action that has to prepare it.
func (x *action) next(c *cluster, a *app) *action {
	if x.ready == nil || x.ready(c, a) {
		return x
	}
	return actionNamed(x.needs).next(c, a)
}

func rollsBack(_ *cluster, a *app) bool { return a.rollsBack }

func hasSnapshot(c *cluster, a *app) bool { return len(c.snapshotsOf(a).byHand) > 0 }

func hasUpdateSnapshots(c *cluster, a *app) bool { return c.snapshotsOf(a).ofUpdates > 0 }

func hasExport(_ *cluster, a *app) bool { return len(a.exports) > 0 }

func hasTrash(c *cluster, a *app) bool {
	copies, _ := c.catalog.recoverable(c.t.Context(), a.name) // the last check has read them
	return slices.ContainsFunc(copies, func(found dataCopy) bool { return slices.Contains(a.claims(), found.claim) })
}

func hasBackups(c *cluster, a *app) bool {
	return !slices.ContainsFunc(a.data(), func(claim string) bool { return len(c.catalog.backups(a.name, claim)) == 0 })
}

// snapshotList has the ready snapshots of an application.
type snapshotList struct {
	// byHand has the claim of each snapshot that the user has taken.
	byHand    map[string]string
	ofUpdates int
}

// snapshotsOf lists the snapshots of an application, and records their directories. The list is empty during an outage.
func (c *cluster) snapshotsOf(a *app) snapshotList {
	const api = "/apis/snapshot.storage.k8s.io/v1/"
	var contents struct {
		Items []struct {
			Spec struct {
				VolumeSnapshotRef struct{ Namespace, Name string }
			}
			Status struct{ SnapshotHandle string }
		}
	}
	list := snapshotList{byHand: map[string]string{}}
	if c.getJSON(c.t.Context(), api+"volumesnapshotcontents", &contents) != nil {
		return list
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, content := range contents.Items {
		ref := content.Spec.VolumeSnapshotRef
		if ref.Namespace != a.name || content.Status.SnapshotHandle == "" {
			continue
		}
		a.snapshots[ref.Name] = path.Base(content.Status.SnapshotHandle)
		if claim, _, byHand := strings.Cut(ref.Name, snapshotInfix); byHand {
			list.byHand[ref.Name] = claim
		} else {
			list.ofUpdates++
		}
	}
	return list
}

const snapshotInfix = "-by-hand"

// chooseSnapshot returns one of the user's snapshots and its claim, or empty strings.
func (u *call) chooseSnapshot() (name, claim string) {
	byHand := u.cluster.snapshotsOf(u.app).byHand
	if len(byHand) == 0 {
		return "", ""
	}
	name = u.chooseAmong("snapshot", slices.Sorted(maps.Keys(byHand)))
	return name, byHand[name]
}

// expectCopy records that a copy has the rows that were acknowledged before its command.
func (u *call) expectCopy(claim, name string, before rows.Rows) {
	u.change(func(i *intent) { i.copied = append(i.copied, copyRequest{claim: claim, name: name, rows: before}) })
}

func snapshot(u *call) {
	claim := u.chooseClaim()
	name := u.app.newName(claim + snapshotInfix)
	before := u.app.writerOf(claim).present(claim)
	if u.wherry("volume snapshot %s %s", claim, name).ok() {
		u.expectCopy(claim, name, before)
	}
}

func deleteSnapshot(u *call) {
	if name, _ := u.chooseSnapshot(); name != "" {
		u.wherry("delete volumesnapshot %s", name)
	}
}

var reportedBackup = regexp.MustCompile(`(?m)^(?:claim \S+/|directory \w+:)(\S+): backup (\w+)`)

func backUp(u *call) {
	claim := u.choose("claim", u.app.data()...) // reading a backup takes half a second
	before := u.app.writerOf(claim).present(claim)
	r := u.within(backupLimit, testbed.Client, "wherry backup now -n "+u.app.name)
	for _, reported := range reportedBackup.FindAllStringSubmatch(r.stdout, -1) {
		if reported[1] == claim {
			u.expectCopy(claim, reported[2], before)
		}
	}
}

func export(u *call) {
	claim := u.chooseClaim()
	file := u.app.newName(u.app.name+"-"+claim) + ".tar"
	before := u.app.writerOf(claim).present(claim)
	if u.wherry("volume export %s %s", claim, file).ok() {
		u.expectCopy(claim, file, before)
		u.app.mu.Lock()
		defer u.app.mu.Unlock()
		u.app.exports[claim] = file
	}
}

func importArchive(u *call) {
	u.app.mu.Lock()
	exports := maps.Clone(u.app.exports)
	u.app.mu.Unlock()
	if len(exports) > 0 {
		claim := u.choose("claim", slices.Sorted(maps.Keys(exports))...)
		u.wherry("volume import %s %s%s", claim, exports[claim], u.evictFlag())
	}
}

// chooseTrash returns a copy that a node offers and its claim, or empty strings.
func (u *call) chooseTrash() (name, claim string) {
	copies, _ := u.cluster.catalog.recoverable(u.cluster.t.Context(), u.app.name) // a fault may hide them
	claimOf := map[string]string{}
	var names []string
	for _, found := range slices.Backward(copies) {
		if slices.Contains(u.app.claims(), found.claim) {
			claimOf[found.name] = found.claim
			names = append(names, found.name)
		}
	}
	if len(names) == 0 {
		return "", ""
	}
	name = u.chooseAmong("copy", names)
	return name, claimOf[name]
}

func purge(u *call) {
	u.wherry("volume purge")
}

// move moves all claims of a pod, or of a Compose project.
func move(u *call) {
	claims := u.app.writerOf(u.chooseClaim()).claims
	others := slices.DeleteFunc(u.cluster.nodeNames(), func(node string) bool { return node == u.before.node(claims[0]) })
	node := u.choose("node", others...)
	if u.app.isCompose() {
		claims = u.app.claims()
		u.disturb()
		u.compose("down")
	}
	for _, claim := range claims {
		if !u.wherry("volume move %s %s%s", claim, node, u.evictFlag()).ok() {
			return
		}
	}
}

func grow(u *call) {
	claim := u.before.claim(u.chooseClaim())
	if claim == nil {
		return
	}
	size := fmt.Sprint(claim.Spec.Resources.Requests.Storage().Value()>>20+4, "Mi")
	// The user lowers the request at the end of the step. Other actions would copy it before that.
	if u.exclusive && u.choose("fits", "yes", "yes", "no") == "no" {
		size = "900Gi"
	}
	u.resize(claim.Name, size)
}

func (u *call) resize(claim, size string) {
	u.wherry(`patch pvc/%s -p '{"spec": {"resources": {"requests": {"storage": "%s"}}}}'`, claim, size)
}

// The ways back after a deletion. With byStatus, the user runs only what status prints, and applies missing objects.
const (
	byStatus    = "status"
	byApply     = "apply"
	byUndelete  = "undelete"
	byRestore   = "restore"
	byNamespace = "restore-namespace"
	byBackup    = "last-backup"
)

func deleteClaim(u *call) {
	claim := u.chooseClaim()
	u.disturb()
	u.permit(permit{name: noData}, claim)
	if u.choose("with", "pods", "workload") == "workload" {
		u.removeWorkload()
	}
	u.wherry("delete pvc %s --wait=false", claim)
	u.wherry("delete pods --all")
	u.comeBack(u.choose("then", byStatus, byApply, byUndelete, byRestore, byNamespace, byBackup), claim)
}

func deleteWorkload(u *call) {
	u.disturb()
	u.removeWorkload()
	u.comeBack(u.choose("then", byApply, byApply, byNamespace))
}

func deleteNamespace(u *call) {
	u.disturb()
	u.permit(permit{name: noData}, u.app.claims()...)
	u.shell("wherry delete namespace %s", u.app.name)
	u.comeBack(u.choose("then", byApply, byNamespace, byNamespace, byBackup))
}

func (u *call) removeWorkload() {
	if u.app.isCompose() {
		u.compose("down")
		return
	}
	u.wherry("delete %s --cascade=foreground", u.app.workload)
}

func (u *call) comeBack(way string, claims ...string) {
	switch way {
	case byApply:
		u.apply(" --empty")
	case byUndelete:
		u.restore("pvc/" + claims[0])
	case byRestore:
		u.restore("pvc/"+claims[0], "--to", lastBackup)
	case byNamespace:
		u.restore()
	case byBackup:
		u.restore("--to", lastBackup)
	}
}

// undo is Kubernetes' command. The old version must wait for its data while the snapshots of the update exist.
func undo(u *call) {
	if !u.exclusive || !hasUpdateSnapshots(u.cluster, u.app) {
		u.excuseVersion(u.app.claims()...)
	}
	u.wherry("rollout undo %s", u.app.workload)
}

func restart(u *call) {
	if u.app.isCompose() {
		restartProject(u)
		return
	}
	u.wherry("rollout restart %s", u.app.workload)
}

func composeDown(u *call) {
	u.disturb()
	if u.choose("volumes", "yes", "no") == "no" {
		u.compose("down")
		return
	}
	u.permit(permit{name: noData}, u.app.claims()...)
	u.compose("down -v")
}

// stop stops the pods. The recovery starts them again.
func (u *call) stop() {
	u.disturb()
	if u.app.isCompose() {
		u.compose("stop")
		return
	}
	u.wherry("scale %s --replicas 0", u.app.workload)
	u.wherry("wait pods --all --for delete --timeout 20s")
}

// update writes a new version into the application's file, and applies the file.
func (u *call) update(broken bool) {
	version := u.edit(broken)
	if u.shell("%s", applyCommand(u.app)).ok() && u.exclusive {
		u.change(func(i *intent) { i.version = version })
	}
	if u.app.isCompose() { // a killed `up` has to be repeated
		u.disturb()
	}
}

// edit writes the next version into the application's file, and returns its number.
func (u *call) edit(broken bool) int {
	a := u.app
	a.mu.Lock()
	defer a.mu.Unlock()
	a.version++
	version := fmt.Sprint("version-", a.version)
	if broken {
		a.brokenVersions = append(a.brokenVersions, a.version)
		version += "-broken"
	}
	u.sedLocked("/auto-update/d; " + setVersion(version, imageOf(a.version)))
	return a.version
}

// setVersion returns the commands of sed that give containers a version and an image.
func setVersion(version, image string) string {
	return fmt.Sprintf("s/version-[0-9]+(-broken)?/%s/; s|image: .*|image: %s|", version, image)
}

// sed changes the application's file.
func (u *call) sed(commands string) {
	u.app.mu.Lock()
	defer u.app.mu.Unlock()
	u.sedLocked(commands)
}

func (u *call) sedLocked(commands string) {
	line := fmt.Sprintf("sed -i -E '%s' %s", commands, u.app.file)
	u.note("%s", line)
	u.must(u.cluster.execute(u.cluster.t.Context(), commandLimit, testbed.Client, line)) // no fault kills the editor
}

// apply applies the application's file, after it has corrected a broken version. composeFlags are for `compose up`.
func (u *call) apply(composeFlags string) result {
	if u.app.hasBrokenFile() {
		u.edit(false)
	}
	if !u.app.isCompose() {
		composeFlags = ""
	}
	return u.shell("%s%s", applyCommand(u.app), composeFlags)
}

func applyCommand(a *app) string {
	if a.isCompose() {
		return upCommand(a.file)
	}
	return "wherry -n " + a.name + " apply -f " + a.file
}

func upCommand(file string) string { return "wherry compose -f " + file + " up -d --size 16Mi" }

func isComposeUp(line string) bool { return strings.Contains(line, " up -d") }
