package job

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// answering is a node that answers jobs with a function.
type answering struct {
	internalv1.NodeClient
	answer func(*internalv1.RunBackupJobRequest) *internalv1.RunBackupJobResponse
}

func (n answering) RunBackupJob(
	_ context.Context, r *internalv1.RunBackupJobRequest, _ ...grpc.CallOption,
) (*internalv1.RunBackupJobResponse, error) {
	answer := n.answer(r)
	_, err := proto.Marshal(answer)
	return answer, err
}

// requireFilled fails the test if a field of a struct is zero, so that a new field gets into the messages.
func requireFilled(t *testing.T, values ...any) {
	t.Helper()
	for _, value := range values {
		v := reflect.ValueOf(value)
		for i := range v.NumField() {
			if v.Field(i).IsZero() {
				t.Errorf("%T.%s is not set: add it to the messages and to this test", value, v.Type().Field(i).Name)
			}
		}
	}
}

func TestJobAndResultsArriveCompletely(t *testing.T) {
	object := &corev1.PersistentVolume{Spec: corev1.PersistentVolumeSpec{ClaimRef: &corev1.ObjectReference{Name: "data"}}}
	directory := &Directory{Namespace: "n", Path: "/p", Mount: "/", Bytes: 1, ID: "i", Stamp: "s", Former: "f", Foreign: true}
	j := Job{
		Kind:     Restore,
		Location: restic.Location{Address: "n2:/backups", Login: "A=\xff"},
		Memory:   1 << 30,
		MaxPause: time.Second,
		Volumes:  []Volume{{Object: object, Repository: "r", Password: "p", KeyID: "k", Snapshot: "s", Group: 1}, {Directory: directory}},
		Marker:   "marker",
		Exists:   true,
	}
	result := Result{
		Error:        "error",
		Full:         true,
		Busy:         true,
		HasData:      true,
		Note:         "note",
		Snapshot:     restic.Summary{ID: strings.Repeat("a", restic.IDLength), Bytes: 1, Added: 2},
		Inconsistent: "inconsistent",
		Age:          time.Minute,
		Used:         3,
		Mount:        "/",
	}
	both := j.Volumes[0]
	both.Directory = directory
	requireFilled(t, j, j.Location, both, *directory, result, result.Snapshot)
	node := answering{answer: func(r *internalv1.RunBackupJobRequest) *internalv1.RunBackupJobResponse {
		got, err := FromRequest(r)
		if diff := cmp.Diff(j, got); diff != "" || err != nil {
			t.Errorf("the node's job: %v (-want +got):\n%s", err, diff)
		}
		return Response([]Result{result, {}})
	}}
	got, err := Run(t.Context(), node, "id", j)
	if diff := cmp.Diff([]Result{result, {}}, got); diff != "" || err != nil {
		t.Errorf("the results: %v (-want +got):\n%s", err, diff)
	}
}

func TestResultsAreNotTrusted(t *testing.T) {
	with := func(results ...*internalv1.BackupJobResult) *internalv1.RunBackupJobResponse {
		return &internalv1.RunBackupJobResponse{Results: results}
	}
	for _, tt := range []struct {
		name   string
		answer *internalv1.RunBackupJobResponse
		want   []Result // nil for an error
	}{
		{"no result", with(), nil},
		{"too many", with(&internalv1.BackupJobResult{}, &internalv1.BackupJobResult{}), nil},
		{"an option as the snapshot", with(&internalv1.BackupJobResult{Snapshot: "--all"}),
			[]Result{{Error: "the node names an invalid snapshot"}}},
		{"long texts, and lines", with(&internalv1.BackupJobResult{Error: strings.Repeat("x", 5000), Note: "a\nb"}),
			[]Result{{Error: strings.Repeat("x", maxText), Note: "a; b"}}},
		{"a file name that is not UTF-8", Response([]Result{{Error: "open \xff"}}), []Result{{Error: "open ?"}}},
	} {
		node := answering{answer: func(*internalv1.RunBackupJobRequest) *internalv1.RunBackupJobResponse { return tt.answer }}
		got, err := Run(t.Context(), node, "id", Job{Kind: Probe})
		if diff := cmp.Diff(tt.want, got); diff != "" || (err != nil) != (tt.want == nil) {
			t.Errorf("%s: error %v (-want +got):\n%s", tt.name, err, diff)
		}
	}
}

func TestVolumeWithoutClaimIsRefused(t *testing.T) {
	r, err := Job{Kind: Backup, Volumes: []Volume{{Object: &corev1.PersistentVolume{}}}}.request("id")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := FromRequest(r); !errors.Is(err, apierr.ErrBadRequest) {
		t.Errorf("got %v, want BadRequest", err)
	}
}
