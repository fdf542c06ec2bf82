package backupcatalog

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/backup/job"
)

func TestRequestDuringAttemptStaysPending(t *testing.T) {
	before := Task{Requested: 1}
	task := Task{Requested: 2}
	task.Finish(before, start, "", errors.New("down"))
	task.Finish(before, start.Add(day), "", errors.New("still down"))
	want := Task{Requested: 2, Done: 1, Tried: start.Add(day), Failing: start, Failures: 2, Error: "still down"}
	if diff := cmp.Diff(want, task); diff != "" || !task.Pending() {
		t.Errorf("after two failures, pending is %v (-want +got):\n%s", task.Pending(), diff)
	}
	later := start.Add(2 * day)
	task.Finish(task, later, "saved", nil)
	want = Task{Requested: 2, Done: 2, Tried: later, Succeeded: later, Note: "saved"}
	if diff := cmp.Diff(want, task); diff != "" || task.Pending() {
		t.Errorf("after a success, pending is %v (-want +got):\n%s", task.Pending(), diff)
	}
}

func TestPasswordOpensOneRepository(t *testing.T) {
	c := Config{ID: "disk", Seed: "seed", Passphrase: "secret"}
	// Existing backups depend on it: printf 'wherry state' | openssl dgst -sha256 -hmac secret
	const want = "8f21df66977a0d2f8030642e7b916ebdea40e4d885d54b3ab4f469b3223d74b0"
	if got := c.Password(job.StateRepository); got != want {
		t.Errorf("the state's password is %q, want %q", got, want)
	}
	for name, other := range map[string]string{
		"the passphrase":   c.Passphrase,
		"another series":   c.Password("b"),
		"another location": Config{ID: "other", Seed: c.Seed}.Password("a"),
		"another cluster":  Config{ID: c.ID, Seed: "other"}.Password("a"),
	} {
		if c.Password("a") == other {
			t.Errorf("the password of a series equals that of %s", name)
		}
	}
}

func TestInconsistentLastsOneAttempt(t *testing.T) {
	task := Task{Failures: 2}
	task.FinishInconsistent(task, start, "", "too slow")
	if !task.Inconsistent || task.Failures != 0 {
		t.Errorf("after an inconsistent backup: got %+v, want Inconsistent and no failures", task)
	}
	task.Finish(task, start, "", errors.New("down"))
	if task.Inconsistent {
		t.Errorf("after a failure: got %+v, want it not to be Inconsistent", task)
	}
}
