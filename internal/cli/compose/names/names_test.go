package names

import (
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/validation"
)

func TestEveryTextGivesALabel(t *testing.T) {
	long := strings.Repeat("a", 33) + "-" + strings.Repeat("b", 100)
	seen := map[string]string{}
	for _, text := range []string{"", ".", "..", "../../etc", "-", "_a", "a", "A", "a_b", "a-b", "a.b", "ü", "a\nb", long, long + "c",
		Distinct("a_b")} {
		for _, name := range []string{Label(text), Distinct(text), Hashed(text), Set{}.Take(text, "owner")} {
			if len(validation.IsDNS1123Label(name)) > 0 || len(name) > MaxLength {
				t.Errorf("%q gives the invalid name %q", text, name)
			}
		}
		if other, ok := seen[Distinct(text)]; ok {
			t.Errorf("Distinct gives %q for %q and %q", Distinct(text), text, other)
		}
		seen[Distinct(text)] = text
	}
	if Hashed("x", "a", "bc") == Hashed("x", "ab", "c") {
		t.Error("the hash ignores the borders of its parts")
	}
}

func TestTake(t *testing.T) {
	s := Set{}
	if got := s.Take("My_DB", "first"); got != "my-db" {
		t.Errorf("the first owner got %q, want my-db", got)
	}
	// Claims have these names, so they must be the same in every version.
	const hashed = "my-db-34eb918fb5"
	for range 2 {
		if got := s.Take("my.db", "second"); got != hashed {
			t.Errorf("the second owner got %q, want %q", got, hashed)
		}
	}
	if got := (Set{"my-db": "first", hashed: "third"}).Take("my.db", "second"); got == hashed || got == "my-db" {
		t.Errorf("the second owner got %q, which is in use", got)
	}
}
