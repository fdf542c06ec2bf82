package walk

import (
	"slices"
	"strings"
)

// The names of points that `wherry restore --to` accepts for any application.
const (
	lastBackup    = "last-backup"
	beforeUpdate  = "before-update"
	beforeRestore = "before-restore"
)

// restore runs `wherry restore` with the arguments that are not empty.
func (u *call) restore(args ...string) result {
	return u.wherry("%s --yes", strings.Join(strings.Fields("restore "+strings.Join(args, " ")), " "))
}

// restoreCopy gives a claim the copy with a name.
func (u *call) restoreCopy(claim, name string) {
	r := u.restore("pvc/"+claim, "--to", name)
	for _, planned := range readPlan(r).copies {
		if planned.claim != claim || planned.name != name {
			u.fail(checkData, "the plan has other data than the command has named: %v", r)
		}
	}
}

// chooseMomentFlags returns the flags for the restore of a workload or a namespace. Without --to, the command offers the points.
func (u *call) chooseMomentFlags() string {
	flags := ""
	if to := u.choose("to", lastBackup, lastBackup, beforeRestore, "20s", "none"); to != "none" {
		flags = "--to " + to
	}
	if u.choose("objects", "yes", "yes", "no") == "no" {
		flags += " --data-only"
	}
	return flags
}

func revert(u *call) {
	name, claim := u.chooseSnapshot()
	if name == "" {
		return
	}
	if u.choose("stop", "yes", "no", "no") == "yes" {
		u.stop()
	}
	u.restoreCopy(claim, name)
}

func restoreClaim(u *call) {
	claim := u.chooseClaim()
	if backups := u.cluster.catalog.backups(u.app.name, claim); len(backups) > 0 && u.choose("named", "yes", "no") == "yes" {
		u.restoreCopy(claim, backupID(u.chooseAmong("backup", backups)))
		return
	}
	u.restore("pvc/"+claim, "--to", lastBackup)
}

func restoreWorkload(u *call) {
	u.restore(u.app.workloadOf(u.chooseClaim()), u.chooseMomentFlags())
}

func restoreNamespace(u *call) { u.restore(u.chooseMomentFlags()) }

func undelete(u *call) {
	if _, claim := u.chooseTrash(); claim != "" {
		u.restore("pvc/" + claim)
	}
}

func adopt(u *call) {
	if name, claim := u.chooseTrash(); claim != "" {
		u.restoreCopy(claim, name)
	}
}

func undoWithData(u *call) { u.restore(u.app.workload, "--to", beforeUpdate) }

func hasPodWithTwoClaims(_ *cluster, a *app) bool { return len(a.writers[0].claims) > 1 }

// firstBackup returns the ID of an application's oldest backup and the version that has written it, or zero values.
func firstBackup(c *cluster, a *app) (id string, version int) {
	backups := c.catalog.backups(a.name, a.claims()[0])
	if len(backups) == 0 {
		return "", 0
	}
	found, err := c.catalog.readBackup(c.t.Context(), backups[len(backups)-1])
	if err != nil || len(found.rows) == 0 {
		return "", 0
	}
	return found.name, found.rows[len(found.rows)-1].Version
}

func hasOldVersion(c *cluster, a *app) bool {
	id, version := firstBackup(c, a)
	last, _, _ := a.writers[0].state()
	return id != "" && version != last.Version
}

func updateWithBackup(u *call) {
	if !hasBackups(u.cluster, u.app) {
		backUp(u)
	}
	u.update(false)
}

// restoreVersion returns the claims and the template to the oldest backup.
func restoreVersion(u *call) {
	if id, version := firstBackup(u.cluster, u.app); id != "" {
		u.restore("--to", id)
		u.change(func(i *intent) { i.restoredVersions = map[*writer]int{u.app.writers[0]: version} })
	}
}

// undoRestore restores a backup, and takes that back. The claims must then have their former rows.
func undoRestore(u *call) {
	claim := u.chooseClaim()
	subject := ""
	kinds := []string{"claim", "workload", "namespace"}
	if hasDirectory(u.cluster, u.app) {
		kinds = append(kinds, "directory")
	}
	switch u.choose("of", kinds...) {
	case "directory":
		subject = hostDirectory
	case "claim":
		subject = "pvc/" + claim
	case "workload":
		subject = u.app.workloadOf(claim)
	}
	var former []copyRequest
	for _, name := range u.app.data() {
		former = append(former, copyRequest{claim: name, rows: u.app.writerOf(name).present(name)})
	}
	if r := u.restore(subject, "--to", lastBackup); !r.ok() || !strings.Contains(r.stdout, "undoes it") {
		return
	}
	u.cluster.catalog.scan(u.cluster.t.Context()) // the former data are about to leave the trash
	r := u.restore("--to", beforeRestore)
	if r.ok() {
		u.change(func(i *intent) { i.undone = former })
	} else if u.isIdeal() {
		u.fail(checkRemedies, "a restore cannot be undone: %v", r)
	}
}

// restoreAside gives a copy to a new claim, and compares an export of that claim with the copy. The recovery deletes the claim.
func restoreAside(u *call) {
	point, claim := u.chooseSnapshot()
	if point == "" || u.choose("from", "snapshot", "backup") == "backup" {
		point = lastBackup
		claim = u.chooseClaim()
	}
	aside := u.app.newName(claim + "-aside")
	r := u.restore("pvc/"+claim, "--to", point, "--as", aside)
	planned := readPlan(r).copies
	if slices.ContainsFunc(planned, func(c plannedCopy) bool { return c.claim != aside }) {
		u.fail(checkData, "a restore with --as changes another claim: %v", r)
	}
	file := u.app.name + "-" + aside + ".tar"
	if r.ok() && u.wherry("volume export %s %s", aside, file).ok() {
		u.change(func(i *intent) {
			i.asides = append(i.asides, exportedCopy{claim: claim, name: planned[0].name, file: file})
		})
	}
}

// cancelRestore begins a restore, and tries to cancel it until that works or the restore has ended.
func cancelRestore(u *call) {
	u.shell("wherry -n %s restore --to %s --yes & while sleep %s && kill -0 $! && ! wherry -n %[1]s restore --cancel; do :; done; wait",
		u.app.name, lastBackup, u.choose("pause", "0.5", "1", "3"))
}
