package usage

import (
	"bufio"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/telemetry"
)

// text writes Prometheus' text format. A node has about a hundred series for each pod; a registry would hold them all in memory,
// check them and sort them, at several times the cost.
type text struct {
	*bufio.Writer // keeps the first error for Flush
	name          string
	header        string // of the current family, until its first sample
}

func newText(w io.Writer) *text { return &text{Writer: bufio.NewWriterSize(w, 32<<10)} }

// family begins a family.
func (t *text) family(f telemetry.Family) {
	t.name = f.Name
	t.header = "# HELP " + f.Name + " " + f.Help + "\n# TYPE " + f.Name + " " + f.Type + "\n"
}

// sample writes a value with its labels, which come from labels, and with its time unless that is zero.
func (t *text) sample(value float64, at time.Time, labels ...string) {
	b := append(append(t.AvailableBuffer(), t.header...), t.name...)
	t.header = ""
	separator := byte('{')
	for _, l := range labels {
		if l != "" {
			b = append(append(b, separator), l...)
			separator = ','
		}
	}
	if separator == ',' {
		b = append(b, '}')
	}
	b = strconv.AppendFloat(append(b, ' '), value, 'f', -1, 64)
	if !at.IsZero() {
		b = strconv.AppendInt(append(b, ' '), at.UnixMilli(), 10)
	}
	_, _ = t.Write(append(b, '\n')) // see Flush
}

var escaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)

// labels formats pairs of names and values. A single bad value would make Prometheus drop the whole scrape.
func labels(pairs ...string) string {
	var b strings.Builder
	for i := 0; i < len(pairs); i += 2 {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString(pairs[i] + `="`)
		b.WriteString(escaper.Replace(strings.ToValidUTF8(pairs[i+1], "?")))
		b.WriteByte('"')
	}
	return b.String()
}

func seconds(nanoseconds uint64) float64 { return float64(nanoseconds) / 1e9 }

func unixTime(t time.Time) float64 { return float64(t.UnixMilli()) / 1e3 }
