package problems

import (
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/report"
)

// poisons make a text hostile. One tries to become an option. The others try to run the program payload: in a second shell,
// and by leaving each kind of quotes.
var poisons = []func(string) string{
	func(text string) string { return "-payload" + text },
	func(text string) string { return text + "$(payload)" },
	func(text string) string { return text + "`payload`';payload;'\";payload;\"\npayload\n" },
}

// fixedFields are the fields of fixtures whose values are no free text.
var fixedFields = []string{"apiVersion", "kind", "type", "status", "phase", "operator", "protocol", "pathType", "addressType"}

// rewrite returns a copy of a fixture in which change has replaced each free text and each key of a map of texts. It also
// looks into texts that contain JSON.
func rewrite(value any, change func(string) string) any {
	switch v := value.(type) {
	case patch:
		changed := patch{}
		for field, content := range v {
			_, isText := content.(string)
			switch {
			case isText && slices.Contains(fixedFields, field):
				changed[field] = content
			case field == "data" && v["kind"] == "Secret": // base64
				changed[field] = content
			case field == "annotations", field == "labels", field == "data", field == "nodeSelector":
				changed[field] = withChangedKeys(rewrite(content, change), change)
			default:
				changed[field] = rewrite(content, change)
			}
		}
		return changed
	case []any:
		changed := slices.Clone(v)
		for i := range changed {
			changed[i] = rewrite(changed[i], change)
		}
		return changed
	case string:
		var nested patch
		if json.Unmarshal([]byte(v), &nested) == nil {
			return string(must(json.Marshal(rewrite(nested, change))))
		}
		_, timeErr := time.Parse(time.RFC3339, v)
		if _, quantityErr := resource.ParseQuantity(v); timeErr == nil || quantityErr == nil {
			return v
		}
		return change(v)
	default:
		return value
	}
}

// withChangedKeys adds an entry for each changed key. The rules still find the keys that they know.
func withChangedKeys(value any, change func(string) string) any {
	entries, _ := value.(patch)
	for key, content := range maps.Clone(entries) {
		entries[change(key)] = content
	}
	return value
}

// fixtures returns the whole cluster of each case in testdata.
func fixtures() map[string]patch {
	all := map[string]patch{}
	for _, file := range []string{"cases.yaml", "edges.yaml", "operators.yaml"} {
		for name, fault := range readYAML[map[string]patch](file) {
			like, _ := fault["like"].(string)
			delete(fault, "like")
			all[file+": "+name] = merged(merged(healthy(), orEmpty(cases()[like])), fault).(patch)
		}
	}
	for _, name := range []string{"container crashes", "container without its image", "container without its Secret"} {
		all["a project: "+name] = merged(merged(healthy(), asProject()), cases()[name]).(patch)
	}
	return all
}

var (
	inlineCommand = regexp.MustCompile("`((?:sudo )?wherry [^`]*)`")
	plainWord     = regexp.MustCompile(`[-.\w]+`)
)

// findIn returns the report about a whole cluster.
func findIn(t *testing.T, cluster patch) *Report {
	nothing := patch{}
	for entry := range healthy() {
		nothing[entry] = nil
	}
	return findWithOperators(t, nothing, cluster)
}

// commandsFor returns the remedies of a whole cluster's findings, and the commands within their advice.
func commandsFor(t *testing.T, cluster patch) []string {
	var commands []string
	for _, f := range findIn(t, cluster).Findings {
		for _, may := range []MayRead{Everything, inShop} {
			p := f.describe(may)
			if line := report.Name(p.Object) + p.Advice; strings.Contains(line, "\n") {
				t.Errorf("a name or an advice has a line break: %q", line)
			}
			commands = append(commands, report.Command(p.Remedy))
			for _, match := range inlineCommand.FindAllStringSubmatch(p.Advice, -1) {
				commands = append(commands, match[1])
			}
		}
	}
	return commands
}

