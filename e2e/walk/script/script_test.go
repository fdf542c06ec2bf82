package script

import (
	"context"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestScriptIsShellAndReplays(t *testing.T) {
	s := Script{
		Comment: "two lines\n#: that are no steps",
		Setup:   &Call{Subject: "cluster", Name: "create", Choices: map[string]string{"nodes": "2"}, Commands: []string{"echo up"}},
		Rounds: []Round{
			{Calls: []*Call{{Subject: "shop", Name: "update", Commands: []string{"echo 1  # exit code 1"}}}},
			{Recovery: []string{"echo remedy"}, Calls: []*Call{
				{Subject: "shop", Name: "move", Choices: map[string]string{"claim": "a", "node": "n2"}, Commands: []string{"echo 2  # x"}},
				{Subject: "db", Name: "undo"},
			}},
		},
	}
	got, err := Parse(s.String())
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(s.Select(func(*Call) bool { return true }), got); diff != "" {
		t.Errorf("the steps differ (-written +parsed):\n%s", diff)
	}
	out, err := exec.CommandContext(t.Context(), "bash", "-ec", "sleep() { :; }\n"+s.String()).CombinedOutput()
	if want := "up\n1\n2\nremedy\n"; err != nil || string(out) != want {
		t.Errorf("the script prints %q (%v), want %q:\n%s", out, err, want, s)
	}
}

func TestParseErrors(t *testing.T) {
	for _, tt := range []struct{ text, want string }{
		{"echo", "not a script"},
		{"#: round", "line 1: want a subject"},
		{"#: cluster create\n#: shop move", `line 2: want the line "#: round"`},
		{"#: cluster create nodes", "want NAME=VALUE"},
	} {
		if _, err := Parse(tt.text); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("Parse(%q) = %v, want an error with %q", tt.text, err, tt.want)
		}
	}
}

func TestChoose(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	c := &Call{Choices: map[string]string{"node": "n2"}}
	for range 20 {
		if got := c.Choose(r, "node", "n1", "n2", "n3"); got != "n2" {
			t.Fatalf("the choice is %s, want the recorded n2", got)
		}
	}
	if got := c.Choose(r, "node", "n4"); got != "n4" || c.Choices["node"] != "n4" {
		t.Errorf("without the recorded option, the choice is %s and %s is recorded, want n4", got, c.Choices["node"])
	}
}

// letters returns a script with one round for each letter.
func letters(text string) Script {
	s := Script{Setup: &Call{}}
	for _, name := range strings.Split(text, "") {
		s.Rounds = append(s.Rounds, Round{Calls: []*Call{{Name: name}}})
	}
	return s
}

func names(s Script) (all []string) {
	for _, c := range s.Calls() {
		all = append(all, c.Name)
	}
	return all
}

func TestShrink(t *testing.T) {
	const all = "abcdefghijklmnop"
	for _, cause := range []string{"p", "a", "cp", "dko", all} {
		got := Shrink(t.Context(), letters(all), func(s Script) (Script, bool) {
			missing := func(c rune) bool { return !slices.Contains(names(s), string(c)) }
			return s, !strings.ContainsFunc(cause, missing)
		})
		if left := strings.Join(names(got), ""); left != cause {
			t.Errorf("the calls %s are left, want %s", left, cause)
		}
	}
}

func TestShrinkEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	replays := 0
	got := Shrink(ctx, letters("abcdefgh"), func(s Script) (Script, bool) {
		replays++
		cancel()
		return s, false
	})
	if replays != 1 || len(got.Calls()) != 8 {
		t.Errorf("%d replays have left %d calls, want 1 and 8", replays, len(got.Calls()))
	}
}
