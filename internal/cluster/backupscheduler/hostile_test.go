package backupscheduler

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// secret is the content of the volume on n1, and forged marks what n2 has made up.
	secret = "the secret of n1"
	forged = "forged"
	// forgedSnapshot is the number of n2's snapshot.
	forgedSnapshot = 91
)

// hostileBed is a bed whose location is in the hands of the node n2. The node knows the passwords of its
// jobs. It can read and change the repositories that they open, and copy all others.
type hostileBed struct {
	*bed
	// own and next are the series of n2's claims, with and without a backup. victim is a series of n1.
	own, next, victim string
	forgedState       string
	// earlier has copies from before the test's tasks. seen has every repository that the location has had.
	earlier map[string]*fakeRepository
	seen    map[*fakeRepository]bool
}

// stateWithForgery returns a valid backup of the state, whose namespace has a ConfigMap that the cluster lacks.
func stateWithForgery(b *bed) string {
	b.put("configmaps", &corev1.ConfigMap{ObjectMeta: b.meta(shop, forged)})
	source, err := b.scheduler.Source(b.Context())
	b.no(err)
	var state strings.Builder
	b.no(source.WriteStream(&state))
	b.delete("configmaps", shop, forged)
	return state.String()
}

// readShop returns the objects that a restore of the namespace would create.
func readShop(b *bed) (string, error) {
	found, err := b.scheduler.ReadNamespace(b.Context(), backupcatalog.NamespaceQuery{Name: shop})
	if err != nil {
		return "", err
	}
	objects, err := json.Marshal(found.Objects)
	return string(objects), err
}

func newHostileBed(t *testing.T) *hostileBed {
	h := &hostileBed{bed: newBed(t), earlier: map[string]*fakeRepository{}, seen: map[*fakeRepository]bool{}}
	h.configure()
	h.addNode("n2", "10Gi")
	h.put("namespaces", &corev1.Namespace{ObjectMeta: h.meta("", shop)})
	h.own = h.addClaim("own", "n2")
	h.next = h.addClaim("next", "n2")
	h.victim = h.addClaim("victim", "n1")
	h.backUp(h.own, "own", fromClone)
	h.backUp(h.victim, secret, fromClone)
	h.forgedState = stateWithForgery(h.bed)
	h.do(view.backupState, job.StateRepository)
	for name, r := range h.repositories {
		h.earlier[name] = r.clone()
	}
	return h
}

func (r *fakeRepository) clone() *fakeRepository {
	c := *r
	c.passwords = slices.Clone(r.passwords)
	c.snapshots = slices.Clone(r.snapshots)
	return &c
}

// forge returns a copy of n2's repository that has the ID of another repository, and a newer snapshot.
func (h *hostileBed) forge(name, tag, content string) *fakeRepository {
	r := h.earlier[h.own].clone()
	r.id = h.earlier[name].id
	r.snapshots = nil
	r.created = forgedSnapshot - 1
	r.add(h.clock(), tag, content, true)
	return r
}

// attack returns a name, and the repository that n2 puts there.
type attack func(*hostileBed) (name string, r *fakeRepository)

// attackDuring keeps an attack up from the operation with the number first to that with the number last. It
// returns the count of the operations.
func (h *hostileBed) attackDuring(a attack, first, last int) *int {
	var count int
	var name string
	var displaced *fakeRepository
	h.beforeOperation = func() {
		count++
		if count == first {
			var r *fakeRepository
			name, r = a(h)
			displaced = h.repositories[name]
			h.repositories[name] = r
		}
		if count == last+1 {
			h.repositories[name] = displaced
		}
		for _, r := range h.repositories {
			if r != nil {
				h.seen[r] = true
			}
		}
	}
	return &count
}

// runEverything runs each kind of task once, and returns the failures. A task may fail, but must not accept
// anything that n2 has forged.
func (h *hostileBed) runEverything() (failures string) {
	h.backUp(h.next, "next", fromClone)
	h.backUp(h.victim, secret, fromClone)
	h.do(view.backupState, job.StateRepository)
	request := &wherryv1.ConfigureBackupsRequest{Address: address, Passphrase: passphrase}
	_, err := h.scheduler.ConfigureBackups(h.Context(), request)
	failures += messageOf(err)
	objects, err := readShop(h.bed)
	failures += messageOf(err)
	h.equal("the namespace has a forged object", strings.Contains(objects, forged), false)
	failures += h.restoreVictim()
	for _, series := range []string{job.StateRepository, h.victim} {
		h.do(view.retain, series)
		h.do(view.drill, series)
		h.equal("the catalog lists a forged backup", strings.Contains(h.listed(series), fmt.Sprint(forgedSnapshot)), false)
	}
	for _, e := range h.view().Entries {
		failures += e.Backup.Error + e.Drill.Error + e.Retention.Error
	}
	return failures
}