// attacks returns the changes to try on a cluster. Changing all texts at once breaks references, and hides most problems. So
// there is also a change for each word that reaches a command, and a change for all texts that are no such word.
func attacks(t *testing.T, cluster patch, poison func(string) string) []func(string) string {
	inCommands := plainWord.FindAllString(strings.Join(commandsFor(t, cluster), " "), -1)
	reaching := map[string]bool{}
	references := map[string]bool{}
	rewrite(cluster, func(text string) string {
		for _, word := range plainWord.FindAllString(text, -1) {
			if slices.Contains(inCommands, word) {
				reaching[word] = true
			}
		}
		return text
	})
	for _, fields := range cluster {
		if object := decodeAs[struct {
			Kind     string
			Metadata struct{ Name string }
		}](fields); object.Kind != "" {
			references[object.Metadata.Name] = true
			references[object.Kind+"/"+object.Metadata.Name] = true
		}
	}
	all := []func(string) string{poison, func(text string) string {
		if references[text] || reaching[text] {
			return text
		}
		return poison(text)
	}}
	for target := range reaching {
		all = append(all, func(text string) string {
			return plainWord.ReplaceAllStringFunc(text, func(word string) string {
				if word == target {
					return poison(word)
				}
				return word
			})
		})
	}
	return all
}

// fakePrograms returns a directory with the programs that remedies run. They print only if an attack has succeeded. They
// have no #! line, so the shell runs them as scripts.
func fakePrograms(t *testing.T) string {
	const checkOptions = `for a; do case $a in -payload*) echo "the option $a";; esac; done; `
	scripts := map[string]string{
		"payload": "echo the payload has run >>$LOG",
		"ssh":     checkOptions + `shift; exec /bin/sh -c "$*"`,
		"sudo":    `exec "$@"`,
	}
	for name := range strings.FieldsSeq("wherry argocd helm curl df dmesg du journalctl mount systemctl systemd-cgtop timedatectl") {
		scripts[name] = checkOptions
	}
	bin := t.TempDir()
	for name, script := range scripts {
		check(os.WriteFile(filepath.Join(bin, name), []byte("exec >>$LOG; "+script), 0o700))
	}
	return bin
}

// TestNoTextReachesAShell puts payloads into the texts of every fixture, without the API's validation, and runs all remedies.
func TestNoTextReachesAShell(t *testing.T) {
	t.Parallel()
	origins := map[string]string{} // a fixture for each command
	for name, cluster := range fixtures() {
		for _, poison := range poisons {
			for _, attack := range attacks(t, cluster, poison) {
				for _, command := range commandsFor(t, rewrite(cluster, attack).(patch)) {
					origins[command] = name
				}
			}
		}
	}
	bin := fakePrograms(t)
	log := filepath.Join(bin, "log")
	run := func(command string) ([]byte, error) {
		check(os.WriteFile(log, nil, 0o600))
		shell := exec.Command("/bin/sh", "-c", command)
		shell.Dir = bin
		shell.Env = []string{"PATH=" + bin, "LOG=" + log}
		out, err := shell.CombinedOutput()
		return append(out, must(os.ReadFile(log))...), err
	}
	if out, _ := run(`ssh n1 curl '$(payload)'`); len(out) == 0 || len(origins) < 100 {
		t.Fatalf("the fakes print %q for a payload, and there are %d commands: the test would find nothing", out, len(origins))
	}
	for command, name := range origins {
		out, err := run(command)
		if err != nil || len(out) > 0 || strings.HasPrefix(command, "#") {
			t.Errorf("%s: the command %q has failed (%v), is withheld by the client, or prints %q", name, command, err, out)
		}
	}
}

func TestUnsafeNameLeadsToTheObjects(t *testing.T) {
	r := brokenLike(t, readYAML[map[string]patch]("edges.yaml")["role with a command as its name"])

	got := report.Command(r.Problems(Everything, "")[0].GetRemedy())

	if want := "wherry -n shop get roles.rbac.authorization.k8s.io"; got != want {
		t.Errorf("the remedy is %q, want %q", got, want)
	}
}
