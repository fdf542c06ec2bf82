package rows

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func parse(t *testing.T, text string) Rows {
	t.Helper()
	var rs Rows
	if err := rs.UnmarshalText([]byte(text)); err != nil {
		t.Fatal(err)
	}
	return rs
}

func TestFormats(t *testing.T) {
	rs, err := ParseFile("0 1\n1 1\n2 1\n5 1\n0 2\n7 2\n6 2\n")
	if err != nil {
		t.Fatal(err)
	}
	const want = "v1:0-2 v1:5-5 v2:0-0 v2:7-7 v2:6-6"
	if got := rs.String(); got != want {
		t.Errorf("the runs are %q, want %q", got, want)
	}
	for _, rs := range []Rows{rs, nil} {
		if diff := cmp.Diff(rs, parse(t, rs.String())); diff != "" {
			t.Errorf("%v changes on the way (-sent +received):\n%s", rs, diff)
		}
	}
}

func TestMalformedFiles(t *testing.T) {
	for _, text := range []string{"1 1", "1\n", "1 1\n\x00\x00\n", "x 1\n", "1 1 1\n"} {
		if rs, err := ParseFile(text); err == nil {
			t.Errorf("ParseFile(%q) = %v, want an error", text, rs)
		}
	}
}

func TestRelations(t *testing.T) {
	for _, tt := range []struct {
		name, a, b            string
		continues, sameMoment bool
	}{
		{"equal", "v1:1-5", "v1:1-5", true, true},
		{"a crash between the two writes", "v1:1-5", "v1:1-4", true, true},
		{"the second has the last row", "v1:1-4", "v1:1-5", false, true},
		{"two rows apart", "v1:1-5", "v1:1-3", true, false},
		{"another branch", "v1:1-3 v1:8-9", "v1:1-5", false, false},
		{"different pasts, the same present", "v1:1-3 v1:8-9", "v1:1-5 v1:8-9", false, true},
		{"an empty volume", "v1:1-5", "no rows", true, false},
	} {
		a, b := parse(t, tt.a), parse(t, tt.b)
		if got := a.Continues(b); got != tt.continues {
			t.Errorf("%s: %v continues %v: %v, want %v", tt.name, a, b, got, tt.continues)
		}
		if got := SameMoment(a, b); got != tt.sameMoment {
			t.Errorf("%s: SameMoment(%v, %v) = %v, want %v", tt.name, a, b, got, tt.sameMoment)
		}
	}
}

func TestLastStart(t *testing.T) {
	for _, tt := range []struct {
		rows    string
		found   int
		written string
	}{
		{"no rows", 0, "no rows"},
		{"v1:0-3", 0, "v1:0-3"},
		{"v1:0-3 v3:0-0 v1:0-0 v1:9-10", 3, "v1:0-0 v1:9-10"},
	} {
		found, written := parse(t, tt.rows).LastStart()
		if found != tt.found || written.String() != tt.written {
			t.Errorf("LastStart of %s = %d, %v, want %d, %s", tt.rows, found, written, tt.found, tt.written)
		}
	}
}
