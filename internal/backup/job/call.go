package job

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// maxText limits each text of a result, in characters.
const maxText = 1000

// Run runs a job on a node. It returns one result for each volume, or one result for a probe. The results
// and the error are safe to store. The node names the job by id when it accesses the repositories on another
// node.
func Run(ctx context.Context, node internalv1.NodeClient, id string, j Job) ([]Result, error) {
	request, err := j.request(id)
	if err != nil {
		return nil, err
	}
	answer, err := node.RunBackupJob(ctx, request)
	if err != nil {
		return nil, errors.New(oneLine(err.Error())) // the node may have chosen the text, and callers store it
	}
	if got, want := len(answer.GetResults()), max(len(j.Volumes), 1); got != want {
		return nil, fmt.Errorf("the node has sent %d results instead of %d", got, want)
	}
	var results []Result
	for _, m := range answer.GetResults() {
		results = append(results, resultOf(m))
	}
	return results, nil
}

func (j Job) request(id string) (*internalv1.RunBackupJobRequest, error) {
	r := &internalv1.RunBackupJobRequest{
		Id:            id,
		Kind:          string(j.Kind),
		Address:       j.Location.Address,
		Login:         []byte(j.Location.Login),
		MemoryBytes:   j.Memory,
		MaxPauseNanos: int64(j.MaxPause),
		Marker:        j.Marker,
		Exists:        j.Exists,
	}
	for _, v := range j.Volumes {
		m, err := v.message()
		if err != nil {
			return nil, err
		}
		r.Volumes = append(r.Volumes, m)
	}
	return r, nil
}

func (v Volume) message() (m *internalv1.BackupJobVolume, err error) {
	m = &internalv1.BackupJobVolume{Repository: v.Repository, Password: v.Password, KeyId: v.KeyID, Snapshot: v.Snapshot, Group: v.Group}
	switch d := v.Directory; {
	case d != nil:
		m.Directory = &internalv1.BackupJobDirectory{
			Namespace: d.Namespace,
			Path:      d.Path,
			Mount:     d.Mount,
			SizeBytes: d.Bytes,
			Id:        d.ID,
			Stamp:     d.Stamp,
			Former:    d.Former,
			Foreign:   d.Foreign,
		}
	case v.Object == nil:
		err = fmt.Errorf("the job has no volume for the repository %s", v.Repository)
	default:
		m.Volume, err = api.ToAny(v.Object)
	}
	return m, err
}

func volumeOf(m *internalv1.BackupJobVolume) (Volume, error) {
	v := Volume{
		Repository: m.GetRepository(),
		Password:   m.GetPassword(),
		KeyID:      m.GetKeyId(),
		Snapshot:   m.GetSnapshot(),
		Group:      m.GetGroup(),
	}
	if d := m.GetDirectory(); d != nil {
		v.Directory = &Directory{
			Namespace: d.GetNamespace(),
			Path:      d.GetPath(),
			Mount:     d.GetMount(),
			Bytes:     d.GetSizeBytes(),
			ID:        d.GetId(),
			Stamp:     d.GetStamp(),
			Former:    d.GetFormer(),
			Foreign:   d.GetForeign(),
		}
		return v, nil
	}
	v.Object = &corev1.PersistentVolume{}
	if err := api.FromAny(m.GetVolume(), v.Object); err != nil {
		return v, err
	}
	if v.Object.Spec.ClaimRef == nil {
		return v, fmt.Errorf("volume %s has no claimRef", v.Object.Name)
	}
	return v, nil
}

// FromRequest returns the job that Run has sent. Each of its volumes has a Directory, or an Object with a claimRef.
func FromRequest(r *internalv1.RunBackupJobRequest) (Job, error) {
	j := Job{
		Kind:     Kind(r.GetKind()),
		Location: restic.Location{Address: r.GetAddress(), Login: string(r.GetLogin())},
		Memory:   r.GetMemoryBytes(),
		MaxPause: time.Duration(r.GetMaxPauseNanos()),
		Marker:   r.GetMarker(),
		Exists:   r.GetExists(),
	}
	for i, m := range r.GetVolumes() {
		v, err := volumeOf(m)
		if err != nil {
			return Job{}, apierr.BadRequest("volumes[%d]: %v", i, err)
		}
		j.Volumes = append(j.Volumes, v)
	}
	return j, nil
}

// Response returns the node's answer to Run.
func Response(results []Result) *internalv1.RunBackupJobResponse {
	answer := &internalv1.RunBackupJobResponse{}
	for _, r := range results {
		answer.Results = append(answer.Results, &internalv1.BackupJobResult{
			Error:        oneLine(r.Error),
			Full:         r.Full,
			Busy:         r.Busy,
			HasData:      r.HasData,
			Note:         oneLine(r.Note),
			Snapshot:     r.Snapshot.ID,
			TotalBytes:   r.Snapshot.Bytes,
			AddedBytes:   r.Snapshot.Added,
			Inconsistent: oneLine(r.Inconsistent),
			AgeNanos:     int64(r.Age),
			UsedBytes:    r.Used,
			Mount:        r.Mount,
		})
	}
	return answer
}

// resultOf returns what a node has reported, made safe to store and to pass to restic.
func resultOf(m *internalv1.BackupJobResult) Result {
	r := Result{
		Error:        oneLine(m.GetError()),
		Full:         m.GetFull(),
		Busy:         m.GetBusy(),
		HasData:      m.GetHasData(),
		Note:         oneLine(m.GetNote()),
		Snapshot:     restic.Summary{ID: m.GetSnapshot(), Bytes: m.GetTotalBytes(), Added: m.GetAddedBytes()},
		Inconsistent: oneLine(m.GetInconsistent()),
		Age:          time.Duration(m.GetAgeNanos()),
		Used:         m.GetUsedBytes(),
		Mount:        m.GetMount(),
	}
	if id := r.Snapshot.ID; id != "" && !restic.IsSnapshotID(id) {
		r.Error = "the node names an invalid snapshot"
		r.Snapshot.ID = ""
	}
	return r
}

// oneLine returns a text as one short line of valid UTF-8. File names in restic's errors may have any bytes.
func oneLine(text string) string {
	words := strings.Fields(strings.ReplaceAll(text, "\n", "; "))
	return fmt.Sprintf("%.*s", maxText, strings.ToValidUTF8(strings.Join(words, " "), "?"))
}
