package project

import (
	"bufio"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/sirupsen/logrus"
)

// loading guards compose-go's global state: its logger, and its table of formats for env_file.
var loading sync.Mutex

// captureWarnings prepares compose-go for one load, and collects what it logs until stop is called.
func captureWarnings() (collected *warnings, stop func()) {
	loading.Lock()
	dotenv.RegisterFormat("raw", parseRaw)
	log := logrus.StandardLogger()
	out := log.Out
	collected = &warnings{}
	hooks := log.ReplaceHooks(logrus.LevelHooks{logrus.WarnLevel: {collected}})
	log.SetOutput(io.Discard)
	return collected, func() {
		defer loading.Unlock()
		log.SetOutput(out)
		log.ReplaceHooks(hooks)
	}
}

// warnings is a logrus.Hook.
type warnings struct {
	mu    sync.Mutex
	texts []string
}

func (*warnings) Levels() []logrus.Level { return []logrus.Level{logrus.WarnLevel} }

func (w *warnings) Fire(e *logrus.Entry) error {
	w.add(e.Message)
	return nil
}

func (w *warnings) add(texts ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.texts = append(w.texts, texts...)
}

func (w *warnings) all() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.texts)
}

func (w *warnings) distinct() []string { return slices.Compact(slices.Sorted(slices.Values(w.all()))) }

// parseRaw reads an env_file with `format: raw`, whose values have neither quotes nor variables.
func parseRaw(r io.Reader, file string, vars map[string]string, lookup func(string) (string, bool)) error {
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		line := strings.TrimLeft(lines.Text(), " \t\ufeff")
		if line == "" || line[0] == '#' {
			continue
		}
		name, value, ok := strings.Cut(line, "=")
		if !ok {
			value, ok = lookup(name)
		}
		if ok {
			vars[name] = value
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("read %s: %w", file, err)
	}
	return nil
}
