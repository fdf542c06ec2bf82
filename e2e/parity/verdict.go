package parity

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const page = "docs/reference/compose-differences.md"

// CheckDocker compares Docker's answers with the recorded answers. With $WHERRY_UPDATE, it records them.
func CheckDocker(t *testing.T, project string, answers []Answer) {
	t.Helper()
	for _, a := range answers {
		if a.Err != nil {
			t.Errorf("%s fails under Docker: %v", a.Scenario, a.Err)
		}
	}
	update(t, project+".docker", answers)
	want := recorded(t, project+".docker")
	for _, a := range answers {
		if a.Text != want[a.Scenario] {
			t.Errorf("%s: Docker answers\n%s\nand its recorded answer is\n%s", a.Scenario, a.Text, want[a.Scenario])
		}
	}
}

// CheckWherry compares Wherry's answers with Docker's, and the differences with the manual. With $WHERRY_UPDATE, it records
// the answers to the scenarios that the manual lists.
func CheckWherry(t *testing.T, project string, answers []Answer) {
	t.Helper()
	rows := listed(t)
	update(t, project+".wherry", slices.DeleteFunc(slices.Clone(answers), func(a Answer) bool { return !rows[a.Scenario] }))
	docker := recorded(t, project+".docker")
	wherry := recorded(t, project+".wherry")
	for _, a := range answers {
		if err := verdict(a.Text, docker[a.Scenario], wherry[a.Scenario], rows[a.Scenario]); err != nil {
			t.Errorf("%s: %v", a.Scenario, errors.Join(err, a.Err))
		}
	}
}

// verdict judges an answer of Wherry's by the two recorded answers.
func verdict(got, docker, wherry string, hasRow bool) error {
	switch {
	case got == docker && hasRow:
		return errors.New("there is no difference: remove its row from " + page + ", and Wherry's recorded answer")
	case got == docker:
		return nil
	case !hasRow:
		return fmt.Errorf("%s has no row for this difference\nDocker:\n%s\nWherry:\n%s", page, docker, got)
	case got != wherry:
		return fmt.Errorf("the difference has changed\nDocker:\n%s\nWherry, as recorded:\n%s\nWherry now:\n%s", docker, wherry, got)
	default:
		return nil
	}
}

// row matches a row of the manual's table in which no cell is empty.
var row = regexp.MustCompile("(?m)^\\| `([a-z0-9-]+)` (?:\\| [^|\n]+ ){3}\\|$")

// listed returns the scenarios that have a row in the manual.
func listed(t *testing.T) map[string]bool {
	names := map[string]bool{}
	for _, match := range row.FindAllStringSubmatch(read(t, "../../"+page), -1) {
		names[match[1]] = true
	}
	return names
}

// recorded returns the answers in a file, by scenario.
func recorded(t *testing.T, file string) map[string]string {
	t.Helper()
	text, err := os.ReadFile(path(t, "answers/"+file))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	answers := map[string]string{}
	for _, s := range sections(string(text)) {
		answers[s.name] = strings.TrimSpace(s.body)
	}
	return answers
}

func update(t *testing.T, file string, answers []Answer) {
	t.Helper()
	if os.Getenv("WHERRY_UPDATE") == "" {
		return
	}
	file = path(t, "answers/"+file)
	text := []byte("Recorded by `make suite NAME=docker RECORD=1`.\n")
	for _, a := range answers {
		text = fmt.Appendf(text, "\n--- scenario %s\n%s\n", a.Scenario, a.Text)
	}
	err := os.WriteFile(file, text, 0o644)
	if len(answers) == 0 {
		err = os.Remove(file)
	}
	if err != nil {
		t.Fatal(err)
	}
}
