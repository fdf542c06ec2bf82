package main

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestProgress(t *testing.T) {
	const pkg = module + "internal/a"
	out := func(test, text string) event {
		return event{Action: "output", Package: pkg, Test: test, Output: text + "\n"}
	}
	did := func(action, test string) event { return event{Action: action, Package: pkg, Test: test} }
	for _, tt := range []struct {
		name   string
		lines  []any // events and plain lines
		result result
		want   string
	}{
		{
			name: "a test that passes is silent, and subtests are not counted",
			lines: []any{did("run", "TestA"), out("TestA/x", "noise"), did("pass", "TestA/x"), did("pass", "TestA"),
				out("", "ok  \tinternal/a\t(cached)"), did("pass", "")},
			result: passed,
			want:   "ok    internal/a (cached)\nmake test passed: 1 packages; 1 tests passed, 0 skipped, 0 failed\n",
		},
		{
			name: "a failure shows the output of its subtests, and none of other tests",
			lines: []any{out("TestA/x", "=== RUN   TestA/x"), out("TestB", "noise"), out("TestA/x", "got 1"), did("fail", "TestA/x"),
				did("fail", "TestA"), did("pass", "TestB"), did("fail", "")},
			result: failed,
			want: "got 1\nFAIL  internal/a.TestA (0s)\nFAIL  internal/a\nthe output of internal/a.TestA begins:\ngot 1\n" +
				"make test FAILED: 1 packages; 1 tests passed, 0 skipped, 1 failed: internal/a.TestA\n",
		},
		{
			name:   "a crash shows the output of the test that has not ended",
			lines:  []any{did("run", "TestA"), out("TestA", "panic: test timed out"), out("", "exit status 2"), did("fail", "")},
			result: failed,
			want: "panic: test timed out\nexit status 2\nFAIL  internal/a\n" +
				"make test FAILED: 1 packages; 0 tests passed, 0 skipped, 0 failed: internal/a\n",
		},
		{
			name:   "a skip shows its reason, and a package without tests is not counted",
			lines:  []any{out("TestA", "    a_test.go:1: not root"), out("TestA", "--- SKIP"), did("skip", "TestA"), did("skip", "")},
			result: passed,
			want:   "skip  internal/a.TestA: a_test.go:1: not root\nmake test passed: 0 packages; 0 tests passed, 1 skipped, 0 failed\n",
		},
		{
			name:   "compilers and checks speak for themselves",
			lines:  []any{"not formatted: a.go", `{"a": 1}`, event{Action: "build-output", Output: "a.go:1: undefined: x\n"}},
			result: failed,
			want: "not formatted: a.go\n{\"a\": 1}\na.go:1: undefined: x\n" +
				"make test FAILED: 0 packages; 0 tests passed, 0 skipped, 0 failed; a check or a build has failed, see above\n",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var printed strings.Builder
			p := newProgress(&printed)
			for _, line := range tt.lines {
				p.consume(encodeLine(t, line))
			}
			p.printTotals("make test", tt.result)
			if diff := cmp.Diff(tt.want, withoutTimes(printed.String())); diff != "" {
				t.Errorf("output (-want +got):\n%s", diff)
			}
		})
	}
}

func TestSilenceListsRunningTests(t *testing.T) {
	var printed strings.Builder
	p := newProgress(&printed)
	for _, step := range [][2]string{{"run", "TestA"}, {"run", "TestB"}, {"pause", "TestB"}, {"run", "TestC"}, {"pass", "TestC"}} {
		p.consume(encodeLine(t, event{Action: step[0], Package: "a", Test: step[1]}))
	}
	p.printRunningAfter(0)
	if got, want := withoutTimes(printed.String()), "…     running a.TestA\n"; got != want {
		t.Errorf("printed %q, want %q", got, want)
	}
}

func encodeLine(t *testing.T, line any) []byte {
	t.Helper()
	if text, ok := line.(string); ok {
		return []byte(text + "\n")
	}
	encoded, err := json.Marshal(line)
	if err != nil {
		t.Fatal(err)
	}
	return append(encoded, '\n')
}

func withoutTimes(output string) string {
	return regexp.MustCompile(`(?m)^ ?\d+:\d\d  | after \w+`).ReplaceAllString(output, "")
}
