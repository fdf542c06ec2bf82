package member

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"
)

func memberDataDir(t *testing.T) string {
	t.Helper()
	dataDir := t.TempDir()
	if err := os.Mkdir(Dir(dataDir), 0o700); err != nil {
		t.Fatal(err)
	}
	return dataDir
}

// TestTakeoverChangesNothing has the cases in which a takeover must not even pause controld.
func TestTakeoverChangesNothing(t *testing.T) {
	const voter = "10.0.0.1:7443"
	standby := Member{ID: "c2-0", Standby: true, Entered: true, Peers: []string{voter}}
	for _, tt := range []struct {
		name           string
		member         Member
		answers, alone bool
		refusal, out   string
	}{
		{name: "the voter answers", member: standby, answers: true, refusal: "switch its machine off"},
		{name: "a voter", member: Member{Entered: true, Members: []string{"a", "b"}}, refusal: "is not a standby"},
		{name: "a learner", member: Member{Members: []string{voter}}, refusal: "is not a standby"},
		{name: "a new standby", member: Member{Standby: true, Members: []string{voter}}, refusal: "has not received"},
		{name: "three members", member: Member{Standby: true, Peers: []string{"a", "b"}}, refusal: "exactly one voter"},
		{name: "done before", member: Member{Entered: true, Members: []string{"a"}}, alone: true, out: "already the only member"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dataDir := memberDataDir(t)
			if err := SaveContact(dataDir, time.Unix(1e9, 0)); err != nil {
				t.Fatal(err)
			}
			var out strings.Builder
			alone, err := Takeover{
				DataDir: dataDir, Member: tt.member, Out: &out,
				Answers: func(_ context.Context, address string) bool { return tt.answers && address == voter },
				Ask:     func() (bool, error) { return true, nil },
			}.Run(t.Context())
			if (err != nil) != (tt.refusal != "") || err != nil && !strings.Contains(err.Error(), tt.refusal) {
				t.Errorf("got the error %v, want %q", err, tt.refusal)
			}
			if alone != tt.alone || !strings.Contains(out.String(), tt.out) {
				t.Errorf("got %v and the output %q, want %v and %q", alone, &out, tt.alone, tt.out)
			}
			if files, err := os.ReadDir(Dir(dataDir)); err != nil || len(files) != 1 {
				t.Errorf("the directory has %v, %v; want only the last contact", files, err)
			}
		})
	}
}

func TestPauseEndsWithItsHolder(t *testing.T) {
	dataDir := memberDataDir(t)
	check := func(when string, want bool) {
		t.Helper()
		if got, err := Paused(dataDir); got != want || err != nil {
			t.Errorf("%s: paused is %v, %v", when, got, err)
		}
	}
	check("before", false)
	held, err := pause(dataDir)
	if err != nil {
		t.Fatal(err)
	}
	check("during", true)
	if _, err := pause(dataDir); err == nil || !strings.Contains(err.Error(), "another takeover") {
		t.Errorf("a second takeover: %v", err)
	}
	if err := held.Close(); err != nil {
		t.Fatal(err)
	}
	check("after", false)
}
