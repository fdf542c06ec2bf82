// Package backupcatalog is the catalog of the scheduled backups. A series is one restic repository, with the
// generations of one volume, one directory or the cluster's state. The catalog is stored in the Raft state beside the
// objects, so it is itself a part of each backup of the state. The package also has the rules for when tasks
// are due, and which generations stay.
package backupcatalog

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// The resources of the records. No API serves them.
const (
	ConfigResource   = "backups" + seal.Suffix
	Resource         = "backupseries.internal.wherry"
	RecoveryResource = "recovery.internal.wherry"
)

// The keys of the Config and of the Recovery.
var (
	ConfigKey   = api.Key{Resource: ConfigResource, Name: "cluster"}
	RecoveryKey = api.Key{Resource: RecoveryResource, Name: "cluster"}
)

// Config says where the backups go.
type Config struct {
	Location restic.Location `json:"location"`
	// ID identifies the state's repository, and so the location, whatever its address.
	ID    string    `json:"id"`
	Since time.Time `json:"since"`
	// KeyID names the key for the state's Password, or is empty.
	KeyID string `json:"keyID,omitempty"`
	// Passphrase opens all repositories, for users. The nodes' passwords are derived from Seed.
	Passphrase string `json:"passphrase"`
	Seed       string `json:"seed"`
}

// Password returns the password that opens only the named repository, so it also authenticates that
// repository. The passphrase cannot do that: it opens a node's repository under any name.
//
// The state's password depends on nothing but the passphrase, which is all that a restore has. No node gets it.
func (c Config) Password(name string) string {
	if name == job.StateRepository {
		return derive(strings.TrimSpace(c.Passphrase), "wherry state")
	}
	return derive(c.Seed, c.ID+"/"+name)
}

func derive(secret, purpose string) string {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(purpose))
	return hex.EncodeToString(mac.Sum(nil))
}

// Key returns the key of a series. Each location has its own series, so a cluster can return to a former
// location.
func (c Config) Key(name string) api.Key {
	return api.Key{Resource: Resource, Namespace: c.ID, Name: name}
}

// Series is the record of one repository.
type Series struct {
	// Name is job.StateRepository, or NAMESPACE_CLAIM_VOLUMEUID_NUMBER.
	Name      string    `json:"name"`
	VolumeUID types.UID `json:"volumeUID,omitempty"`
	// Claim has what is needed to create the claim again, and Node is where its data were. Claim is nil for
	// the state and for a directory.
	Claim *corev1.PersistentVolumeClaim `json:"claim,omitempty"`
	Node  string                        `json:"node,omitempty"`
	// Directory is set for a directory of Node. VolumeUID is then a hash of the namespace's UID, the node and the path.
	Directory *Directory `json:"directory,omitempty"`
	// NamespaceUID tells the claim's namespace from others that have had its name.
	NamespaceUID types.UID `json:"namespaceUID,omitempty"`
	// Created is when the volume was created.
	Created time.Time `json:"created,omitzero"`
	// Chosen means that an administrator has restored, undeleted or imported the volume's data.
	Chosen bool `json:"chosen,omitempty"`
	// RepositoryID identifies a volume's repository, and KeyID its key for Config.Password. Both are empty
	// until the repository exists.
	RepositoryID string `json:"repositoryID,omitempty"`
	KeyID        string `json:"keyID,omitempty"`
	// Closed means that the volume continues in another series.
	Closed bool `json:"closed,omitempty"`
	// Locked means that a restic of this cluster may have died with a lock.
	Locked bool `json:"locked,omitempty"`
	// Full means that the last backup found no space.
	Full bool `json:"full,omitempty"`
	// Withdrawn is when the last backup was cut off because a claim was deleted or had opted out, or zero.
	Withdrawn time.Time `json:"withdrawn,omitzero"`
	// Generations are in the order of their creation, whatever the clock said.
	Generations []Generation `json:"generations,omitempty"`
	Backup      Task         `json:"backup,omitzero"`
	Drill       Task         `json:"drill,omitzero"`
	Retention   Task         `json:"retention,omitzero"`
	Forget      Task         `json:"forget,omitzero"`
}

// IsState reports whether the series has the cluster's state.
func (s *Series) IsState() bool { return s.Claim == nil && s.Directory == nil }

// Namespace returns the namespace of the claim or the directory, or "" for the state.
func (s *Series) Namespace() string {
	switch {
	case s.Claim != nil:
		return s.Claim.Namespace
	case s.Directory != nil:
		return s.Directory.Namespace
	default:
		return ""
	}
}

// DataName returns the name of the claim, the directory as NODE:PATH, or "" for the state.
func (s *Series) DataName() string {
	switch {
	case s.Claim != nil:
		return s.Claim.Name
	case s.Directory != nil:
		return hostdirs.Directory{Node: s.Node, Path: s.Directory.Path}.String()
	default:
		return ""
	}
}

// Subject names what the series backs up.
func (s *Series) Subject() string {
	switch {
	case s.Claim != nil:
		return "claim " + s.Claim.Namespace + "/" + s.Claim.Name
	case s.Directory != nil:
		return "directory " + s.DataName()
	default:
		return "the cluster's state"
	}
}

// Task is the state of recurring work on a series.
type Task struct {
	// Requested counts the requests of users. Done is its value when the last finished attempt began.
	Requested uint64 `json:"requested,omitempty"`
	Done      uint64 `json:"done,omitempty"`
	// Asked is when the last request was made.
	Asked time.Time `json:"asked,omitzero"`
	// Tried and Succeeded are when the last attempt and the last success began. Failing is when the first
	// attempt since then began.
	Tried     time.Time `json:"tried,omitzero"`
	Succeeded time.Time `json:"succeeded,omitzero"`
	Failing   time.Time `json:"failing,omitzero"`
	// Failures counts the consecutive attempts that call for a retry.
	Failures int    `json:"failures,omitempty"`
	Error    string `json:"error,omitempty"`
	Note     string `json:"note,omitempty"`
	// Inconsistent means that the last attempt has saved a backup, and that Error says why it is not consistent.
	Inconsistent bool `json:"inconsistent,omitempty"`
}

// Pending reports whether a user is waiting for the task.
func (t Task) Pending() bool { return t.Requested > t.Done }

// Finish records an attempt. before is the task when the attempt began.
func (t *Task) Finish(before Task, began time.Time, note string, err error) {
	t.Done = before.Requested
	t.Tried = began
	t.Note = note
	t.Inconsistent = false
	if err != nil {
		t.Failing = cmp.Or(t.Failing, began)
		t.Failures++
		t.Error = err.Error()
		return
	}
	t.Succeeded = began
	t.Failing = time.Time{}
	t.Failures = 0
	t.Error = ""
}

// FinishInconsistent records a backup that was saved, but is not consistent. It calls for no retry, which
// would pause the pods in vain.
func (t *Task) FinishInconsistent(before Task, began time.Time, note, why string) {
	t.Finish(before, began, note, errors.New("saved, but not consistent: "+why))
	t.Inconsistent = true
	t.Failures = 0
}
