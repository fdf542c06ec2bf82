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
		if v.Object == nil {
			return nil, fmt.Errorf("the job has no volume for the repository %s", v.Repository)
		}
		object, err := api.ToAny(v.Object)
		if err != nil {
			return nil, err
		}
		r.Volumes = append(r.Volumes, &internalv1.BackupJobVolume{
			Volume:     object,
			Repository: v.Repository,
			Password:   v.Password,
			KeyId:      v.KeyID,
			Snapshot:   v.Snapshot,
		})
	}
	return r, nil
}

// FromRequest returns the job that Run has sent. Each of its volumes has an Object with a claimRef.
func FromRequest(r *internalv1.RunBackupJobRequest) (Job, error) {
	j := Job{
		Kind:     Kind(r.GetKind()),
		Location: restic.Location{Address: r.GetAddress(), Login: string(r.GetLogin())},
		Memory:   r.GetMemoryBytes(),
		MaxPause: time.Duration(r.GetMaxPauseNanos()),
		Marker:   r.GetMarker(),
		Exists:   r.GetExists(),
	}
	for i, v := range r.GetVolumes() {
		object := &corev1.PersistentVolume{}
		if err := api.FromAny(v.GetVolume(), object); err != nil {
			return Job{}, apierr.BadRequest("volumes[%d]: %v", i, err)
		}
		if object.Spec.ClaimRef == nil {
			return Job{}, apierr.BadRequest("volumes[%d]: volume %s has no claimRef", i, object.Name)
		}
		j.Volumes = append(j.Volumes, Volume{
			Object:     object,
			Repository: v.GetRepository(),
			Password:   v.GetPassword(),
			KeyID:      v.GetKeyId(),
			Snapshot:   v.GetSnapshot(),
		})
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
