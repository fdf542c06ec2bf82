package safeyaml

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"unicode/utf16"
)

func TestBombs(t *testing.T) {
	long := "a: &a " + strings.Repeat("x", 100<<10) + "\nb: [" + strings.Repeat("*a,", 100) + "]\n"
	nested := "l0: &l0 [x]\n"
	for i := range 80 {
		nested += fmt.Sprintf("l%d: &l%[1]d [*l%d, *l%[2]d]\n", i+1, i)
	}
	wide := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(long)) {
		wide = append(wide, byte(unit), byte(unit>>8))
	}
	tests := []struct {
		name, text string
		want       error
	}{
		{"a long string with many aliases", long, ErrAliases},
		{"the same in UTF-16", string(wide), ErrAliases},
		{"aliases of aliases", nested, ErrAliases},
		{"merge keys", "a: &a {k: " + strings.Repeat("x", 100<<10) + "}\nb: [" + strings.Repeat("{<<: *a},", 100) + "]", ErrAliases},
		{"few aliases of a very long string", "a: &a " + strings.Repeat("<", 2<<20) + "\nb: [*a, *a]", ErrAliases},
		{"ordinary anchors", "env: &env [{name: A, value: b}]\ncontainers: [" + strings.Repeat("{env: *env},", 50) + "]", nil},
		{"JSON with both characters", `{"command": "ls * && true"}`, nil},
	}
	for _, tt := range tests {
		_, converted := ToJSON([]byte(tt.text))
		decoded := UnmarshalStrict([]byte(tt.text), new(any))
		for _, err := range []error{converted, decoded} {
			if !errors.Is(err, tt.want) {
				t.Errorf("%s: got %v, want %v", tt.name, err, tt.want)
			}
		}
	}
}

func TestAliasWithinItsAnchor(t *testing.T) {
	if _, err := ToJSON([]byte("a: &a [*a]")); err == nil {
		t.Error("an endless document was converted")
	}
}

func TestTagDirectivesAreRefused(t *testing.T) {
	const document = "%TAG ! prefix\n---\n[!x a]"
	var little, big []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + document)) {
		little = append(little, byte(unit), byte(unit>>8))
		big = append(big, byte(unit>>8), byte(unit))
	}
	texts := []string{string(little), string(big)}
	for _, start := range []string{"", "\ufeff", "#\n", "#\r", "#\u0085", "#\u2028", "#\u2029"} {
		texts = append(texts, start+document)
	}
	for _, text := range texts {
		if Check([]byte(text)) == nil {
			t.Errorf("%q was accepted", text)
		}
	}
	for _, text := range []string{"file: |\n  %TAG ! prefix\n", "image: a:%TAG%", "%YAML 1.1\n---\na: !!str 1"} {
		if _, err := ToJSON([]byte(text)); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}
