package patterns

import (
	"fmt"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/routing"
)

// These expressions have short programs, but take milliseconds or seconds to parse.
func TestCheckRefusesCostlyClasses(t *testing.T) {
	for _, part := range []string{"B-\U0001e942", "--\U0001e942", `B-\x{1e942}`, `B-\x{0001E942}`, `\pL`, `\P{Lu}`} {
		if _, err := Check("(?i)["+strings.Repeat(part, 60)+"]", regexp.Compile); err == nil {
			t.Errorf("60 times %q is accepted", part)
		}
	}
	for _, usual := range []string{
		`/[\pL\pN_-]+/[а-яА-Я]+`, `/[\x{4e00}-\x{9fff}]+`, `/[\x{80}-\x{10FFFF}]`, "/a-文-文-文-文-文-文.*", `[a\-]-`,
	} {
		if _, err := Check(usual, regexp.Compile); err != nil {
			t.Errorf("%q: %v", usual, err)
		}
	}
}

func TestCheckCountsTheParsingOfInvalidExpressions(t *testing.T) {
	if size, err := Check("(?i)[B-\U0001e942](", regexp.Compile); err == nil || size < 100<<10 {
		t.Errorf("size %d, error %v", size, err)
	}
}

func TestCheckCoversTheMemory(t *testing.T) {
	var optional, words strings.Builder
	for i := range 140 {
		fmt.Fprintf(&optional, "%c?", 0x4e00+2*i)
		fmt.Fprintf(&words, "%c%cword|", 'a'+i%26, 'a'+i/26)
	}
	for expr, usual := range map[string]bool{
		strings.Repeat("^", 980) + `\pL`: false, strings.Repeat("^", 30) + `\pL`: false, `(?:\b){900}\pL`: false, optional.String(): false,
		strings.Repeat("(", 450) + `\pL` + strings.Repeat(")", 450): false,
		`/([\pL\pN]+)/(\pL+)?`: true, "/(" + words.String() + "x)": true, `/[a-z0-9-]{1,63}(/.*)?`: true,
	} {
		size, err := Check(expr, routing.FullRegexp)
		if err != nil {
			if usual {
				t.Errorf("%.40q: %v", expr, err)
			}
			continue
		}
		before := heap()
		re, err := routing.FullRegexp(expr)
		if used := heap() - before; err != nil || used > 2*size+64<<10 {
			t.Errorf("%.40q takes %d bytes, and counts as %d; error %v", expr, used, size, err)
		}
		runtime.KeepAlive(re)
	}
}

func heap() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestLiteralStartGivesUpOnDeepGroups(t *testing.T) {
	for depth, want := range map[int]string{3: "/a", 400: "/"} {
		if got := LiteralStart("/a(b|" + strings.Repeat("(", depth) + strings.Repeat(")", depth+1)); got != want {
			t.Errorf("at depth %d, the start is %q, want %q", depth, got, want)
		}
	}
}

func TestDecodedPathSurvivesJSON(t *testing.T) {
	const path, want = "/caf%e9/%C3%A9%EF%BF%BD", "/caf%E9/é\uFFFD"
	if got := Decode(path); got != want {
		t.Errorf("Decode(%q) = %q, want %q", path, got, want)
	}
}

// A route can have thousands of short expressions, whose fixed costs then dominate.
func TestCheckCoversTheMemoryOfShortExpressions(t *testing.T) {
	const copies = 200
	compilers := map[string]func(string) (*regexp.Regexp, error){"full": routing.FullRegexp, "path": routing.PathRegexp}
	for _, expr := range []string{
		"a", ".", `[\w~ĀЁ]`, `\W`, "a?b?c?d?", "(a|k|s)*", `\w\w\w\w\w\w\w\w`, `\w{200}`, `(((((((([a-zа-я]))))))))`,
		`(?:[Ā-ſ]x){20}`, `^^^^^^^^^^^^^^^^[бгежикмортфцшъьюβδζθκμξ]`, `[аб]?[вг]?[де]?[жз]?[ий]?[кл]?[мн]?[оп]?`,
	} {
		for name, compile := range compilers {
			size, err := Check(expr, compile)
			if err != nil {
				t.Fatalf("%q: %v", expr, err)
			}
			all := make([]*regexp.Regexp, copies)
			before := heap()
			for i := range all {
				all[i], _ = compile(expr) // Check has compiled it
			}
			if used := (heap() - before) / copies; used > size {
				t.Errorf("%q as %s takes %d bytes, and counts as %d", expr, name, used, size)
			}
			runtime.KeepAlive(all)
		}
	}
}
