package shim

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestTrimRecord(t *testing.T) {
	large := strings.Repeat("x", maxEndedRecord)
	for _, tt := range []struct{ name, config, want string }{
		{"small", `{"args":["a"],"cwd":"/","env":["A=1"]}`, `{"args":["a"],"cwd":"/","env":["A=1"]}`},
		{"large variables", `{"args":["a"],"cwd":"/","env":["` + large + `"]}`, `{"cwd":"/"}`},
		{"large arguments", `{"args":["` + large + `"],"cwd":"/"}`, `{"cwd":"/"}`},
	} {
		dir := t.TempDir()
		if err := TrimRecord(dir); err != nil {
			t.Errorf("%s, without a record: %v", tt.name, err)
		}
		if err := WriteRecord(dir, Record{ID: "c", Create: Create{Launch: Launch{Config: json.RawMessage(tt.config)}}}); err != nil {
			t.Fatal(err)
		}
		if err := TrimRecord(dir); err != nil {
			t.Fatal(err)
		}
		r, err := ReadRecord(dir)
		if got := string(r.Create.Launch.Config); err != nil || r.ID != "c" || got != tt.want {
			t.Errorf("%s: got the ID %q, %.100s, %v; want %s", tt.name, r.ID, got, err, tt.want)
		}
	}
}
