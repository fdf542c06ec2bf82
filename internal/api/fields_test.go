package api_test

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/api"
)

func TestFields(t *testing.T) {
	long := strings.Repeat("x", 20_000)
	for _, m := range []map[string]string{nil, {"a": ""}, {"": ""}, {"b": "1", "a": long, long: "2", "c": ""}} {
		f := api.NewFields(m)
		for name, want := range m {
			if got, ok := f.Lookup(name); !ok || got != want {
				t.Errorf("field %.10q is %.10q, %v; want %.10q", name, got, ok, want)
			}
		}
		if got, ok := f.Lookup("missing"); ok || got != "" {
			t.Errorf("a missing field is %.10q, %v", got, ok)
		}
		if decoded, ok := api.DecodeFields(f.AppendTo(nil)); !ok || decoded != f {
			t.Errorf("%d fields differ after encoding and decoding", len(m))
		}
	}
}

// The encoding is part of the log's format.
func TestFieldsEncoding(t *testing.T) {
	const want = "\x01a\x00\x01b\x02xy"
	if got := api.NewFields(map[string]string{"b": "xy", "a": ""}).AppendTo(nil); string(got) != want {
		t.Errorf("encoded as %q, want %q", got, want)
	}
	for _, cut := range []int{1, 2, 4, 5, 6, 7} {
		if _, ok := api.DecodeFields([]byte(want[:cut])); ok {
			t.Errorf("%q was decoded", want[:cut])
		}
	}
}