// restoreVictim restores the newest backup of n1's claim, and returns the failure.
func (h *hostileBed) restoreVictim() string {
	found, err := h.scheduler.FindBackup(h.Context(), shop, "victim", "")
	if err != nil {
		return err.Error()
	}
	id := found.Generation.ID
	h.equal("the forged backup is chosen", id == snapshotID(forgedSnapshot), false)
	h.requestRestore(h.victim, found.Series.Name, id)
	e := h.entry(h.victim)
	err = h.view().restore(h.Context(), e, claims.TransferOf(e.Volume))
	h.equal("the data after the restore", h.read(h.victim), "n1:"+secret)
	return messageOf(err)
}

// checkSecrets fails the test if n2 has a master key that has encrypted the state or n1's volume.
func (h *hostileBed) checkSecrets() {
	isGiven := func(password string) bool { return slices.Contains(h.given["n2"], password) }
	known := map[string]bool{}
	for r := range h.seen {
		if slices.ContainsFunc(r.passwords, isGiven) {
			known[r.master] = true
		}
	}
	for r := range h.seen {
		for _, s := range r.snapshots {
			isState := strings.HasPrefix(s.Tags[0], job.ClusterTag) && s.content != h.forgedState
			if known[r.master] && (isState || s.content == secret) {
				h.Errorf("n2 can decrypt the snapshot %s with the tag %s", s.ID, s.Tags[0])
			}
		}
	}
}

// TestHostileLocation begins each attack before each operation of each task, for that operation or for good.
func TestHostileLocation(t *testing.T) {
	const never = 1 << 30
	var total int
	faketime.Test(t, func(t *testing.T) {
		h := newHostileBed(t)
		count := h.attackDuring(nil, never, never)
		h.says("failures without an attack", h.runEverything(), "")
		total = *count
	})
	for _, c := range []struct {
		name   string
		attack attack
	}{
		{"a copy of the state as the next volume", func(h *hostileBed) (string, *fakeRepository) {
			return h.next, h.earlier[job.StateRepository]
		}},
		{"a copy of another volume as the next volume", func(h *hostileBed) (string, *fakeRepository) {
			return h.next, h.earlier[h.victim]
		}},
		{"its own repository as the state", func(h *hostileBed) (string, *fakeRepository) {
			return job.StateRepository, h.forge(job.StateRepository, job.ClusterTag+"home", h.forgedState)
		}},
		{"its own repository as another volume", func(h *hostileBed) (string, *fakeRepository) {
			return h.victim, h.forge(h.victim, job.Consistent, forged)
		}},
	} {
		for first := 1; first <= total; first++ {
			for _, last := range []int{first, never} {
				t.Run(fmt.Sprintf("%s/%d-%d", c.name, first, min(last, total+1)), func(t *testing.T) {
					faketime.Test(t, func(t *testing.T) {
						h := newHostileBed(t)
						h.attackDuring(c.attack, first, last)
						h.runEverything()
						h.checkSecrets()
					})
				})
			}
		}
	}
}

// TestReplayIsNoticed puts earlier copies in the place of repositories that have got further backups.
func TestReplayIsNoticed(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		h := newHostileBed(t)
		h.backUp(h.victim, "newer", fromClone)
		h.do(view.backupState, job.StateRepository)
		h.repositories = h.earlier
		_, err := readShop(h.bed)
		h.says("a restore of the namespace", messageOf(err), "is missing from")
		found, err := h.scheduler.FindBackup(h.Context(), shop, "victim", "")
		h.no(err)
		h.says("a restore of the claim", strings.Join(found.Warnings, "; "), "00000002 is missing")
		for _, series := range []string{job.StateRepository, h.victim} {
			h.do(view.drill, series)
			h.says("the drill of "+series, h.entry(series).Drill.Error, "00000002 is missing")
		}
	})
}

func TestStateOfAnotherClusterIsRefused(t *testing.T) {
	run(t, "although it has the same passphrase", func(b *bed) {
		b.put("namespaces", &corev1.Namespace{ObjectMeta: b.meta("", shop)})
		b.do(view.backupState, job.StateRepository)
		b.scheduler.Cluster = "office"
		_, err := readShop(b)
		b.says("a restore of the namespace", messageOf(err), "another cluster")
	})
}
