package archtest

import (
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestPrograms checks what each program links.
func TestPrograms(t *testing.T) {
	const root = "../../.."
	// Go's test cache sees only the files that the test itself reads, not those that go list reads.
	if _, err := os.ReadFile(root + "/go.mod"); err != nil {
		t.Fatal(err)
	}
	sources, err := readSources(os.DirFS(root))
	if err != nil {
		t.Fatal(err)
	}
	programs := Wherry().Programs
	for _, s := range sources {
		if name, ok := strings.CutPrefix(s.dir, "cmd/"); ok && programs[name].Forbidden == "" {
			t.Fatalf("%s: the program has no forbidden packages in rules.go", s.dir)
		}
	}
	// With cgo and these tags, the imports include those of both builds in the Makefile.
	list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-tags=seccomp,grpcnotrace",
		"-f", `{{if not .Standard}}{{.ImportPath}} {{join .Imports " "}}{{end}}`, "./cmd/...")
	list.Dir, list.Env, list.Stderr = root, append(os.Environ(), "CGO_ENABLED=1"), t.Output()
	graph, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range slices.Sorted(maps.Keys(programs)) {
		for _, chain := range forbiddenChains(string(graph), Module+"/cmd/"+name, programs[name]) {
			t.Errorf("%s links a forbidden package: %s", name, strings.ReplaceAll(chain, Module+"/", ""))
		}
	}
}

// TestPortable checks that wherry needs no package of Linux on macOS and Windows. Compiling for them would take minutes.
func TestPortable(t *testing.T) {
	const root = "../../.."
	if _, err := readSources(os.DirFS(root)); err != nil { // for Go's test cache
		t.Fatal(err)
	}
	for _, system := range []string{"darwin", "windows"} {
		list := exec.CommandContext(t.Context(), "go", "list", "-deps",
			"-f", `{{if and .Module .Module.Main}}{{range .Imports}}{{println $.ImportPath .}}{{end}}{{end}}`, "./cmd/wherry")
		list.Dir, list.Env, list.Stderr = root, append(os.Environ(), "GOOS="+system, "CGO_ENABLED=0"), t.Output()
		imports, err := list.Output()
		if err != nil {
			t.Fatalf("%s: %v", system, err)
		}
		for _, found := range regexp.MustCompile(`(?m)^.* .*/(sys/unix|netlink|nftables|mountinfo)$`).FindAll(imports, -1) {
			t.Errorf("on %s, wherry has the import %s: tag the importing files of internal/cli with linux, see other.go", system, found)
		}
	}
}

// forbiddenChains returns the shortest chain of imports from main to each forbidden package. It does not follow the imports
// of forbidden packages. Each line of graph is a package outside the standard library, followed by its imports.
func forbiddenChains(graph, main string, l Links) (found []string) {
	imports := map[string][]string{}
	for line := range strings.Lines(graph) {
		pkg, rest, _ := strings.Cut(line, " ")
		imports[pkg] = strings.Fields(rest)
	}
	compile := func(list string) *regexp.Regexp {
		return regexp.MustCompile("^(" + strings.Join(strings.Fields(list), "|") + ")(/|$)")
	}
	forbidden, except := compile(l.Forbidden), compile(l.Except)
	chains := map[string]string{main: main}
	for queue := []string{main}; len(queue) > 0; queue = queue[1:] {
		for _, pkg := range imports[queue[0]] {
			if _, listed := imports[pkg]; !listed || chains[pkg] != "" {
				continue
			}
			chains[pkg] = chains[queue[0]] + " -> " + pkg
			if forbidden.MatchString(pkg) && !except.MatchString(pkg) {
				found = append(found, chains[pkg])
			} else {
				queue = append(queue, pkg)
			}
		}
	}
	return found
}

func TestForbiddenChains(t *testing.T) {
	const graph = "main a fmt\na big/ok bigger\nbig/ok big/x\nbigger \nbig/x big/y\nbig/y \n"
	got := forbiddenChains(graph, "main", Links{Forbidden: "big fmt", Except: "big/ok"})
	if want := []string{"main -> a -> big/ok -> big/x"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
